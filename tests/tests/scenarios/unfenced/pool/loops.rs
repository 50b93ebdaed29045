//! Continuous and slow jobs with a fenced pool, in `assert_fenced` and `explore`.

use fence_runtime::testing::explore;
use tokio::time::sleep;

use super::*;
use crate::unfenced::loops::{LONG_PAUSE, idle};

conformance! { on postgres, mysql, mariadb:
    a_loop_passes_or_leaks,
    a_loop_is_cut_at_its_writes,
}

mod once {
    use super::*;

    conformance! { on postgres:
        a_loop_that_never_stops_writing_passes_or_leaks,
        a_leak_after_the_stop_is_found,
        a_leak_after_a_long_pause_is_found,
        a_loop_that_ignores_the_stop_is_told_so,
        the_leak_of_a_loop_that_ignores_the_stop_is_reported,
        a_spawned_loop_is_explored,
    }
}

const TAKE: &str = "DELETE FROM entries";

async fn test<D: TestDb>(app: &App<'_, D>, port: Port<D>) -> Option<String> {
    let setup = async || {
        app.db.sql(INSERT).await;
        Ok(())
    };
    failure_of(assert_fenced(&app.fence, setup, || app.job(port))).await
}

#[track_caller]
fn assert_leak(failure: Option<String>) {
    let failure = failure.expect("the test has passed");
    assert!(failure.contains("an unfenced write") && failure.contains(".audit\""), "{failure}");
}

/// Takes the entries whenever there are any, and then audits that through the given pool.
async fn relay<D: TestDb>(ctx: &Ctx<D>, audits: &Pool<D::Db>) -> Result<()> {
    let pool = ctx.fenced_pool().await?;
    while !ctx.is_stopping() {
        if through::<D>(&pool, TAKE).await?.rows > 0 {
            through::<D>(audits, AUDIT).await?;
        }
        idle::<D>(ctx).await;
    }
    Ok(())
}

async fn a_loop_passes_or_leaks<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let sound: Port<D> =
        |ctx, _| Box::pin(async { relay::<D>(ctx, &ctx.fenced_pool().await?).await });
    assert_eq!(test(&app, sound).await, None);
    let leaks: Port<D> = |ctx, service| Box::pin(async move { relay::<D>(ctx, &service).await });
    assert_leak(test(&app, leaks).await);
}

async fn explore_loop<D: TestDb>(app: &App<'_, D>, port: Port<D>) -> Result<usize, String> {
    let reset = format!("{TAKE}; DELETE FROM audit; {INSERT}");
    let setup = async || {
        app.db.sql(&reset).await;
        Ok(())
    };
    let check = async || match app.db.int("SELECT count(*) FROM audit").await {
        1 => Ok(()),
        audits => Err(format!("{audits} audits").into()),
    };
    let report = explore(&app.fence, setup, || app.job(port), check).await;
    report.map(|report| report.scenarios.len()).map_err(|failure| failure.to_string())
}

async fn a_loop_is_cut_at_its_writes<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let loses: Port<D> =
        |ctx, _| Box::pin(async { relay::<D>(ctx, &ctx.fenced_pool().await?).await });
    let failure = explore_loop(&app, loses).await.unwrap_err();
    assert!(failure.ends_with("cut before write 2: INSERT of `audit`: `check` failed: 0 audits"));
}

async fn a_spawned_loop_is_explored<D: TestDb>(db: D) {
    async fn relay<D: TestDb>(pool: Pool<D::Db>) -> Result<()> {
        loop {
            let mut tx = pool.begin().await?;
            if D::run(&mut tx, TAKE).await?.rows > 0 {
                D::run(&mut tx, AUDIT).await?;
            }
            tx.commit().await?;
            sleep(Duration::from_millis(20)).await;
        }
    }
    let spawns: Port<D> = |ctx, _| {
        Box::pin(async {
            let mut tasks = tokio::task::JoinSet::new();
            tasks.spawn(relay::<D>(ctx.fenced_pool().await?));
            tokio::select! {
                Some(ended) = tasks.join_next() => ended?,
                () = ctx.stopping() => Ok(()),
            }
        })
    };
    // Two faults at the start, and three at each write.
    assert_eq!(explore_loop(&App::new(&db).await, spawns).await, Ok(8));
}

async fn beat<D: TestDb>(ctx: &Ctx<D>, audits: &Pool<D::Db>) -> Result<()> {
    let pool = ctx.fenced_pool().await?;
    while !ctx.is_stopping() {
        through::<D>(&pool, INSERT).await?;
        through::<D>(audits, AUDIT).await?;
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

async fn a_loop_that_never_stops_writing_passes_or_leaks<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let sound: Port<D> =
        |ctx, _| Box::pin(async { beat::<D>(ctx, &ctx.fenced_pool().await?).await });
    assert_eq!(test(&app, sound).await, None);
    let leaks: Port<D> = |ctx, service| Box::pin(async move { beat::<D>(ctx, &service).await });
    assert_leak(test(&app, leaks).await);
}

async fn a_leak_after_the_stop_is_found<D: TestDb>(db: D) {
    let flushes: Port<D> = |ctx, service| {
        Box::pin(async move {
            relay::<D>(ctx, &ctx.fenced_pool().await?).await?;
            Ok(through::<D>(&service, AUDIT).await.map(drop)?)
        })
    };
    assert_leak(test(&App::new(&db).await, flushes).await);
}

async fn a_leak_after_a_long_pause_is_found<D: TestDb>(db: D) {
    let slow: Port<D> = |ctx, service| {
        Box::pin(async move {
            for pool in [ctx.fenced_pool().await?, service] {
                if ctx.is_stopping() {
                    return Ok(());
                }
                through::<D>(&pool, AUDIT).await?;
                sleep(LONG_PAUSE).await;
            }
            Ok(())
        })
    };
    assert_leak(test(&App::new(&db).await, slow).await);
}

async fn a_loop_that_ignores_the_stop_is_told_so<D: TestDb>(db: D) {
    let ignores: Port<D> = |ctx, service| {
        Box::pin(async move {
            writes_through_the_pool::<D>(ctx, service).await?;
            std::future::pending().await
        })
    };
    let failure = test(&App::new(&db).await, ignores).await.unwrap();
    assert!(failure.contains("and ignores `ctx.stopping()`"), "{failure}");
}

async fn the_leak_of_a_loop_that_ignores_the_stop_is_reported<D: TestDb>(db: D) {
    let ignores: Port<D> = |ctx, service| {
        Box::pin(async move {
            forgets_a_repository::<D>(ctx, service).await?;
            std::future::pending().await
        })
    };
    assert_leak(test(&App::new(&db).await, ignores).await);
}
