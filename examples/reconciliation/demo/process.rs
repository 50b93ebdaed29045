//! Starts, freezes and resumes a worker process, and reads its events.

use std::{process::Stdio, time::Duration};

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions as Wait, kill_process, waitid};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use super::{
    timeline,
    worker::{ARGUMENT, Event, Task},
};

/// A child process that is killed on drop, even while it is frozen.
pub(super) struct Worker {
    pub(super) pid: Pid,
    name: &'static str,
    child: Child,
    stdin: ChildStdin,
    events: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    pub(super) async fn start(name: &'static str, task: &Task) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        // With its own process group, the worker does not receive Ctrl-C. If the demo is killed,
        // the kernel sends SIGHUP to a frozen worker.
        command.arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut child = command.spawn().with_context(|| format!("cannot start worker {name}"))?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("no pid")?;
        let (stdin, stdout) = child.stdin.take().zip(child.stdout.take()).context("no pipes")?;
        let mut worker = Self { pid, name, child, stdin, events: BufReader::new(stdout).lines() };
        worker.send(&serde_json::to_string(task)?).await?;
        timeline::line(name, &format!("starts as process {pid} and waits for the lease"))?;
        Ok(worker)
    }

    /// Waits until only completion is left. Returns the worker's token and the number of rows that
    /// it deleted, or `None` if it lost the lease.
    pub(super) async fn until_compared(&mut self) -> anyhow::Result<Option<(i64, u64)>> {
        let Event::Claimed { token, deleted } = self.next_event().await? else { return Ok(None) };
        Ok(matches!(self.next_event().await?, Event::Compared).then_some((token, deleted)))
    }

    /// Lets the worker try to complete the run, and waits for it to exit.
    pub(super) async fn complete(&mut self) -> anyhow::Result<Event> {
        self.send("proceed").await?;
        let outcome = self.next_event().await?;
        self.child.wait().await?;
        Ok(outcome)
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub(super) async fn freeze(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        // NOWAIT leaves the exit status for tokio.
        let options = Wait::STOPPED | Wait::EXITED | Wait::NOHANG | Wait::NOWAIT;
        for _ in 0..1000 {
            match waitid(WaitId::Pid(self.pid), options)? {
                Some(status) if status.stopped() => return Ok(()),
                Some(_) => bail!("worker {} exited before it was frozen", self.name),
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
        bail!("worker {} did not stop within 5 s", self.name)
    }

    pub(super) fn resume(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.pid, signal)
            .with_context(|| format!("cannot signal worker {}", self.name))
    }

    async fn send(&mut self, line: &str) -> anyhow::Result<()> {
        let sent = self.stdin.write_all(format!("{line}\n").as_bytes()).await;
        sent.with_context(|| format!("worker {} exited early", self.name))
    }

    async fn next_event(&mut self) -> anyhow::Result<Event> {
        let name = self.name;
        let line = tokio::time::timeout(Duration::from_secs(600), self.events.next_line()).await;
        let Some(line) = line.with_context(|| format!("worker {name} timed out"))?? else {
            bail!("worker {name} exited early ({})", self.child.wait().await?);
        };
        let event = serde_json::from_str(&line)?;
        timeline::event(name, &event)?;
        Ok(event)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        crate::demo_signals::kill_and_wait(&mut self.child);
    }
}
