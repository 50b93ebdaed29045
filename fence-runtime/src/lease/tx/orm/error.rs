//! Converts between fence's errors and SeaORM's.

use std::{io, sync::Arc};

use sea_orm::{DbErr, RuntimeErr};

use crate::base::{
    error::{Error, ErrorKind},
    text::excerpt,
};

const LONGEST_MESSAGE: usize = 2000;

/// Lets a job return [`DbErr`]. A violated constraint is passed on alone, so that
/// [`DbErr::sql_err`] finds it. Converting any other error back restores it. Needs the feature
/// `sea-orm`.
impl From<Error> for DbErr {
    fn from(error: Error) -> Self {
        exec_error(error.into_violation())
    }
}

/// Lets a function that returns [`Error`] use `?` on SeaORM's results. Needs the feature `sea-orm`.
impl From<DbErr> for Error {
    fn from(error: DbErr) -> Self {
        let (DbErr::Conn(RuntimeErr::SqlxError(cause))
        | DbErr::Exec(RuntimeErr::SqlxError(cause))
        | DbErr::Query(RuntimeErr::SqlxError(cause))) = error
        else {
            return Self::new(ErrorKind::Database, excerpt(error, LONGEST_MESSAGE));
        };
        // A `DbErr` that was cloned shares its cause.
        Arc::try_unwrap(cause).map(Self::from).unwrap_or_else(|shared| {
            let io = if let sqlx::Error::Io(io) = &*shared { Some(io) } else { None };
            let own = io.and_then(io::Error::get_ref).and_then(|it| it.downcast_ref::<Self>());
            let kind = own.map_or(ErrorKind::Database, Self::kind);
            Self::new(kind, excerpt(shared, LONGEST_MESSAGE))
        })
    }
}

pub(super) fn exec_error(error: sqlx::Error) -> DbErr {
    DbErr::Exec(RuntimeErr::SqlxError(error.into()))
}

pub(super) fn query_error(error: sqlx::Error) -> DbErr {
    DbErr::Query(RuntimeErr::SqlxError(error.into()))
}

pub(super) fn misuse(message: &str) -> DbErr {
    DbErr::Conn(RuntimeErr::Internal(message.to_owned()))
}
