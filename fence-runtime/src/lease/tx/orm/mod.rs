//! SeaORM's connection traits over a fenced transaction or a read.

use std::panic::{AssertUnwindSafe, catch_unwind};

use sea_orm::{DbBackend, ExecResult, QueryResult, Statement, sea_query::Values};
use sea_query_sqlx::SqlxValues;
use sqlx::{AssertSqlSafe, IntoArguments, query::Query};

pub(super) use self::connection::LentToOrm;
pub use self::{
    connection::{OrmConnection, OrmTransaction},
    write::OrmWrite,
};
use crate::{
    db::{Backend, Driver, Isolation, statement::Syntax},
    lease::tx::{fenced::FencedTx, read::ReadTx},
};

mod connection;
mod error;
mod lender;
mod running;
mod write;

/// What the transaction around SeaORM's handles provides.
#[derive(Clone, Copy)]
pub(super) struct Access {
    isolation: Isolation,
    is_read_only: bool,
}

/// A database whose driver is enabled in SeaORM too. Needs the feature `sea-orm`.
#[diagnostic::on_unimplemented(
    message = "SeaORM is compiled without a driver for `{Self}`",
    note = "enable the feature `sqlx-postgres`, `sqlx-mysql` or `sqlx-sqlite` of `sea-orm`"
)]
pub trait OrmBackend: Backend {
    #[doc(hidden)]
    fn orm_row(row: Self::Row) -> QueryResult;
    #[doc(hidden)]
    fn orm_result(result: Self::QueryResult) -> ExecResult;
    #[doc(hidden)]
    fn orm_arguments(values: Values) -> Self::Arguments;
}

#[diagnostic::do_not_recommend]
impl<DB: Backend> OrmBackend for DB
where
    QueryResult: From<DB::Row>,
    ExecResult: From<DB::QueryResult>,
    SqlxValues: IntoArguments<DB>,
{
    fn orm_row(row: DB::Row) -> QueryResult {
        row.into()
    }

    fn orm_result(result: DB::QueryResult) -> ExecResult {
        result.into()
    }

    fn orm_arguments(values: Values) -> DB::Arguments {
        SqlxValues(values).into_arguments()
    }
}

impl<DB: OrmBackend, L> FencedTx<'_, DB, L> {
    #[doc = page!("api/FencedTx.orm")]
    pub fn orm(&mut self) -> &OrmConnection<DB> {
        let isolation = self.inner.opening.isolation;
        self.inner.used().orm::<DB>(Access { isolation, is_read_only: false })
    }
}

impl<DB: OrmBackend> ReadTx<'_, DB> {
    /// A [SeaORM](FencedTx::orm) connection that runs queries in this read. Needs the feature
    /// `sea-orm`.
    pub fn orm(&mut self) -> &OrmConnection<DB> {
        self.tx.orm::<DB>(Access { isolation: Isolation::RepeatableRead, is_read_only: true })
    }
}

fn backend<DB: Backend>() -> DbBackend {
    match DB::FenceAdapter::SYNTAX {
        Syntax::Postgres => DbBackend::Postgres,
        Syntax::MySql => DbBackend::MySql,
        Syntax::Sqlite => DbBackend::Sqlite,
    }
}

fn query<DB: OrmBackend>(statement: Statement) -> sqlx::Result<Query<'static, DB, DB::Arguments>> {
    let values = statement.values.unwrap_or(Values(Vec::new()));
    // SeaQuery panics on a value that the driver lacks, such as a `u64` above `i64::MAX`.
    let arguments = catch_unwind(AssertUnwindSafe(|| DB::orm_arguments(values)));
    let unsupported = |_| sqlx::Error::Encode("this database does not support the value".into());
    Ok(sqlx::query_with(AssertSqlSafe(statement.sql), arguments.map_err(unsupported)?))
}
