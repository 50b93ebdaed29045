//! A job succeeds although one of its transactions was not committed.

use fence_runtime::ErrorKind;
use tracing::Level;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    an_ignored_transaction_after_the_completion_is_a_warning,
    a_dropped_write_before_the_completion_is_a_warning,
    a_dropped_write_before_another_commit_is_a_warning,
    an_explicit_rollback_is_no_warning,
}

async fn complete<D: TestDb>(ctx: &Ctx<D>) -> Result<(), Error> {
    ctx.complete(async |tx| tx.terminal(sqlx::query(INSERT)).await.map(drop)).await
}

async fn commit<D: TestDb>(ctx: &Ctx<D>) -> Result<(), Error> {
    ctx.transaction(async |tx| tx.terminal(sqlx::query(INSERT)).await.map(drop)).await
}

async fn drop_a_write<D: TestDb>(ctx: &Ctx<D>) -> Result<(), Error> {
    let mut tx = ctx.begin().await?;
    tx.terminal(sqlx::query(INSERT)).await.map(drop)
}

/// The job must succeed with one write. Returns the levels of the lines about the other write.
async fn logged_levels<D: TestDb>(db: D, body: fn(&Ctx<D>) -> Body<'_, (), Error>) -> Vec<Level> {
    let app = App::new(db).await;
    app.fence.run(app.payout(body)).await.unwrap();
    assert_eq!(app.db.int(COUNT).await, 1);
    app.logged("was not committed").iter().map(|line| line.level).collect()
}

async fn an_ignored_transaction_after_the_completion_is_a_warning<D: TestDb>(db: D) {
    let levels = logged_levels(db, |ctx| {
        Box::pin(async move {
            complete::<D>(ctx).await?;
            assert_eq!(commit::<D>(ctx).await.unwrap_err().kind(), ErrorKind::Completed);
            Ok(())
        })
    });
    assert_eq!(levels.await, [Level::WARN]);
}

async fn a_dropped_write_before_the_completion_is_a_warning<D: TestDb>(db: D) {
    let levels = logged_levels(db, |ctx| {
        Box::pin(async move {
            drop_a_write::<D>(ctx).await?;
            complete::<D>(ctx).await
        })
    });
    assert_eq!(levels.await, [Level::WARN]);
}

async fn a_dropped_write_before_another_commit_is_a_warning<D: TestDb>(db: D) {
    let levels = logged_levels(db, |ctx| {
        Box::pin(async move {
            drop_a_write::<D>(ctx).await?;
            commit::<D>(ctx).await
        })
    });
    assert_eq!(levels.await, [Level::WARN]);
}

async fn an_explicit_rollback_is_no_warning<D: TestDb>(db: D) {
    let levels = logged_levels(db, |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            tx.terminal(sqlx::query(INSERT)).await?;
            tx.rollback().await;
            complete::<D>(ctx).await
        })
    });
    assert_eq!(levels.await, [Level::WARN; 0]);
}
