//! What an operator sets up for the service: its tables, its users and its pooler.

use std::{pin::pin, time::Duration};

use fence_tests::{
    parked::HOUR,
    servers::{PostgresDb, TestDb},
    users::{connections_of, drop_user, login, new_user, url_as},
};
use sqlx::ConnectOptions;
use tokio::time::timeout;

use crate::{
    REPLICAS, data,
    service::{POOL_SIZE, Route, Settings},
};

/// Each replica has its pool, one read-only connection, and fence's usual nine. The six further
/// ones follow the jobs that nest, so there is room for those of only two replicas. The fenced
/// pool has one session, which takes two logins.
const CONNECTION_LIMIT: u32 = REPLICAS * (POOL_SIZE + 1 + 9) + 2 * 6 + 2;

pub struct Deployment {
    pub settings: Settings,
    /// The service's user comes first. SQLite has none.
    users: Vec<String>,
}

impl Deployment {
    pub async fn direct<D: TestDb>(db: &D) -> Self {
        let url = db.url().to_owned();
        let mut settings = Settings { url, route: Route::Direct, reader_url: None, ttl: HOUR };
        if D::NAME == "sqlite" {
            db.sql(data::TABLES).await;
            return Self { settings, users: Vec::new() };
        }
        db.use_routines(true).await;
        let user = new_user(db, CONNECTION_LIMIT).await;
        let mut owner = login(db, &user, "first").connect().await.unwrap();
        D::run(&mut owner, data::TABLES).await.unwrap();
        settings.url = url_as(db, &user, "first");
        Self { settings, users: vec![user] }
    }

    pub async fn behind_pgbouncer(db: &PostgresDb, route: Route) -> Self {
        let Self { mut settings, mut users } = Self::direct(db).await;
        settings.route = route;
        if route == Route::SessionPooler {
            settings.url = pgbouncer_for(db, &users[0], "session");
            return Self { settings, users };
        }
        let reader = new_user(db, CONNECTION_LIMIT).await;
        db.sql(format!("GRANT {} TO {reader}", users[0])).await;
        db.sql(format!("ALTER ROLE {reader} SET default_transaction_read_only = on")).await;
        settings.url = pgbouncer_for(db, &users[0], "transaction");
        settings.reader_url = Some(pgbouncer_for(db, &reader, "transaction"));
        users.push(reader);
        Self { settings, users }
    }

    /// Returns a problem if the service has reached its limit, at which a handler could not log in.
    pub async fn count_connections_during<D: TestDb>(
        &self,
        db: &D,
        scenario: impl Future<Output = ()>,
    ) -> Vec<String> {
        let mut most = 0;
        let (finished, has_finished) = tokio::sync::oneshot::channel();
        let count = async {
            let Some(user) = self.users.first() else { return };
            let mut has_finished = pin!(has_finished);
            while timeout(Duration::from_millis(200), &mut has_finished).await.is_err() {
                most = most.max(connections_of(db, user).await);
            }
        };
        tokio::join!(count, async {
            scenario.await;
            _ = finished.send(());
        });
        let summary = format!("the service had up to {most} of {CONNECTION_LIMIT} connections");
        println!("{}: {summary}", db.product());
        Vec::from_iter((most >= CONNECTION_LIMIT.into()).then_some(summary))
    }

    pub async fn remove<D: TestDb>(self, db: &D) {
        for user in self.users {
            drop_user(db, &user).await;
        }
    }
}

/// The URL of a new PgBouncer that logs in as this user.
fn pgbouncer_for(db: &PostgresDb, user: &str, mode: &str) -> String {
    let server = db.direct("service");
    let name = server.get_database().unwrap();
    let settings = format!(
        "pool_mode = {mode}\ndefault_pool_size = {CONNECTION_LIMIT}\n\
         [databases]\n{name} = host={} port={} user={user} password=first",
        server.get_host(),
        server.get_port(),
    );
    let port = db.through_pgbouncer(settings.leak()).get_port();
    format!("postgres://{user}@127.0.0.1:{port}/{name}")
}
