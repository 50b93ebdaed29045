//! Three PostgreSQL drivers behind one interface. Each uses its own API for transactions.
#![cfg(feature = "servers")]

use anyhow::{Result, bail};
use diesel::sql_types::BigInt;
use diesel_async::{AsyncConnection, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection};
use futures_util::future::BoxFuture;
use sqlx::{Connection, Executor, PgConnection};

pub mod pools;

/// The table that [`Step::Pay`] writes.
pub const PAYOUTS: &str = "CREATE TABLE payouts (token bigint)";
const PAY: &str = "INSERT INTO payouts VALUES ($1)";

/// A PostgreSQL driver other than fence's own.
#[derive(Clone, Copy, Debug)]
pub enum Driver {
    /// diesel-async.
    Diesel,
    /// tokio-postgres.
    Tokio,
    /// sqlx 0.8.
    Sqlx,
}

/// A connection of a [`Driver`].
pub enum Client {
    /// Of diesel-async.
    Diesel(Box<AsyncPgConnection>),
    /// Of tokio-postgres.
    Tokio(tokio_postgres::Client),
    /// Of sqlx 0.8.
    Sqlx(PgConnection),
}

/// What a transaction does next.
pub enum Step<'s> {
    /// Sends SQL with the simple query protocol.
    Sql(&'s str),
    /// Inserts a payout with a bound parameter.
    Pay(i64),
    /// Waits for the test, with the transaction open.
    Await(BoxFuture<'s, ()>),
    /// Returns an error, so that the driver rolls back.
    Fail,
}

/// Runs the steps with a driver's calls for [`Step::Sql`] and [`Step::Pay`].
macro_rules! run {
    ($steps:ident, |$sql:ident| $send:expr, |$token:ident| $pay:expr) => {
        async {
            for step in $steps {
                match step {
                    Step::Sql($sql) => _ = $send.await?,
                    Step::Pay($token) => _ = $pay.await?,
                    Step::Await(test) => test.await,
                    Step::Fail => bail!("the job's own error"),
                }
            }
            Ok(())
        }
    };
}

impl Driver {
    /// Opens a connection.
    ///
    /// # Errors
    /// The driver's.
    pub async fn connect(self, url: &str) -> Result<Client> {
        Ok(match self {
            Self::Diesel => Client::Diesel(AsyncPgConnection::establish(url).await?.into()),
            Self::Sqlx => Client::Sqlx(PgConnection::connect(url).await?),
            Self::Tokio => {
                let (client, socket) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
                tokio::spawn(socket);
                Client::Tokio(client)
            }
        })
    }
}

impl Client {
    /// Sends SQL outside a transaction.
    ///
    /// # Errors
    /// The driver's.
    pub async fn send(&mut self, sql: &str) -> Result<()> {
        match self {
            Self::Diesel(conn) => conn.batch_execute(sql).await?,
            Self::Tokio(client) => client.batch_execute(sql).await?,
            Self::Sqlx(conn) => _ = conn.execute(sql).await?,
        }
        Ok(())
    }

    /// Runs the steps in one transaction, and commits it.
    ///
    /// # Errors
    /// The driver's, or that of [`Step::Fail`].
    pub async fn transaction(&mut self, steps: Vec<Step<'_>>) -> Result<()> {
        match self {
            Self::Diesel(conn) => {
                let pay = |token: i64| diesel::sql_query(PAY).bind::<BigInt, _>(token);
                conn.transaction(async move |conn| {
                    run!(steps, |sql| conn.batch_execute(sql), |it| pay(it).execute(conn)).await
                })
                .await
            }
            Self::Tokio(client) => {
                let tx = client.transaction().await?;
                run!(steps, |sql| tx.batch_execute(sql), |it| tx.execute(PAY, &[&it])).await?;
                Ok(tx.commit().await?)
            }
            Self::Sqlx(conn) => {
                let (mut tx, pay) = (conn.begin().await?, |it: i64| sqlx::query(PAY).bind(it));
                match run!(steps, |sql| tx.execute(sql), |it| tx.execute(pay(it))).await {
                    Ok(()) => Ok(tx.commit().await?),
                    failed => {
                        // A dropped transaction would only queue its ROLLBACK on this connection.
                        _ = tx.rollback().await;
                        failed
                    }
                }
            }
        }
    }
}
