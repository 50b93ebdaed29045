//! A process of `service`.

use std::{
    cell::Cell,
    fs::File,
    io::{BufRead, BufReader, Lines, Write},
    path::PathBuf,
    process::{self, Child, ChildStdout, Stdio},
    rc::Rc,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    thread,
};

use serde_json::{Value, json};

use crate::protocol::Command;

/// Dropping it kills the process.
pub struct Service {
    pub format: u8,
    child: Child,
    replies: Lines<BufReader<ChildStdout>>,
    log: PathBuf,
    now: Rc<Cell<i64>>,
}

impl Service {
    pub fn spawn(programs: &str, url: &str, format: u8, now: Rc<Cell<i64>>) -> Self {
        static SPAWNED: AtomicU32 = AtomicU32::new(0);
        let log = format!("{programs}/{}-{}.log", process::id(), SPAWNED.fetch_add(1, SeqCst));
        let mut child = process::Command::new(format!("{programs}/service-{format}/program"))
            .arg(url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let replies = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { format, child, replies, log: log.into(), now }
    }

    /// Also sets the process's clock.
    pub fn send(&mut self, command: &Command) {
        let (clock, stdin) = (Command::Clock(self.now.get()), self.child.stdin.as_mut().unwrap());
        stdin.write_all(format!("{}\n{}\n", json!(clock), json!(command)).as_bytes()).unwrap();
    }

    pub fn receive(&mut self) -> Result<Value, String> {
        let line = self.replies.nth(1).expect("the service has exited").unwrap();
        serde_json::from_str(&line).unwrap()
    }

    pub fn try_call(&mut self, command: &Command) -> Result<Value, String> {
        self.send(command);
        self.receive()
    }

    #[track_caller]
    pub fn call(&mut self, command: Command) -> Value {
        match self.try_call(&command) {
            Ok(reply) => reply,
            Err(error) => panic!("format {}: {command:?}: {error}", self.format),
        }
    }

    /// For a scheduler in the background.
    pub fn set_clock(&mut self) {
        self.call(Command::Clock(self.now.get()));
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap()).into_owned()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        _ = self.child.kill().and(self.child.wait());
        if thread::panicking() {
            for line in Vec::from_iter(self.log().lines().rev().take(8)).iter().rev() {
                eprintln!("format {}: {line}", self.format);
            }
        }
        _ = std::fs::remove_file(&self.log);
    }
}
