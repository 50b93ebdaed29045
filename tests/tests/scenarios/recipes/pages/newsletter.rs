//! The ported loop of `service.md`. This file supplies what it leaves to the reader.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Fence, FenceCtx, admin::Selector, fenced_job};
use fence_tests::{
    app::eventually,
    servers::{PostgresDb, TestDb, postgres},
};
use sqlx::{PgPool, Postgres};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

fence_tests_pages::include_example!("service#a-loop-that-you-already-have");

struct Config {
    newsletter: bool,
}

const SENT: &str = "SELECT count(*) FROM mails";

/// The replica that sends the 24th of 100 mails stops there.
async fn send_pending(pool: &PgPool, stop: CancellationToken) -> anyhow::Result<()> {
    let send =
        "INSERT INTO mails SELECT count(*) + 1 FROM mails HAVING count(*) < 100 RETURNING id";
    while !stop.is_cancelled() {
        match sqlx::query_scalar::<_, i64>(send).fetch_optional(pool).await? {
            Some(24) => stop.cancelled().await,
            Some(_) => {}
            None => break,
        }
    }
    Ok(())
}

async fn replica(db: &PostgresDb, newsletter: bool) -> (CancellationToken, JoinHandle<()>) {
    let stop = CancellationToken::new();
    let config = Arc::new(Config { newsletter });
    (stop.clone(), tokio::spawn(serve(db.fence().await, config, stop)))
}

#[tokio::test]
async fn postgres_a_deploy_loses_no_mail_and_can_turn_the_job_off() {
    let db = postgres().await;
    db.sql("CREATE TABLE mails (id bigint PRIMARY KEY)").await;
    for sent in [24, 100] {
        let (stop, serving) = replica(&db, true).await;
        eventually("the mails are sent", async || db.int(SENT).await == sent).await;
        stop.cancel();
        serving.await.unwrap();
        assert!(sent == 100 || db.int("SELECT count(*) FROM fenced_job_done").await == 0);
    }

    let (stop, serving) = replica(&db, false).await;
    let admin = db.fence().await.admin();
    let is_disabled = async || admin.jobs(&Selector::all()).await.unwrap().jobs[0].is_disabled();
    eventually("it shows as disabled", is_disabled).await;
    stop.cancel();
    serving.await.unwrap();
}
