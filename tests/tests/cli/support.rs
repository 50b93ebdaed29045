//! Runs the command, and prepares rows and users for it.

use std::{
    process::{Command, Output},
    time::SystemTime,
};

use fence_tests::{fence_program, rows, servers::TestDb};
use serde_json::Value;

pub(crate) const PASSWORD: &str = "Secret-1";
pub(crate) const HOUR: i64 = 3_600_000_000;

pub(crate) fn command(url: &str, arguments: &str) -> Command {
    let mut command = Command::new(fence_program());
    command.env_remove("FENCE_SCHEMA").env_remove("FENCE_TABLE_PREFIX").env_remove("FENCE_TZ");
    command.env("DATABASE_URL", url).env("FENCE_ACTOR", "on-call");
    command.arg("--connect-timeout=60s").args(arguments.split_whitespace());
    command
}

pub(crate) struct Shown {
    pub(crate) stdout: String,
    all: String,
}

/// Asserts the exit code, and that the output has no password or control character.
#[track_caller]
pub(crate) fn fence(url: &str, arguments: &str, code: i32) -> Shown {
    let Output { status, stdout, stderr } = command(url, arguments).output().unwrap();
    let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    let all = format!("{stdout}{stderr}");
    println!("$ fence {arguments}\n{all:.3000}");
    assert_eq!(status.code(), Some(code));
    assert!(!all.contains(PASSWORD));
    assert!(!all.contains(|c: char| c.is_control() && c != '\n' || c == '\u{202e}'));
    Shown { stdout, all }
}

impl Shown {
    #[track_caller]
    pub(crate) fn has(&self, parts: &[&str]) -> &Self {
        for part in parts {
            assert!(self.all.contains(part), "the output lacks {part:?}");
        }
        self
    }

    #[track_caller]
    pub(crate) fn lacks(&self, part: &str) -> &Self {
        assert!(!self.all.contains(part), "the output has {part:?}");
        self
    }

    pub(crate) fn count(&self, part: &str) -> usize {
        self.all.matches(part).count()
    }

    /// The first command that the output suggests.
    pub(crate) fn advice(&self) -> &str {
        self.all.split('`').find(|part| part.starts_with("fence ")).unwrap()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }

    /// One field of each element of a JSON array.
    pub(crate) fn each(&self, array: &str, field: &str) -> Vec<Value> {
        self.json()[array].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
    }
}

pub(crate) fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as i64
}

/// The rows that a scheduler leaves for a nightly job.
pub(crate) fn schedule(lease: &str, next_due_at: i64) -> String {
    let now = now();
    let times = format!("assigned_until={now}, due_after={now}, next_due_at={next_due_at}");
    rows::schedule(lease, &format!("schedule='30 2 * * * UTC', on_track_at={now}, {times}"))
}

/// A history row of a run that failed.
pub(crate) fn failure(lease: &str, started_at: i64, error: &str) -> String {
    format!(
        "INSERT INTO fenced_job_history (lease_name, fence_token, id, job, attempt, holder, \
         started_at, ended_at, outcome, detail, kept_until) VALUES ('{lease}', 1, '{started_at}', \
         'bill', 1, 'web-1', {started_at}, {started_at} + 2000000, 'failed', '{error}', {})",
        i64::MAX
    )
}

pub(crate) fn fixture(format: u8, database: &str) -> String {
    let path = format!("{}/fixtures/format_{format}/{database}.sql", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap().replace("\\\n", "")
}

/// A login that may only SELECT. On SQLite, the file is opened read-only.
pub(crate) struct Reader {
    pub(crate) name: String,
    pub(crate) url: String,
}

impl Reader {
    pub(crate) async fn new<D: TestDb>(db: &D) -> Self {
        let name = format!("fence_{:016x}", fastrand::u64(..));
        let (password, tables) = match D::NAME {
            "sqlite" => return Self { name, url: format!("{}?mode=ro", db.url()) },
            "postgres" => ("PASSWORD", "ALL TABLES IN SCHEMA public"),
            _ => ("IDENTIFIED BY", "*"),
        };
        db.sql(format!("CREATE USER {name} {password} '{PASSWORD}'")).await;
        db.sql(format!("GRANT SELECT ON {tables} TO {name}")).await;
        let server = db.url().rsplit_once('@').unwrap().1;
        Self { url: format!("{}://{name}:{PASSWORD}@{server}", D::NAME), name }
    }

    pub(crate) async fn remove<D: TestDb>(self, db: &D) {
        if D::NAME == "postgres" {
            db.sql(format!("DROP OWNED BY {}", self.name)).await;
        }
        if D::NAME != "sqlite" {
            db.sql(format!("DROP USER {}", self.name)).await;
        }
    }
}
