//! Concurrent work in one job: the forms that compile, and that everything is written.

use fence_runtime::{Backend, Error, Fence, FenceCtx, fenced_job};
use fence_tests::{app::RUNS, conformance, servers::TestDb};
use futures_util::{
    StreamExt, TryStreamExt,
    future::{try_join_all, try_select},
    stream,
};
use sqlx::AssertSqlSafe;

conformance! {
    join_and_streams_write_everything,
}

async fn add<DB: Backend>(ctx: &FenceCtx<DB>, run: i64) -> Result<u64, Error> {
    let sql = format!("INSERT INTO runs VALUES ({run}, 'new', 0)");
    Ok(ctx.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await?.rows())
}

#[fenced_job(lease = "group:fan-out")]
async fn fan_out<DB: Backend>(ctx: &FenceCtx<DB>, ids: &[i64]) -> Result<u64, Error> {
    let (a, b) = tokio::join!(add(ctx, 10), add(ctx, 11));
    let mut rows = a? + b?;

    // Owned ids, because the compiler refuses a stream over borrowed ones.
    let owned = stream::iter(ids.to_vec()).map(|id| add(ctx, id)).buffer_unordered(4);
    rows += owned.try_fold(0, async |sum, rows| Ok(sum + rows)).await?;

    stream::iter(30..35)
        .map(Ok)
        .try_for_each_concurrent(3, async |id| add(ctx, id).await.map(drop))
        .await?;
    rows += 5;

    // Borrowed ids work if their futures are collected first.
    let borrowed: Vec<_> = ids.iter().map(|id| add(ctx, id + 100)).collect();
    rows += try_join_all(borrowed).await?.into_iter().sum::<u64>();

    // The first result counts, and the other future is dropped.
    let (check, reads) = (std::pin::pin!(ctx.check()), std::pin::pin!(ctx.read()));
    _ = try_select(check, reads).await.map_err(|either| either.factor_first().0)?;
    Ok(rows)
}

async fn join_and_streams_write_everything<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence: Fence<D::Db> = db.fence().await;
    // In a task of its own, so that the whole future must be `Send`.
    let run = tokio::spawn(async move { fence.run(fan_out(&[20, 21, 22, 23, 24, 25])).await });
    assert_eq!(run.await.unwrap().unwrap(), 19);
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id > 1").await, 19);
}
