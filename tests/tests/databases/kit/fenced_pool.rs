//! The kit with a job that has `fenced_pool = true`.

use std::panic::AssertUnwindSafe;

use fence_runtime::{Work, testing::Point};
use fence_tests::conformance;
use futures_util::FutureExt;

use super::*;

conformance! { on postgres, mysql, mariadb: explore_accepts_a_job_without_a_fenced_commit }

fn writes_through_the_pool<D: TestDb>(statement: &'static str) -> TestJob<D> {
    let import = job(LEASE, move |ctx: &Ctx<D>| {
        Box::pin(async move {
            sql::<D>(&ctx.fenced_pool().await?, statement).await;
            Ok(())
        })
    });
    import.fenced_pool().work(Work::once("import"))
}

pub(super) async fn a_repeated_write_is_found<D: TestDb>(app: &App<D>) {
    let replace = "DELETE FROM entries; INSERT INTO entries VALUES (1)";
    let report = app.explore(&|| writes_through_the_pool::<D>(replace)).await.unwrap();
    assert!(report.scenarios.iter().any(|(_, point)| *point == Point::End));
    app.fails(&|| writes_through_the_pool::<D>(INSERT), "2 entries").await;
}

async fn explore_accepts_a_job_without_a_fenced_commit<D: TestDb>(db: D) {
    a_repeated_write_is_found(&App::<D>::new(db.fence().await).await).await;
}

pub(super) async fn a_forgotten_pool_is_found<D: TestDb>(app: &App<D>) {
    let job = || writes_through_the_pool::<D>(INSERT);
    testing::assert_fenced(&app.fence, async || Ok(()), job).await;

    let forgets = || {
        let pool = app.pool.clone();
        job().after(async move { drop(sql::<D>(&pool, INSERT).await) })
    };
    let assertion = testing::assert_fenced(&app.fence, async || Ok(()), forgets).into_future();
    let panic = AssertUnwindSafe(assertion).catch_unwind().await.unwrap_err();
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(message.contains(".entries\" with"), "{message}");
}
