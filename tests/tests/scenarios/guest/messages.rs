//! Errors and log lines have each fact that an operator needs, once.

use anyhow::Context;
use fence_runtime::OnLost;
use fence_tests::{log, process::process, servers::sqlite};

use super::*;

#[tokio::test]
async fn an_sql_error_appears_once() {
    log::capture();
    let db = sqlite().await;
    let lease = log::lease("bans");
    let error = sqlx::query("SELECT * FROM no_bans").execute(db.pool()).await;
    let error = error.map(drop).context("could not expire");
    let failing: TestJob<SqliteDb> = job(&lease, |_| Box::pin(async { error }));
    let fence = db.fence().await;
    fence.run(failing.work(Work::once("all").max_attempts(1))).await.unwrap_err();

    let mentions = || {
        let lines = log::about(&lease).into_iter().map(|line| format!("{line:?}"));
        Vec::from_iter(lines.filter(|line| line.contains("no_bans")))
    };
    eventually("the failure and the end are logged", async || mentions().len() >= 2).await;
    let stored = db.text("SELECT outcome FROM fenced_job_leases").await;
    for text in mentions().into_iter().chain(stored) {
        assert_eq!(text.matches("no_bans").count(), 1, "{text}");
        assert!(text.contains("could not expire: error returned from database"), "{text}");
    }
}

#[tokio::test]
async fn a_frozen_replica_reports_its_loss_once() {
    let db = sqlite().await;
    db.sql(ENTRIES).await;
    let gate = Gate::new("frozen");
    let frozen = inserts_after::<SqliteDb>(&gate).ttl(HOUR).on_lost(OnLost::Signal);
    let fence = db.fence().await;
    let run = fence.start(frozen).await.unwrap();
    gate.reached().await;
    db.expire("gated").await;
    db.fence_as("b").await.run(token_of("gated")).await.unwrap();
    gate.open();
    let error = run.await.unwrap_err();
    for text in [format!("{error}"), format!("{error:#}")] {
        assert_eq!(text.matches("superseded by fencing token 2").count(), 1, "{text}");
    }
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn the_end_of_an_outage_is_logged_once() {
    use fence_tests::proxy::{Mode, Proxy};
    use tracing::Level;
    const INTERVAL: Duration = Duration::from_millis(20);

    log::capture();
    let db = fence_tests::servers::postgres().await;
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let fence = builder.build().await.unwrap();
    let yearly = |lease| token_of(lease).work(Work::every(HOUR * 24 * 365, Duration::ZERO));
    let count = |text| log::here().iter().filter(|it| it.message.starts_with(text)).count();
    let scheduler = fence.scheduler().poll_interval(INTERVAL).job(|| yearly("scheduled"));
    let ends = ["scheduled jobs are no longer delayed", "the job is no longer delayed"];
    tokio::join!(scheduler.run(), fence.repeat(INTERVAL, || yearly("repeated")), async {
        eventually("both have run", async || count("the job has succeeded") == 2).await;
        proxy.set(Mode::Cut);
        for start in ["scheduled jobs are delayed", "not started"] {
            let is_it = |it: &log::Line| it.level == Level::ERROR && it.message.starts_with(start);
            eventually(start, async || log::here().iter().any(is_it)).await;
        }
        assert_eq!(ends.map(count), [0, 0]);
        proxy.cut().await;
        eventually("the end is logged", async || !ends.map(count).contains(&0)).await;
        let before = proxy.round_trips();
        eventually("more polls follow", async || proxy.round_trips() > before + 20).await;
        assert_eq!(ends.map(count), [1, 1]);
        fence.shutdown(HOUR).await;
    });
}

#[tokio::test]
async fn the_holder_has_the_host_name_without_a_variable() {
    let db = sqlite().await;
    let mut replica = process("guest::messages::replica", db.url());
    let output = replica.env_remove("HOSTNAME").env_remove("COMPUTERNAME").output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let holder = db.text("SELECT holder FROM fenced_job_leases").await.unwrap();
    assert!(holder.split_once('@').is_some_and(|(_, host)| !host.is_empty()), "{holder}");
}

#[tokio::test]
#[ignore = "a child process of another test"]
async fn replica() {
    let url = fence_tests::process::database_of_this_process();
    let pool = sqlx::SqlitePool::connect(&url).await.unwrap();
    Fence::builder(pool).migrate().build().await.unwrap().run(token_of("job")).await.unwrap();
}
