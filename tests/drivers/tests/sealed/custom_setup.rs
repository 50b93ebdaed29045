//! Diesel connections that are made from a client, as for TLS. Dropping one does not close its
//! socket while a statement is running.

use std::{sync::Arc, time::Duration};

use diesel_async::{
    AsyncPgConnection,
    pooled_connection::{AsyncDieselConnectionManager, ManagerConfig},
};
use fence_runtime::Fenced;
use fence_tests::{
    app::eventually,
    jobs::{free_soon, job},
    parked::HOUR,
    servers::{PostgresDb, TestDb},
    witness::real_time,
};
use fence_tests_drivers::pools::diesel_async::{Pool, send};
use tokio::sync::Notify;

use crate::{Ctx, LEASE};

fence_tests::conformance! { on postgres:
    an_overrun_in_a_statement_ends_the_session,
    an_overrun_in_the_rollback_ends_the_session,
}

const MAX_RUNTIME: Duration = Duration::from_secs(3);
const SLEEPING: &str = "SELECT COALESCE(max(pid), 0) FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event = 'PgSleep'";

fn pool(url: &str) -> Pool {
    let mut config = ManagerConfig::default();
    config.custom_setup = Box::new(|url| {
        Box::pin(async move {
            let (client, socket) =
                tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
            tokio::spawn(socket);
            AsyncPgConnection::try_from(client).await
        })
    });
    Pool::builder(AsyncDieselConnectionManager::new_with_config(url, config)).build().unwrap()
}

/// If the closure `abandons` its statement, fence's rollback waits behind that statement.
async fn assert_session_ends(db: PostgresDb, abandons: bool) {
    let fence = db.fence().await;
    real_time(&db, MAX_RUNTIME).await;
    let pool = pool(db.url());
    let sealed = Fenced::new(pool.clone());
    let abandon = Arc::new(Notify::new());
    let abandoned = abandon.clone();
    let slow = job(LEASE, |ctx: &Ctx| {
        Box::pin(async move {
            let slept = ctx.on(&sealed).complete(async |tx| {
                tokio::select! {
                    slept = send(tx.connection(), "SELECT pg_sleep(300)") => slept,
                    () = abandoned.notified() => anyhow::bail!("the job's own timeout"),
                }
            });
            slept.await
        })
    });
    let run = tokio::spawn(fence.run(slow.ttl(HOUR).max_runtime(MAX_RUNTIME)));
    eventually("the statement runs", async || db.int(SLEEPING).await > 0).await;
    let pid = db.int(SLEEPING).await;
    if abandons {
        abandon.notify_one();
    }

    let sessions = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}");
    eventually("the session ends", async || db.int(&sessions).await == 0).await;
    let error = run.await.unwrap().unwrap_err();
    assert!(error.is_lost(), "{error}");
    assert_eq!(free_soon(&fence, LEASE).await, 2);
    assert_eq!(pool.status().size, 0);
}

async fn an_overrun_in_a_statement_ends_the_session(db: PostgresDb) {
    assert_session_ends(db, false).await;
}

async fn an_overrun_in_the_rollback_ends_the_session(db: PostgresDb) {
    assert_session_ends(db, true).await;
}
