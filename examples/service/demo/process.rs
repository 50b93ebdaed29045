//! Starts, stops and kills replica processes.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};

use crate::demo_signals::kill_and_wait;

pub(crate) struct Replica {
    pub(crate) name: String,
    child: Child,
    metrics: PathBuf,
    /// The replica exits when this closes. Kept outside `child`, whose `wait` would close it.
    _stdin: Option<ChildStdin>,
}

impl Replica {
    /// Starts this program as a replica.
    pub(crate) fn start(name: &str, file: &Path) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find this executable")?;
        let mut command = Command::new(program);
        command.arg("--replica").arg(name).arg(file).stdin(Stdio::piped());
        // Only the demo receives Ctrl-C. It then kills the replicas.
        command.process_group(0);
        let mut child = command.spawn().context("cannot start a replica")?;
        let _stdin = child.stdin.take();
        Ok(Self { name: name.to_owned(), child, metrics: super::metrics::path(name, file), _stdin })
    }

    /// Sends SIGTERM, as a deploy does. Returns how long the replica took to exit.
    pub(crate) async fn stop(mut self) -> anyhow::Result<Duration> {
        let start = Instant::now();
        let pid = self.child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        kill_process(pid.context("the replica has already exited")?, Signal::TERM)?;
        let status = self.child.wait().await?;
        anyhow::ensure!(status.success(), "replica {} failed: {status}", self.name);
        Ok(start.elapsed())
    }
}

/// Simulates a crash: the process cannot release its leases.
impl Drop for Replica {
    fn drop(&mut self) {
        kill_and_wait(&mut self.child);
        let _ = std::fs::remove_file(&self.metrics);
    }
}

/// Makes this replica exit when the demo does.
pub(crate) fn exit_with_parent() {
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        std::process::exit(1)
    });
}
