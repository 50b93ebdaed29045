//! When an everyday job cannot work as it is written, the log or the error says what to do.

use std::{
    future::{pending, ready},
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    time::Duration,
};

use fence_runtime::{Error, Work};
use fence_tests::{
    app::eventually,
    jobs::{job, token_of},
    log,
    servers::{TestDb, sqlite},
};

/// The count of each line about done items on this lease.
fn done_items(lease: &str) -> Vec<String> {
    let lines = log::about(lease).into_iter().filter(|it| it.message.contains("items are done"));
    lines.map(|line| line.field("count").unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_done_item_that_stays_listed_is_logged_once() {
    log::capture();
    let db = sqlite().await;
    let fence = db.fence().await;
    let lease = &log::lease("mailing");
    let loads = AtomicU32::new(0);
    let list = || {
        loads.fetch_add(1, SeqCst);
        ready(Ok::<_, Error>(["a"]))
    };
    let scheduler = fence.scheduler().each(list, |key| token_of(lease).work(Work::once(key)));
    let reloads = async {
        eventually("the line", async || !done_items(lease).is_empty()).await;
        let so_far = loads.load(SeqCst);
        eventually("more reloads", async || loads.load(SeqCst) > so_far + 2).await;
    };
    tokio::select! {
        () = scheduler.reload_interval(Duration::from_millis(100)).run() => unreachable!(),
        () = reloads => assert_eq!(done_items(lease), ["1"]),
    }
}

#[tokio::test]
async fn a_pass_logs_the_items_that_were_already_done() {
    log::capture();
    let db = sqlite().await;
    let fence = db.fence().await;
    let lease = &log::lease("mailing");
    for (items, expected) in [(2, &[][..]), (3, &["2"]), (4, &["2"])] {
        let send = |id: u8| token_of(lease).work(Work::once(id.to_string()));
        fence.scheduler().each(|| ready(Ok::<_, Error>(0..items)), send).run_due().await.unwrap();
        assert_eq!(done_items(lease), expected);
    }
}

#[tokio::test]
async fn a_write_that_locks_sqlite_for_the_whole_ttl_is_named() {
    let db = sqlite().await;
    let pool = db.pool().clone();
    let vacuum = job("a", |_| {
        Box::pin(async move {
            let _lock = pool.begin_with("BEGIN IMMEDIATE").await?;
            pending::<sqlx::Result<()>>().await
        })
    });
    let error = db.fence().await.run(vacuum.ttl(Duration::from_secs(6))).await.unwrap_err();
    assert!(error.is_lost() && error.to_string().contains("set a longer `ttl`"), "{error}");
}

#[tokio::test]
async fn a_step_that_is_named_after_a_long_address_leads_to_the_recipe() {
    let db = sqlite().await;
    let send = job("a", |ctx| Box::pin(ctx.effect("x".repeat(200), async |_| anyhow::Ok(()))));
    let error = db.fence().await.run(send.work(Work::once("issue"))).await.unwrap_err();
    assert!(error.to_string().contains("manual::side_effects"), "{error}");
}
