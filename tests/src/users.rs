//! Database users with a connection limit.

use crate::{
    servers::{ConnectOptionsOf, TestDb},
    stepper::processes,
};

/// A new user with all rights in this database, the password `first`, and a connection limit.
pub async fn new_user<D: TestDb>(db: &D, connections: u32) -> String {
    let user = format!("fence_user_{:x}", fastrand::u64(..));
    if D::NAME == "postgres" {
        // Cheap logins in a debug build. The setting needs PostgreSQL 16.
        _ = db.try_sql("SET scram_iterations = 1").await;
    }
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE ROLE {user} LOGIN PASSWORD 'first' CONNECTION LIMIT {connections};
             GRANT ALL ON SCHEMA public TO {user}"
        ),
        _ => format!(
            "CREATE USER {user} IDENTIFIED BY 'first' WITH MAX_USER_CONNECTIONS {connections};
             GRANT ALL ON * TO {user}"
        ),
    })
    .await;
    user
}

/// Drops a user, and on PostgreSQL also what it owns.
pub async fn drop_user<D: TestDb>(db: &D, user: &str) {
    if D::NAME == "postgres" {
        db.sql(format!("DROP OWNED BY {user} CASCADE")).await;
    }
    db.sql(format!("DROP USER {user}")).await;
}

/// Connect options for this database as another user.
pub fn login<D: TestDb>(db: &D, user: &str, password: &str) -> ConnectOptionsOf<D::Db> {
    url_as(db, user, password).parse().unwrap()
}

/// The URL of this database as another user.
pub fn url_as<D: TestDb>(db: &D, user: &str, password: &str) -> String {
    let (scheme, rest) = db.url().split_once("://").unwrap();
    let server = rest.rsplit('@').next().unwrap();
    format!("{scheme}://{user}:{password}@{server}")
}

/// How many connections this user has to the server.
pub async fn connections_of<D: TestDb>(db: &D, user: &str) -> i64 {
    let sessions = match D::NAME {
        "postgres" => "pg_stat_activity WHERE usename".to_owned(),
        _ => format!("{} WHERE USER", processes(db.is_mariadb())),
    };
    db.int(format!("SELECT count(*) FROM {sessions} = '{user}'")).await
}
