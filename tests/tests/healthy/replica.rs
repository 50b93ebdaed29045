//! The test's handle on the process of a replica.

use std::process::Stdio;

use fence_tests::{process::process, stepper::within};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout},
    task::JoinHandle,
};

use crate::service::{RESPONSE, SETTINGS, Settings};

/// The only warnings and failure metrics that a healthy service may have.
const ALLOWED: [&str; 3] = [
    // sqlx logs these two on a slow machine.
    "slow statement: execution time exceeded",
    "time to acquire exceeded slow threshold",
    // The shutdown stops a job before its next step.
    "outcome=\"dropped\"",
];
/// On SQLite, this also counts a renewal that a handler's write has delayed.
const ALLOWED_ON_SQLITE: &str = "fence_renewal_failures_total";

pub struct Replica {
    process: Child,
    responses: Lines<BufReader<ChildStdout>>,
    problems: JoinHandle<Vec<String>>,
}

impl Replica {
    pub async fn start(settings: &Settings) -> Self {
        let mut command = process("service::replica_of_a_healthy_service", &settings.url);
        command.env(SETTINGS, serde_json::to_string(settings).unwrap());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let responses = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut allowed = ALLOWED.to_vec();
        if settings.url.starts_with("sqlite") {
            allowed.push(ALLOWED_ON_SQLITE);
        }
        let problems = tokio::spawn(async move {
            let mut problems = Vec::new();
            while let Some(line) = log.next_line().await.unwrap() {
                if !allowed.iter().any(|text| line.contains(text)) {
                    // The test may fail before it stops this replica.
                    println!("{line}");
                    problems.push(line);
                }
            }
            problems
        });
        let mut replica = Self { process, responses, problems };
        replica.request("health check").await;
        replica
    }

    pub async fn request(&mut self, request: &str) -> String {
        let input = self.process.stdin.as_mut().unwrap();
        input.write_all(format!("{request}\n").as_bytes()).await.unwrap();
        loop {
            let line = within(request, self.responses.next_line()).await.unwrap();
            if let Some((_, response)) = line.expect("the replica is running").split_once(RESPONSE)
            {
                return response.to_owned();
            }
        }
    }

    /// Shuts it down, and returns its warnings, errors and failure metrics.
    pub async fn stop(mut self) -> Vec<String> {
        drop(self.process.stdin.take());
        let status = within("the shutdown", self.process.wait()).await.unwrap();
        let problems = self.problems.await.unwrap();
        assert!(status.success(), "{problems:#?}");
        problems
    }
}
