//! `assert_fenced` passes a job only if both of its runs without a fault have written.

use std::sync::Arc;

use fence_tests::app::on;
use tokio::sync::OnceCell;

use super::*;

conformance! { on postgres, mysql, mariadb:
    an_update_that_matches_no_row_is_no_write,
    a_pool_that_is_kept_for_the_next_run_fails,
    a_job_may_write_only_to_a_table_that_it_creates,
    the_message_for_only_ddl_says_that_it_is_not_seen,
}

async fn an_update_that_matches_no_row_is_no_write<D: TestDb>(db: D) {
    const UPDATE: &str = "UPDATE entries SET n = 2";
    let app = App::new(&db).await;
    let on_the_pool: Port<D> = |ctx, _| {
        Box::pin(async { Ok(through::<D>(&ctx.fenced_pool().await?, UPDATE).await.map(drop)?) })
    };
    let in_a_completion: Port<D> = |ctx, _| {
        Box::pin(ctx.complete(async |tx| Ok(on::<D>(tx.executor(), UPDATE).await.map(drop)?)))
    };
    for port in [on_the_pool, in_a_completion] {
        let failure = app.test(port).await.expect("the test has passed");
        assert!(failure.contains("it committed nothing. Give it work"), "{failure}");
    }
}

async fn a_pool_that_is_kept_for_the_next_run_fails<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    for (ignores_errors, found) in [(false, "second run"), (true, "only in its first run")] {
        let kept = Arc::new(OnceCell::new());
        let port = || -> TestJob<D> {
            let kept = kept.clone();
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    through::<D>(&ctx.fenced_pool().await?, INSERT).await?;
                    let pool = kept.get_or_try_init(|| ctx.fenced_pool()).await?;
                    let audited = through::<D>(pool, AUDIT).await;
                    anyhow::ensure!(ignores_errors || audited.is_ok(), "{audited:?}");
                    // Spares the run its wait for the pool. A second `close` of a fenced pool can
                    // hang, because sqlx miscounts the connections of a pool that has a parent.
                    if !pool.is_closed() {
                        pool.close().await;
                    }
                    Ok(())
                })
            })
        };
        let test = assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool());
        let failure = failure_of(test).await.expect("the test has passed");
        assert!(failure.contains(found) && failure.contains("Do not keep"), "{failure}");
    }
}

async fn a_job_may_write_only_to_a_table_that_it_creates<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let creates: Port<D> = |ctx, _| {
        Box::pin(async {
            let pool = ctx.fenced_pool().await?;
            through::<D>(&pool, "CREATE TABLE IF NOT EXISTS reports (n integer)").await?;
            Ok(through::<D>(&pool, "INSERT INTO reports VALUES (1)").await.map(drop)?)
        })
    };
    assert_fenced(&app.fence, async || Ok(()), || app.job(creates)).await;
}

async fn the_message_for_only_ddl_says_that_it_is_not_seen<D: TestDb>(db: D) {
    const DDL: &str = "CREATE TABLE reports (n integer); DROP TABLE reports";
    let app = App::new(&db).await;
    let failure = app.test(|ctx, _| {
        Box::pin(async { Ok(through::<D>(&ctx.fenced_pool().await?, DDL).await.map(drop)?) })
    });
    let failure = failure.await.unwrap();
    assert!(failure.contains("The test sees neither DDL"), "{failure}");
}
