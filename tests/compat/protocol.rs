//! What `handover` sends to a `service`: one command on each line, as JSON. The reply is one line
//! too, a `Result<Value, String>`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Sets the clock of this process's connections, in seconds since 1970. Not for PostgreSQL.
    Clock(i64),
    /// Returns rows of text.
    Sql(String),
    /// Builds a new fence, as a restart does.
    Start {
        migrate: bool,
    },
    /// Replaces the scheduler's lists.
    List(Vec<Job>),
    /// Runs all that is due or requested. Returns `"idle"`, or `"holding"` once a run holds.
    Work,
    /// Lets the run that holds continue, and waits for the rest of `Work`.
    Release,
    /// Calls `Fence::run`. Returns `"ok"` or the error's text.
    Run(Job),
    /// Starts a scheduler in the background.
    Serve,
    /// Shuts the fence down.
    Stop,
    /// Returns the number of migrations that this release has.
    Migrations,
    Status,
    Unfinished,
    /// An operator's action on a lease.
    Act(String, Action),
    /// Retires a job on all leases.
    RetireName(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    Pause,
    Resume,
    Trigger { job: Option<String> },
    Rerun { job: Option<String>, key: String },
    Retry { key: String },
    Dismiss { key: String },
    Cancel { key: String },
    Retire,
    RetireJob(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    pub lease: String,
    pub name: String,
    pub kind: Kind,
    /// Formats 5 and 6 ignore it.
    pub delay_hours: u64,
    pub catch_up: u32,
    pub max_attempts: u32,
    /// It commits the step `debit` first. Format 5 has no steps.
    pub has_step: bool,
    /// It writes `early` and `late` through a fenced pool, and holds between them.
    pub has_pool: bool,
    /// Only the working tree has that option.
    pub is_enabled: bool,
    pub end: End,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Kind {
    /// In Berlin.
    Cron(String),
    EveryHours(u64),
    Once(String),
    Continuous,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum End {
    Succeeds,
    Fails,
    /// Waits for `Release`, and then succeeds.
    Holds,
}
