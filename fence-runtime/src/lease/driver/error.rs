//! Gives the errors of other drivers the form of sqlx's, which fence and its users classify.

use std::io;

use sqlx::error::BoxDynError;

use crate::db::server_error::ServerError;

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
