//! Gives the errors of other drivers the form of sqlx's, which fence and its users classify.

use std::{borrow::Cow, error::Error as StdError, fmt, io};

use sqlx::error::{BoxDynError, DatabaseError, ErrorKind};

/// The failure of a [`Driver`](super::Driver)'s operation. A job gets it from
/// [`Error::as_sqlx`](crate::Error::as_sqlx). Needs the feature `postgres`.
#[derive(Debug)]
pub struct DriverError(pub(crate) sqlx::Error);

impl DriverError {
    /// An error response of the server, with its SQLSTATE.
    pub fn server(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self(ServerError { code: code.into(), message: message.into() }.into())
    }

    /// Any other failure, such as a lost connection or a timeout of the pool.
    pub fn other(cause: impl Into<BoxDynError>) -> Self {
        Self(io::Error::other(cause).into())
    }
}

#[derive(Debug)]
struct ServerError {
    code: String,
    message: String,
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for ServerError {}

impl DatabaseError for ServerError {
    fn message(&self) -> &str {
        &self.message
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Borrowed(&self.code))
    }

    fn kind(&self) -> ErrorKind {
        match self.code.as_str() {
            "23502" => ErrorKind::NotNullViolation,
            "23503" => ErrorKind::ForeignKeyViolation,
            "23505" => ErrorKind::UniqueViolation,
            "23514" => ErrorKind::CheckViolation,
            _ => ErrorKind::Other,
        }
    }

    fn as_error(&self) -> &(dyn StdError + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn StdError + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> BoxDynError {
        self
    }
}
