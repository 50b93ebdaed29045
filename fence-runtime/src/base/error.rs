//! The error type. A message states the cause and the fix, and names the lease and its token.

use std::{error::Error as StdError, fmt};

use crate::base::text::excerpt;

/// Servers quote whole values in their errors.
const LONGEST_CAUSE: usize = 2000;

#[doc = page!("api/ErrorKind")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A name, duration or other option is invalid, or unsupported on this database. Also a step
    /// whose name or result cannot be recorded or read.
    Config,
    /// The lease table or a server setting is wrong. If one statement fixes it, the message
    /// includes that statement.
    Schema,
    /// The next fencing token would not exceed one that this process has seen: the lease table was
    /// restored or emptied. The job was not started. Raise the tokens and restart every replica, as
    /// in the [steps after a restore](crate::manual::incidents#restores-and-lost-commits).
    TokenSetBack,
    /// This run no longer holds the lease: it was superseded, expired or revoked, or its row is
    /// gone. No fenced transaction committed after a takeover.
    Lost,
    /// [`FenceCtx::complete`](crate::FenceCtx::complete) has already committed and released the
    /// lease. This call wrote nothing.
    Completed,
    /// An operator has paused the [lease](crate::Admin::pause) or the
    /// [job](crate::Admin::pause_job): the job or a step was not started.
    Paused,
    /// The fence is [shutting down](crate::Fence::shutdown). The job or a step was not started,
    /// or the job was dropped at the end of the grace period.
    ShuttingDown,
    /// A terminal write changed no row, or an unexpected number of rows. Its transaction can only
    /// be rolled back.
    Unwritten,
    /// The statement of a terminal write is not a single INSERT, UPDATE, DELETE, MERGE or REPLACE.
    NotAWrite,
    /// The transaction was rolled back, or can only be rolled back. It wrote nothing, provided that
    /// the job's SQL contains no COMMIT.
    RolledBack,
    /// All or part of the transaction may have been committed. Either the connection or replication
    /// failed during COMMIT, or the transaction had ended earlier, through an ignored deadlock or
    /// the job's own COMMIT.
    Unknown,
    /// The database rejected a statement, or was unreachable.
    Database,
    /// The job has [postponed](crate::FenceCtx::postpone) its work.
    Postponed,
    /// An operator has [cancelled](crate::Admin::cancel) the work, so the job was not started.
    Cancelled,
    /// The transaction of `ctx.guarded` was committed, but its closure failed, usually because the
    /// response to COMMIT was lost. Do not repeat the transaction.
    Committed,
    /// The closure of `ctx.guarded` returned `Ok`, but no transaction that ran its guard was
    /// committed. Any write that the closure has committed was not fenced.
    Unguarded,
}

/// An error from fence, with its [kind](ErrorKind), its cause, and the lease and fencing token if
/// they are known.
pub struct Error(Box<Inner>);

struct Inner {
    kind: ErrorKind,
    lease: Option<String>,
    fence_token: Option<i64>,
    superseded_by: Option<i64>,
    message: String,
    source: Option<sqlx::Error>,
    refusal: Option<Refusal>,
    /// A newer generation has replaced the run.
    is_replaced: bool,
}

/// An error of the kind `Config` that the dashboard or the command handles in its own way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The state has changed since the form was opened.
    OutdatedForm,
    /// New tables would be created beside a lease table in use.
    SecondFence,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            kind,
            lease: None,
            fence_token: None,
            superseded_by: None,
            message: message.into(),
            source: None,
            refusal: None,
            is_replaced: false,
        }))
    }

    pub(crate) fn refused(refusal: Refusal, message: impl Into<String>) -> Self {
        let mut error = Self::new(ErrorKind::Config, message);
        error.0.refusal = Some(refusal);
        error
    }

    pub(crate) fn is_refusal(&self, refusal: Refusal) -> bool {
        self.0.refusal == Some(refusal)
    }

    /// Only for the `fence` command.
    #[doc(hidden)]
    #[must_use]
    pub fn is_second_fence(&self) -> bool {
        self.is_refusal(Refusal::SecondFence)
    }

    pub(crate) fn database(doing: impl Into<String>, source: sqlx::Error) -> Self {
        Self::new(ErrorKind::Database, doing).because(source)
    }

    pub(crate) fn because(mut self, source: impl Into<Option<sqlx::Error>>) -> Self {
        self.0.source = source.into();
        self
    }

    /// A copy for another caller. sqlx's errors cannot be cloned, so the cause becomes text.
    pub(crate) fn duplicate(&self) -> Self {
        let Inner { lease, message, source, .. } = &*self.0;
        let message = match source {
            Some(source) => format!("{message}: {}", excerpt(source, LONGEST_CAUSE)),
            None => message.clone(),
        };
        Self(Box::new(Inner { lease: lease.clone(), message, source: None, ..*self.0 }))
    }

    /// Puts advice before the message, because `Display` ends with the database's error.
    pub(crate) fn after(mut self, advice: &str) -> Self {
        self.0.message = format!("{advice}. Cause: {}", self.0.message);
        self
    }

    pub(crate) fn superseded(mut self, by: i64) -> Self {
        self.0.superseded_by = Some(by);
        self
    }

    pub(crate) fn replaced(mut self) -> Self {
        self.0.is_replaced = true;
        self
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.0.is_replaced
    }

    pub(crate) fn of_lease(mut self, name: impl AsRef<str>) -> Self {
        self.0.lease = Some(name.as_ref().to_owned());
        self
    }

    pub(crate) fn with_token(mut self, fence_token: i64) -> Self {
        self.0.fence_token = Some(fence_token);
        self
    }

    pub(crate) fn of_kind(mut self, kind: ErrorKind) -> Self {
        self.0.kind = kind;
        self
    }

    /// The cause alone if it is a violated constraint, and otherwise the whole error.
    #[cfg(feature = "sea-orm")]
    pub(crate) fn into_violation(mut self) -> sqlx::Error {
        let is_certain = !self.is_unknown();
        let violation = self.0.source.take_if(|source| {
            let kind = source.as_database_error().map(|cause| cause.kind());
            is_certain && kind.is_some_and(|kind| kind != sqlx::error::ErrorKind::Other)
        });
        violation.unwrap_or_else(|| self.into())
    }

    /// The category of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The name of the lease that the error is about.
    #[must_use]
    pub fn lease(&self) -> Option<&str> {
        self.0.lease.as_deref()
    }

    /// The fencing token that the run held or tried to use.
    #[must_use]
    pub fn fence_token(&self) -> Option<i64> {
        self.0.fence_token
    }

    /// The fencing token that the database found instead, when a takeover or a revocation ended the
    /// run's hold on the lease.
    #[must_use]
    pub fn superseded_by(&self) -> Option<i64> {
        self.0.superseded_by
    }

    /// Returns whether the kind is [`ErrorKind::Lost`].
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.kind() == ErrorKind::Lost
    }

    /// Returns whether the kind is [`ErrorKind::Unknown`].
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.kind() == ErrorKind::Unknown
    }

    /// The underlying sqlx error, if any. `Display` shows only its first 2,000 characters.
    #[must_use]
    pub fn as_sqlx(&self) -> Option<&sqlx::Error> {
        self.0.source.as_ref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.0.lease, self.0.fence_token) {
            (Some(name), Some(token)) => write!(f, "lease {name:?}, fencing token {token}: ")?,
            (Some(name), None) => write!(f, "lease {name:?}: ")?,
            (None, _) => {}
        }
        f.write_str(&self.0.message)?;
        match &self.0.source {
            Some(source) => write!(f, ": {}", excerpt(source, LONGEST_CAUSE)),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({self})", self.kind())
    }
}

// The text has the cause already, so there is no `source` that would repeat it; `as_sqlx` has it.
impl StdError for Error {}

/// Lets a terminal write use `?` on its own queries. An [`Error`] that was converted to a
/// [`sqlx::Error`] is restored.
impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        match error {
            sqlx::Error::Io(io) if io.get_ref().is_some_and(|inner| inner.is::<Error>()) => {
                match io.into_inner().map(|inner| inner.downcast::<Error>()) {
                    Some(Ok(own)) => *own,
                    // The match arm has checked the type, but an error is safer than a panic.
                    _ => Self::new(ErrorKind::Database, "the cause of an error was lost"),
                }
            }
            other => Self::database("a statement failed", other),
        }
    }
}

/// Lets a job return [`sqlx::Result`]. Converting back restores the [`Error`].
impl From<Error> for sqlx::Error {
    fn from(error: Error) -> Self {
        sqlx::Error::Io(std::io::Error::other(error))
    }
}

/// The error type of a closure that fence runs. The call can also fail with fence's [`Error`], so
/// this is any type with `From<Error>`, such as `anyhow::Error` or `sqlx::Error`.
#[diagnostic::on_unimplemented(
    message = "this closure's error type `{Self}` cannot hold an error of fence",
    label = "can also fail with `fence_runtime::Error`",
    note = "convert the error inside the closure, as in `anyhow::Ok(call().await?)`, or implement \
            `From<fence_runtime::Error>` for an error type of your own"
)]
pub trait FromFenceError: From<Error> {}

#[diagnostic::do_not_recommend]
impl<E: From<Error>> FromFenceError for E {}
