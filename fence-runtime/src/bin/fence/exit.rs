//! Exit codes, and the errors that lead to them.

use fence_runtime::{Error, ErrorKind};

/// `help/fence.txt` explains these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Success = 0,
    CheckFailed = 1,
    Usage = 2,
    Failed = 3,
    NotConfirmed = 4,
    Draining = 5,
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Failure>;

impl Exit {
    pub(crate) fn because(self, message: impl Into<String>) -> Failure {
        Failure { exit: self, message: message.into() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = if error.kind() == ErrorKind::Config { Exit::Usage } else { Exit::Failed };
        exit.because(error.to_string())
    }
}

/// The library's errors name Rust methods. Returns their equivalents on the command line.
pub(crate) fn hint(message: &str) -> Option<String> {
    let equivalents: Vec<_> = [
        ("`.migrate()", "`fence migrate`"),
        ("migrate::steps", "`fence migrate --print`"),
        ("`protection_sql", "`fence protect --print`"),
        ("`.unprotect()", "`fence protect --remove`"),
        ("`.schema(", "--schema"),
        ("`.table_prefix(", "--table-prefix"),
        ("`Protect::schema", "--table-schema"),
        ("allow_cascades", "--allow-cascades"),
        ("`.session_pooler()", "--session-pooler"),
        ("`.transaction_pooler()` if", "--transaction-pooler"),
        ("`.direct(", "the server's own URL"),
    ]
    .into_iter()
    .filter(|(method, equivalent)| message.contains(method) && !message.contains(equivalent))
    .map(|(_, equivalent)| equivalent)
    .collect();
    (!equivalents.is_empty())
        .then(|| format!("hint: on the command line, use {}", equivalents.join(" or ")))
}
