//! A test that was killed disturbs neither the service nor the next test.

use std::process::Stdio;

use fence_runtime::{Backend, RunError, testing::explore};
use fence_tests::app::eventually;

use super::*;

conformance! { on postgres, mysql, mariadb:
    the_next_test_removes_the_triggers_of_a_killed_one,
    a_test_of_another_job_resets_the_killed_one,
    the_reset_keeps_the_records_of_a_service,
}

const RECORDS: &str = "SELECT count(*) FROM fenced_job_test_writes";
/// Tells the child process to hang in `check`, after its job has completed the work.
const IN_CHECK: &str = "FENCE_TEST_HANGS_IN_CHECK";

/// Returns when the server has noticed the kill.
async fn kill_a_test<D: TestDb>(db: &D, is_in_check: bool) {
    db.sql("DELETE FROM entries").await;
    let mut test = process("unfenced::pool::killed::hanging_test", db.url());
    let mut test =
        test.env(IN_CHECK, is_in_check.to_string()).stdout(Stdio::null()).spawn().unwrap();
    let progress = if is_in_check { "SELECT count(*) FROM fenced_job_done" } else { COUNT };
    eventually("the job has written", async || db.int(progress).await == 1).await;
    test.kill().await.unwrap();

    let records_nothing = async || {
        let earlier = db.int(RECORDS).await;
        db.sql(AUDIT).await;
        db.int(RECORDS).await == earlier
    };
    eventually("the server has noticed the kill", records_nothing).await;
}

async fn the_next_test_removes_the_triggers_of_a_killed_one<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let before = objects(&db).await;
    kill_a_test(&db, false).await;
    // A user may drop the table, and overlook the triggers.
    db.sql("DROP TABLE fenced_job_test_writes").await;
    db.sql(AUDIT).await;
    assert_fenced(&app.fence, async || Ok(()), || app.job(writes_through_the_pool::<D>)).await;
    assert_eq!(objects(&db).await, before);
}

async fn a_test_of_another_job_resets_the_killed_one<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let other = || -> TestJob<D> {
        let service = db.pool().clone();
        job("other", |ctx| writes_through_the_pool::<D>(ctx, service)).fenced_pool()
    };
    let killed = || app.job(writes_through_the_pool::<D>).work(Work::once("import"));
    for is_in_check in [false, true] {
        kill_a_test(&db, is_in_check).await;
        assert_fenced(&app.fence, async || Ok(()), other).await;
        assert_fenced(&app.fence, async || Ok(()), killed).await;
    }
}

async fn the_reset_keeps_the_records_of_a_service<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let payout = || app.job(writes_through_the_pool::<D>).work(Work::once("payout"));
    kill_a_test(&db, true).await;
    app.fence.run(payout()).await.unwrap();
    assert_fenced(&app.fence, async || Ok(()), || app.job(writes_through_the_pool::<D>)).await;
    let again = app.fence.run(payout()).await;
    assert!(matches!(again, Err(RunError::Done(_))), "{again:?}");
}

#[tokio::test]
#[ignore = "runs as a child process"]
async fn hanging_test() {
    async fn hang<D: TestDb<Db: Backend>>(fence: Fence<D::Db>) {
        let is_in_check = std::env::var(IN_CHECK).unwrap() == "true";
        let hangs = || -> TestJob<D> {
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    through::<D>(&ctx.fenced_pool().await?, INSERT).await?;
                    if is_in_check { Ok(()) } else { std::future::pending().await }
                })
            })
        };
        let hangs = || hangs().fenced_pool().work(Work::once("import"));
        if is_in_check {
            _ = explore(&fence, async || Ok(()), hangs, async || std::future::pending().await)
                .await;
        } else {
            assert_fenced(&fence, async || Ok(()), hangs).await;
        }
    }
    let url = database_of_this_process();
    if url.starts_with("postgres") {
        let pool = sqlx::PgPool::connect_lazy(&url).unwrap();
        hang::<PostgresDb>(fence_tests::builder(pool).build().await.unwrap()).await;
    } else {
        let pool = sqlx::MySqlPool::connect_lazy(&url).unwrap();
        hang::<InnoDb>(fence_tests::builder(pool).build().await.unwrap()).await;
    }
}
