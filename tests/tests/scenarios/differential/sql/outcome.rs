//! What a program can observe when it runs a case.

use fence_tests::stepper::Refused;

pub type Rows = Vec<Vec<Option<String>>>;

#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The result of the migrations, and of the restart after them.
    pub migration: Result<(), Failure>,
    /// The statements of all runs, in order.
    pub statements: Vec<Result<Response, Failure>>,
    /// The end of each run.
    pub ends: Vec<End>,
    /// The result of the final query before the first run.
    pub initial_rows: Result<Rows, Failure>,
    pub final_rows: Result<Rows, Failure>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Response {
    pub rows: Rows,
    pub rows_affected: u64,
    pub last_insert_id: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum End {
    Committed,
    /// The error of a statement or of the commit.
    Failed(Failure),
    /// fence cannot tell what was committed.
    Unknown(String),
}

/// Database errors are equal if their codes are, because a message can name a connection.
#[derive(Clone, Debug)]
pub struct Failure {
    /// `None` unless it is a `sqlx::Error::Database`.
    pub code: Option<String>,
    pub message: String,
}

impl Failure {
    pub fn other(error: impl ToString) -> Self {
        Self { code: None, message: error.to_string() }
    }
}

impl PartialEq for Failure {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code && (self.code.is_some() || self.message == other.message)
    }
}

impl From<Refused> for Failure {
    fn from(Refused { code, message }: Refused) -> Self {
        Self { code: Some(code).filter(|code| !code.is_empty()), message }
    }
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        Refused::from(error).into()
    }
}

/// Converts as `?` does in a job that returns `sqlx::Result`.
impl From<fence_runtime::Error> for Failure {
    fn from(error: fence_runtime::Error) -> Self {
        sqlx::Error::from(error).into()
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}
