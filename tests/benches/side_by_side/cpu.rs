//! Reads from Linux how much CPU time a client and its server sessions have used.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use fence_tests::servers::TestDb;

/// The CPU time of each thread so far, in nanoseconds.
pub struct Sample(HashMap<PathBuf, u64>);

impl Sample {
    fn of(threads: impl Iterator<Item = PathBuf>) -> Self {
        let time = |thread: PathBuf| {
            let stat = fs::read_to_string(thread.join("schedstat")).ok()?;
            Some((thread, stat.split(' ').next()?.parse().ok()?))
        };
        Self(threads.filter_map(time).collect())
    }

    pub fn of_process(pid: u32) -> Self {
        Self::of(entries(format!("/proc/{pid}/task")))
    }

    /// The sessions of this database, without the server's background threads. The server must be
    /// on this machine. Other servers of its kind must be idle, because thread IDs repeat between
    /// containers.
    pub async fn of_sessions(db: &impl TestDb) -> Self {
        let (program, query) = match db.product() {
            "postgres" => (
                "postgres",
                "SELECT pid FROM pg_stat_activity WHERE datname = current_database() \
                 AND pid <> pg_backend_pid()",
            ),
            "mysql" => (
                "mysqld",
                "SELECT THREAD_OS_ID FROM performance_schema.threads \
                 WHERE PROCESSLIST_DB = DATABASE() AND PROCESSLIST_ID <> CONNECTION_ID()",
            ),
            "mariadb" => (
                "mariadbd",
                "SELECT TID FROM information_schema.PROCESSLIST \
                 WHERE DB = DATABASE() AND ID <> CONNECTION_ID()",
            ),
            _ => return Self(HashMap::new()),
        };
        let ids: Vec<String> = db.sql(query).await.values.into_iter().flatten().flatten().collect();
        let servers = entries("/proc").filter(|process| {
            fs::read_to_string(process.join("comm")).is_ok_and(|name| name.trim() == program)
        });
        let threads = servers.flat_map(|process| entries(process.join("task")));
        let sample = Self::of(threads.filter(|it| own_id(it).is_some_and(|id| ids.contains(&id))));
        assert!(sample.0.len() >= ids.len(), "the server's sessions are not in /proc");
        sample
    }

    /// In microseconds.
    pub fn since(&self, earlier: &Self) -> f64 {
        let before = |thread: &PathBuf| earlier.0.get(thread).copied().unwrap_or(0);
        let used: u64 = self.0.iter().map(|(it, time)| time.saturating_sub(before(it))).sum();
        used as f64 / 1e3
    }
}

fn entries(folder: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The ID that a thread has inside its container.
fn own_id(thread: &Path) -> Option<String> {
    let status = fs::read_to_string(thread.join("status")).ok()?;
    let ids = status.lines().find(|line| line.starts_with("NSpid:"))?;
    ids.split_whitespace().last().map(str::to_owned)
}
