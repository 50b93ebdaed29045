//! The connection that creates and drops the databases of the tests.

use std::{str::FromStr, sync::mpsc, time::Duration};

use sqlx::{AssertSqlSafe, ConnectOptions, Connection, PgConnection, postgres::PgConnectOptions};
use tokio::sync::mpsc::UnboundedReceiver;

use super::AdminCommand;
use crate::servers::run_id;

/// The class of the advisory locks that say "this run is alive".
const LOCK_CLASS: i32 = 0x0066_656e;

/// Opens the connection that creates databases, and drops what killed test binaries have left.
pub(super) async fn administer(url: &str) -> Result<(PgConnectOptions, PgConnection), sqlx::Error> {
    if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
        return Err(sqlx::Error::Configuration(
            "the URL must begin with postgres:// or postgresql://".into(),
        ));
    }
    let options = PgConnectOptions::from_str(url)?;
    let mut admin = tokio::time::timeout(Duration::from_secs(20), open_admin(&options))
        .await
        .map_err(|_| sqlx::Error::Io(std::io::Error::other("does not answer within 20 s")))??;
    let names: Vec<String> =
        sqlx::query_scalar(r"SELECT datname FROM pg_database WHERE datname LIKE 'fence\_test\_%'")
            .fetch_all(&mut admin)
            .await?;
    for name in names {
        let Some(run) = name.get(11..19).and_then(|run| i32::from_str_radix(run, 16).ok()) else {
            continue;
        };
        // The test binary that made it holds this lock for as long as it runs.
        let abandoned: bool = sqlx::query_scalar("SELECT pg_try_advisory_lock($1, $2)")
            .bind(LOCK_CLASS)
            .bind(run)
            .fetch_one(&mut admin)
            .await?;
        if abandoned {
            // May fail: another test binary may be dropping it too.
            _ = drop_database(&mut admin, &name).await;
            sqlx::query("SELECT pg_advisory_unlock($1, $2)")
                .bind(LOCK_CLASS)
                .bind(run)
                .execute(&mut admin)
                .await?;
        }
    }
    Ok((options, admin))
}

async fn execute(admin: &mut PgConnection, sql: String) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(admin).await.map(drop)
}

/// A pool that reconnects would keep the database in use.
async fn refuse_connections(admin: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    execute(admin, format!("ALTER DATABASE {name} ALLOW_CONNECTIONS false")).await
}

/// The server itself checks only every 100 ms whether the connections have ended.
async fn disconnect(admin: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    for _ in 0..200 {
        let connected = sqlx::query(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1",
        );
        if connected.bind(name).execute(&mut *admin).await?.rows_affected() == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

/// Ends all connections to a database and drops it.
async fn drop_database(admin: &mut PgConnection, name: &str) -> Result<(), sqlx::Error> {
    let has_force = admin.server_version_num() >= Some(130_000);
    if !has_force {
        refuse_connections(admin, name).await?;
    }
    disconnect(admin, name).await?;
    let force = if has_force { "WITH (FORCE)" } else { "" };
    execute(admin, format!("DROP DATABASE IF EXISTS {name} {force}")).await
}

async fn open_admin(options: &PgConnectOptions) -> Result<PgConnection, sqlx::Error> {
    let mut admin = options.clone().application_name("fence-tests admin").connect().await?;
    sqlx::query("SELECT pg_advisory_lock_shared($1, $2)")
        .bind(LOCK_CLASS)
        .bind(run_id() as i32)
        .execute(&mut admin)
        .await?;
    Ok(admin)
}

pub(super) struct Admin {
    pub(super) options: PgConnectOptions,
    pub(super) connection: PgConnection,
    pub(super) orders: UnboundedReceiver<(AdminCommand, mpsc::Sender<Result<(), String>>)>,
}

impl Admin {
    pub(super) async fn work(&mut self) {
        while let Some((order, done)) = self.orders.recv().await {
            // The timeout leaves out the queue: each command forces a checkpoint, and on a busy
            // machine those of all running tests add up to minutes.
            let result = tokio::time::timeout(Duration::from_secs(60), self.carry_out(order)).await;
            let result = result.unwrap_or_else(|late| Err(sqlx::Error::Io(late.into())));
            _ = done.send(result.map_err(|error| error.to_string()));
        }
    }

    async fn carry_out(&mut self, order: AdminCommand) -> Result<(), sqlx::Error> {
        if self.connection.ping().await.is_err() {
            // A test has restarted the server, or ended every backend of it.
            self.connection = open_admin(&self.options).await?;
        }
        let admin = &mut self.connection;
        match order {
            AdminCommand::Create(name) => {
                // Copying the template's files past the shared buffers makes CREATE quicker, and
                // DROP much quicker. Before PostgreSQL 15 it is the only way.
                let has_strategy = admin.server_version_num() >= Some(150_000);
                let strategy = if has_strategy { "STRATEGY FILE_COPY" } else { "" };
                execute(admin, format!("CREATE DATABASE {name} {strategy}")).await
            }
            AdminCommand::Drop(name) => drop_database(admin, &name).await,
        }
    }
}
