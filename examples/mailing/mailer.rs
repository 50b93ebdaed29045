//! A mock email provider. It appends each request that it accepts to a file.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Write},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

/// The exit code of a simulated crash.
pub(crate) const CRASHED: i32 = 9;

pub(crate) enum SendError {
    /// A retry would fail too. An HTTP 409 or 429 is `Unavailable`.
    Refused,
    Unavailable,
}

pub(crate) struct Mailer {
    requests: File,
    calls: AtomicU64,
    /// The process ends in this call, before the job gets the response.
    crashes_at: u64,
}

impl Mailer {
    pub(crate) fn new(requests: &Path, crashes_at: u64) -> io::Result<Self> {
        let requests = File::options().create(true).append(true).open(requests)?;
        Ok(Self { requests, calls: AtomicU64::new(0), crashes_at })
    }

    pub(crate) async fn send(&self, key: &str, address: &str) -> Result<(), SendError> {
        if address.starts_with("silent@") {
            return std::future::pending().await;
        }
        if !address.contains('@') {
            return Err(SendError::Refused);
        }
        let request = format!("{key} {address}\n");
        (&self.requests).write_all(request.as_bytes()).map_err(|_| SendError::Unavailable)?;
        if self.calls.fetch_add(1, Ordering::Relaxed) + 1 == self.crashes_at {
            std::process::exit(CRASHED);
        }
        Ok(())
    }
}

/// A provider sends one email for each key, however often it is requested.
pub(crate) fn summary(requests: &Path) -> io::Result<String> {
    let requests = fs::read_to_string(requests)?;
    let (keys, addresses): (HashSet<&str>, HashSet<&str>) =
        requests.lines().filter_map(|line| line.split_once(' ')).unzip();
    let repeats = requests.lines().count() - keys.len();
    Ok(format!("{} emails to {} addresses; {repeats} repeats ignored", keys.len(), addresses.len()))
}
