//! The branches of a fan-out take turns, so a service that has room for four job connections works.
//!
//! Each statement here lasts for more than the second after which the pool could grow.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use fence_runtime::TxOptions;
use fence_tests::{
    app::on,
    parked::{OFTEN, renewals},
    servers::PostgresDb,
    users::{connections_of, drop_user, login, new_user},
    witness,
};
use futures_util::future::try_join_all;
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_fan_out_leaves_handlers_their_logins,
    a_fan_out_on_one_row_stays_within_the_lock_timeout,
}

mod pooled {
    use super::*;

    conformance! { on pgbouncer:
        a_fan_out_leaves_room_in_a_session_pooler,
        a_fan_out_of_reads_leaves_room_for_renewals,
    }
}

fn slow_statement<D: TestDb>() -> &'static str {
    if D::NAME == "postgres" { "SELECT pg_sleep(1.5)" } else { "DO SLEEP(1.5)" }
}

/// Sixteen concurrent transactions that run `sql` and a slow statement.
fn fans_out<D: TestDb>(sql: &'static str) -> TestJob<D> {
    let options = TxOptions::new().lock_limit(Duration::from_secs(8));
    job("job", move |ctx: &Ctx<D>| {
        let branches = (0..16).map(move |_| {
            ctx.transaction_with(options, async move |tx| {
                on::<D>(tx.executor(), sql).await?;
                on::<D>(tx.executor(), slow_statement::<D>()).await?;
                anyhow::Ok(())
            })
        });
        Box::pin(async { try_join_all(branches).await.map(drop) })
    })
}

async fn a_fan_out_leaves_handlers_their_logins<D: TestDb>(db: D) {
    let user = new_user(&db, 19).await;
    let pool = PoolOptions::<D::Db>::new().connect_lazy_with(login(&db, &user, "first"));
    let fence = db.builder(pool.clone()).default_ttl(HOUR).build().await.unwrap();
    fence.run(fans_out::<D>("SELECT 1")).await.unwrap();
    assert!(connections_of(&db, &user).await <= 9);
    try_join_all((0..10).map(|_| pool.acquire())).await.unwrap();
    fence.shutdown(Duration::ZERO).await;
    drop_user(&db, &user).await;
}

async fn a_fan_out_on_one_row_stays_within_the_lock_timeout<D: TestDb>(db: D) {
    witness::real_time(&db, Duration::from_secs(10)).await;
    db.sql(format!("{ENTRIES}; {INSERT}")).await;
    db.fence().await.run(fans_out::<D>("UPDATE entries SET n = n + 1")).await.unwrap();
    assert_eq!(db.int("SELECT n FROM entries").await, 17);
}

async fn a_fan_out_leaves_room_in_a_session_pooler(db: PostgresDb) {
    // PgBouncer fails a client that has waited for a server connection.
    let settings = "pool_mode = session\ndefault_pool_size = 10\nquery_wait_timeout = 30";
    let pool = PoolOptions::new().connect_lazy_with(db.through_pgbouncer(settings));
    let builder = Fence::builder(pool.clone()).session_pooler().default_ttl(HOUR);
    let fence = builder.migrate().build().await.unwrap();
    fence.run(fans_out::<PostgresDb>("SELECT 1")).await.unwrap();
    let used = "SELECT count(*) FROM pg_stat_activity
                WHERE datname = current_database() AND application_name = 'pool'";
    assert!(db.int(used).await < 10);
    on::<PostgresDb>(&pool, "SELECT 1").await.unwrap();
}

async fn a_fan_out_of_reads_leaves_room_for_renewals(db: PostgresDb) {
    let pool = PoolOptions::new().connect_lazy_with(db.through_pgbouncer("default_pool_size = 8"));
    let fence = db.builder(pool).build().await.unwrap();
    let observer = db.fence().await;
    let opened = Arc::new(AtomicUsize::new(0));
    let counted = opened.clone();
    let reads = job("job", |ctx: &Ctx<PostgresDb>| {
        Box::pin(async move {
            let branches = (0..8).map(|_| async {
                let mut read = ctx.read().await?;
                counted.fetch_add(1, SeqCst);
                on::<PostgresDb>(read.executor(), "SELECT pg_advisory_xact_lock_shared(1)").await?;
                anyhow::Ok(read.close().await?)
            });
            try_join_all(branches).await
        })
    });
    let mut blocker = db.session("blocker").await;
    blocker.ok("SELECT pg_advisory_lock(1)").await;
    let run = fence.start(reads.ttl(HOUR).renew(OFTEN)).await.unwrap();
    eventually("the reads begin", async || opened.load(SeqCst) >= 3).await;
    // These take at least three seconds.
    renewals(&observer, "job", 70).await;
    assert_eq!(opened.load(SeqCst), 3);
    blocker.ok("SELECT pg_advisory_unlock(1)").await;
    run.await.unwrap();
}
