//! The connection that creates and drops the databases and users of the tests.

use std::{str::FromStr, sync::mpsc, time::Duration};

use sqlx::{
    AssertSqlSafe, ConnectOptions, Connection, MySqlConnection, mysql::MySqlConnectOptions,
};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{AdminCommand, Product};
use crate::{servers::run_id, stepper};

/// Opens the connection that creates databases, and drops what killed test binaries have left.
pub(super) async fn administer(
    product: &Product,
    url: &str,
) -> Result<(MySqlConnectOptions, MySqlConnection), sqlx::Error> {
    // The fault proxy reads the traffic.
    let options = MySqlConnectOptions::from_str(url)?.ssl_mode(sqlx::mysql::MySqlSslMode::Disabled);
    let mut admin = tokio::time::timeout(Duration::from_secs(20), open_admin(&options))
        .await
        .map_err(|_| sqlx::Error::Io(std::io::Error::other("does not answer within 20 s")))??;
    let version = stepper::run_mysql(&mut admin, "SELECT VERSION()").await;
    let version = version
        .map_err(|refused| sqlx::Error::Protocol(refused.to_string()))?
        .text()
        .unwrap_or_default();
    if version.contains("MariaDB") != product.mariadb {
        return Err(sqlx::Error::Configuration(
            format!("the server is {version}, which is not {}", product.name).into(),
        ));
    }
    for (names, at, what) in [
        (
            r"SELECT SCHEMA_NAME FROM information_schema.SCHEMATA
              WHERE SCHEMA_NAME LIKE 'fence\_test\_%'",
            11,
            "DATABASE",
        ),
        (r"SELECT User FROM mysql.user WHERE User LIKE 'ft________:%'", 2, "USER"),
    ] {
        let names = stepper::run_mysql(&mut admin, names)
            .await
            .map_err(|e| sqlx::Error::Protocol(e.to_string()))?;
        for name in names.values.into_iter().filter_map(|row| row.into_iter().next()?) {
            let Some(run) = name.get(at..at + 8).filter(|run| u32::from_str_radix(run, 16).is_ok())
            else {
                continue;
            };
            // The test binary that made it holds this lock for as long as it runs.
            let abandoned =
                stepper::run_mysql(&mut admin, &format!("SELECT IS_FREE_LOCK('fence_test_{run}')"))
                    .await;
            if abandoned.is_ok_and(|done| done.text().as_deref() == Some("1")) {
                // May fail: another test binary may be dropping it too.
                _ = match what {
                    "USER" => {
                        execute(&mut admin, format!("DROP USER IF EXISTS '{name}'@'%'")).await
                    }
                    _ => drop_database(&mut admin, &name, product.mariadb).await,
                };
            }
        }
    }
    Ok((options, admin))
}

async fn execute(connection: &mut MySqlConnection, sql: String) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await.map(drop)
}

/// Ends all connections to a database and drops it.
async fn drop_database(
    admin: &mut MySqlConnection,
    name: &str,
    mariadb: bool,
) -> Result<(), sqlx::Error> {
    let connected = format!("SELECT ID FROM {} WHERE DB = '{name}'", stepper::processes(mariadb));
    for _ in 0..200 {
        let connected = stepper::run_mysql(admin, &connected).await.unwrap_or_default().values;
        if connected.is_empty() {
            break;
        }
        for id in connected.into_iter().filter_map(|row| row.into_iter().next()?) {
            _ = execute(admin, format!("KILL {id}")).await;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    execute(admin, format!("DROP DATABASE IF EXISTS `{name}`")).await
}

async fn open_admin(options: &MySqlConnectOptions) -> Result<MySqlConnection, sqlx::Error> {
    let mut admin = options.connect().await?;
    let lock = format!(
        "SET SESSION lock_wait_timeout = 10; DO GET_LOCK('fence_test_{:08x}', 5)",
        run_id()
    );
    execute(&mut admin, lock).await?;
    Ok(admin)
}

pub(super) struct Admin {
    pub(super) options: MySqlConnectOptions,
    pub(super) connection: MySqlConnection,
    pub(super) orders: UnboundedReceiver<(AdminCommand, mpsc::Sender<Result<(), String>>)>,
    pub(super) mariadb: bool,
}

impl Admin {
    pub(super) async fn work(&mut self) {
        while let Some((order, done)) = self.orders.recv().await {
            _ = done.send(self.carry_out(order).await.map_err(|error| error.to_string()));
        }
    }

    async fn carry_out(&mut self, order: AdminCommand) -> Result<(), sqlx::Error> {
        if self.connection.ping().await.is_err() {
            // A test has restarted the server, or ended every connection to it.
            self.connection = open_admin(&self.options).await?;
        }
        match order {
            AdminCommand::Stop => {
                self.orders.close();
                Ok(())
            }
            AdminCommand::Create(name) => {
                execute(
                    &mut self.connection,
                    format!("CREATE DATABASE `{name}` CHARACTER SET utf8mb4"),
                )
                .await
            }
            AdminCommand::Drop(name) => {
                drop_database(&mut self.connection, &name, self.mariadb).await
            }
            AdminCommand::User(user, password) => {
                let user = format!("'{}'@'%'", user.replace('\'', "''"));
                let create = format!(
                    "CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{password}'; \
                     GRANT ALL ON *.* TO {user} WITH GRANT OPTION"
                );
                execute(&mut self.connection, create).await
            }
        }
    }
}
