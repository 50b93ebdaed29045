//! The handles that implement SeaORM's traits.

use std::{any::Any, fmt, marker::PhantomData, sync::Arc};

use async_trait::async_trait;
use futures_util::{StreamExt, future::BoxFuture, stream::BoxStream};
use sea_orm::{
    AccessMode, ConnectionTrait, DbBackend, DbErr, ExecResult, IsolationLevel, QueryResult,
    Statement, StreamTrait, TransactionError, TransactionOptions, TransactionSession,
    TransactionTrait,
};
use sqlx::{AssertSqlSafe, Executor};
use tokio::time::Instant;

use super::{
    Access, OrmBackend, backend,
    error::{exec_error, misuse, query_error},
    lender::{Control, Lender, Level},
    query,
};
use crate::{
    db::{Backend, Driver, Isolation, ONE_DATABASE, connection::pool::Connection},
    lease::tx::{screen::Screen, silence::Watch},
};

/// A SeaORM connection inside a fenced transaction or a read, from
/// [`FencedTx::orm`](crate::FencedTx::orm) or [`ReadTx::orm`](crate::ReadTx::orm). Needs the
/// feature `sea-orm`.
///
/// Concurrent queries run one after the other. A query fails while a stream or a nested
/// [`OrmTransaction`] is open.
pub struct OrmConnection<DB: Backend> {
    lender: Arc<Lender>,
    database: PhantomData<fn() -> DB>,
}

/// A savepoint, from [`TransactionTrait::begin`]. Dropping it undoes its writes. Those that it
/// commits are permanent once the fenced transaction commits. Needs the feature `sea-orm`.
///
/// It cannot be read-only or have a stricter isolation level than the fenced transaction. After a
/// failed or cancelled `begin`, `commit` or `rollback`, that one can only be rolled back. The same
/// holds if it runs another statement, such as a terminal write, while this one is open.
#[must_use = "a nested transaction that is dropped writes nothing: `commit` it"]
pub struct OrmTransaction<DB: OrmBackend> {
    lender: Arc<Lender>,
    database: PhantomData<fn() -> DB>,
    id: u64,
}

impl<DB: Backend> OrmConnection<DB> {
    pub(in crate::lease::tx) fn new(
        conn: Connection,
        watch: Arc<Watch>,
        screen: Screen,
        access: Access,
    ) -> Self {
        Self { lender: Arc::new(Lender::new(conn, watch, screen, access)), database: PhantomData }
    }

    fn level(&self) -> Level {
        None
    }
}

/// An [`OrmConnection`], as the transaction that has lent its connection keeps it.
pub(in crate::lease::tx) trait LentToOrm: Any + Send + Sync {
    /// Takes the connection back, with the reason if its state is unknown.
    fn close(&self) -> (Option<Connection>, Option<&'static str>);
    fn last_used(&self) -> Instant;
}

impl dyn LentToOrm {
    pub(in crate::lease::tx) fn typed<DB: Backend>(&self) -> &OrmConnection<DB> {
        (self as &dyn Any).downcast_ref().expect(ONE_DATABASE)
    }
}

impl<DB: Backend> LentToOrm for OrmConnection<DB> {
    fn close(&self) -> (Option<Connection>, Option<&'static str>) {
        self.lender.close()
    }

    fn last_used(&self) -> Instant {
        self.lender.last_used()
    }
}

impl<DB: OrmBackend> OrmTransaction<DB> {
    fn level(&self) -> Level {
        Some(self.id)
    }
}

#[async_trait]
impl<DB: OrmBackend> TransactionSession for OrmTransaction<DB> {
    async fn commit(self) -> Result<(), DbErr> {
        self.lender.control::<DB>(self.level(), Control::Commit).await.map(drop)
    }

    async fn rollback(self) -> Result<(), DbErr> {
        self.lender.control::<DB>(self.level(), Control::Rollback).await.map(drop)
    }
}

impl<DB: OrmBackend> Drop for OrmTransaction<DB> {
    fn drop(&mut self) {
        self.lender.abandon(self.id);
    }
}

/// A savepoint cannot change its transaction, and to ignore the options would be unsafe.
fn check_options<DB: OrmBackend>(access: Access, options: TransactionOptions) -> Result<(), DbErr> {
    let is_stricter = match options.isolation_level {
        _ if DB::FenceAdapter::DIALECT.has_one_writer() => false,
        Some(IsolationLevel::Serializable) => access.isolation != Isolation::Serializable,
        Some(IsolationLevel::RepeatableRead) => access.isolation == Isolation::ReadCommitted,
        _ => false,
    };
    if is_stricter {
        return Err(misuse(
            "a nested transaction cannot raise the isolation level: set it with `ctx.begin_with`",
        ));
    }
    if options.access_mode == Some(AccessMode::ReadOnly) && !access.is_read_only {
        return Err(misuse("a nested transaction cannot be read-only: use `ctx.read()`"));
    }
    Ok(())
}

/// The two handles differ only in their level.
macro_rules! implement_traits {
    ($handle:ident) => {
        #[async_trait]
        impl<DB: OrmBackend> ConnectionTrait for $handle<DB> {
            fn get_database_backend(&self) -> DbBackend {
                backend::<DB>()
            }

            async fn execute_raw(&self, statement: Statement) -> Result<ExecResult, DbErr> {
                self.lender.screen.check(&statement.sql).map_err(exec_error)?;
                let query = query::<DB>(statement).map_err(exec_error)?;
                let result = self.lender.run(self.level(), exec_error, |mut conn| async move {
                    DB::FenceAdapter::executor(conn.typed::<DB>()).execute(query).await
                });
                result.await.map(DB::orm_result)
            }

            async fn execute_unprepared(&self, sql: &str) -> Result<ExecResult, DbErr> {
                self.lender.screen.check(sql).map_err(exec_error)?;
                let sql = AssertSqlSafe(sql.to_owned());
                let result = self.lender.run(self.level(), exec_error, |mut conn| async move {
                    DB::FenceAdapter::executor(conn.typed::<DB>()).execute(sql).await
                });
                result.await.map(DB::orm_result)
            }

            async fn query_one_raw(
                &self,
                statement: Statement,
            ) -> Result<Option<QueryResult>, DbErr> {
                self.lender.screen.check(&statement.sql).map_err(query_error)?;
                let query = query::<DB>(statement).map_err(query_error)?;
                let row = self.lender.run(self.level(), query_error, |mut conn| async move {
                    DB::FenceAdapter::executor(conn.typed::<DB>()).fetch_optional(query).await
                });
                Ok(row.await?.map(DB::orm_row))
            }

            async fn query_all_raw(&self, statement: Statement) -> Result<Vec<QueryResult>, DbErr> {
                self.lender.screen.check(&statement.sql).map_err(query_error)?;
                let query = query::<DB>(statement).map_err(query_error)?;
                let rows = self.lender.run(self.level(), query_error, |mut conn| async move {
                    DB::FenceAdapter::executor(conn.typed::<DB>()).fetch_all(query).await
                });
                Ok(rows.await?.into_iter().map(DB::orm_row).collect())
            }
        }

        impl<DB: OrmBackend> StreamTrait for $handle<DB> {
            type Stream<'a>
                = BoxStream<'a, Result<QueryResult, DbErr>>
            where
                Self: 'a;

            fn get_database_backend(&self) -> DbBackend {
                backend::<DB>()
            }

            fn stream_raw<'a>(
                &'a self,
                statement: Statement,
            ) -> BoxFuture<'a, Result<Self::Stream<'a>, DbErr>> {
                Box::pin(async move {
                    self.lender.screen.check(&statement.sql).map_err(query_error)?;
                    let query = query::<DB>(statement).map_err(query_error)?;
                    let rows = self.lender.stream(self.level(), |mut conn| {
                        Box::pin(async_stream::stream! {
                            let executor = DB::FenceAdapter::executor(conn.typed::<DB>());
                            let mut rows = executor.fetch(query);
                            while let Some(row) = rows.next().await {
                                yield row.map(DB::orm_row);
                            }
                        })
                    });
                    Ok(rows.await?.boxed())
                })
            }
        }

        #[async_trait]
        impl<DB: OrmBackend> TransactionTrait for $handle<DB> {
            type Transaction = OrmTransaction<DB>;

            async fn begin(&self) -> Result<Self::Transaction, DbErr> {
                self.begin_with_options(TransactionOptions::default()).await
            }

            async fn begin_with_config(
                &self,
                isolation_level: Option<IsolationLevel>,
                access_mode: Option<AccessMode>,
            ) -> Result<Self::Transaction, DbErr> {
                let options =
                    TransactionOptions { isolation_level, access_mode, ..Default::default() };
                self.begin_with_options(options).await
            }

            async fn begin_with_options(
                &self,
                options: TransactionOptions,
            ) -> Result<Self::Transaction, DbErr> {
                check_options::<DB>(self.lender.access, options)?;
                let id = self.lender.control::<DB>(self.level(), Control::Begin).await?;
                Ok(OrmTransaction { lender: self.lender.clone(), id, database: PhantomData })
            }

            async fn transaction<F, T, E>(&self, body: F) -> Result<T, TransactionError<E>>
            where
                F: for<'c> FnOnce(&'c Self::Transaction) -> BoxFuture<'c, Result<T, E>> + Send,
                T: Send,
                E: fmt::Display + fmt::Debug + Send,
            {
                self.transaction_with_config(body, None, None).await
            }

            async fn transaction_with_config<F, T, E>(
                &self,
                body: F,
                isolation_level: Option<IsolationLevel>,
                access_mode: Option<AccessMode>,
            ) -> Result<T, TransactionError<E>>
            where
                F: for<'c> FnOnce(&'c Self::Transaction) -> BoxFuture<'c, Result<T, E>> + Send,
                T: Send,
                E: fmt::Display + fmt::Debug + Send,
            {
                let nested = self.begin_with_config(isolation_level, access_mode).await?;
                let result = body(&nested).await;
                match result.is_ok() {
                    true => nested.commit().await?,
                    false => nested.rollback().await?,
                }
                result.map_err(TransactionError::Transaction)
            }
        }

        impl<DB: OrmBackend> fmt::Debug for $handle<DB> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($handle)).finish_non_exhaustive()
            }
        }
    };
}

implement_traits!(OrmConnection);
implement_traits!(OrmTransaction);
