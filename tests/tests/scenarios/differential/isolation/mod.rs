//! With `FenceBuilder::isolation`, a job has its service's level, and fence adds no conflicts.

#[cfg(feature = "servers")]
mod concurrent_writes;
#[cfg(feature = "servers")]
mod gap_locks;
#[cfg(feature = "servers")]
mod limits;
#[cfg(feature = "servers")]
mod lost_completions;
#[cfg(feature = "servers")]
mod predicate_locks;

use fence_runtime::{Fence, Isolation, Work, testing::make_due};
use fence_tests::{conformance, jobs::job, parked::HOUR};
use futures_util::future::{join_all, try_join_all};

use super::*;

conformance! { on postgres, pgbouncer, mysql, mariadb, sqlite:
    the_steps_of_many_tenants_finish_at_each_level,
}

const LEVELS: [Isolation; 3] =
    [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable];

async fn fence_at<D: TestDb>(db: &D, level: Isolation) -> Fence<D::Db> {
    let builder = db.builder(db.pool().clone()).history(HOUR).fenced_connections(8);
    builder.isolation(level).build().await.unwrap()
}

/// Inserts 15 rows. The first attempt fails, so that the steps also reset the count of attempts.
async fn bill<D: TestDb>(ctx: &Ctx<D>) -> anyhow::Result<()> {
    anyhow::ensure!(ctx.attempt() > Some(1), "the first attempt fails");
    let insert = || sqlx::query("INSERT INTO bills VALUES (1)");
    let step = |name| ctx.step(name, async move |tx| tx.terminal(insert()).await.map(drop));
    try_join_all(["a", "b", "c"].map(step)).await?;
    ctx.effect("call", async |_| anyhow::Ok(())).await?;
    let lines = ctx.batches("lines", 0, async |tx, line: i64| {
        tx.terminal(insert()).await?;
        anyhow::Ok((line < 10).then_some(line + 1))
    });
    lines.await?;
    Ok(ctx.complete(async |tx| tx.terminal(insert()).await.map(drop)).await?)
}

async fn the_steps_of_many_tenants_finish_at_each_level<D: TestDb>(db: D) {
    db.sql("CREATE TABLE bills (n int)").await;
    for level in LEVELS {
        let fence = fence_at(&db, level).await;
        let tenants = (0..12).map(async |tenant| {
            let lease = format!("tenant:{tenant}");
            let work = || Work::once(format!("{level:?}")).max_attempts(5);
            let bills = || job(&lease, |ctx| Box::pin(bill::<D>(ctx))).ttl(HOUR).work(work());
            fence.run(bills()).await.unwrap_err();
            make_due(&fence, &lease.parse().unwrap()).await.unwrap();
            fence.run(bills()).await.err().map(|error| error.to_string())
        });
        let errors = Vec::from_iter(join_all(tenants).await.into_iter().flatten());
        assert!(errors.is_empty(), "{level:?}: {errors:#?}");
        assert_eq!(db.sql("DELETE FROM bills").await.rows, 12 * 15);
        for table in ["fenced_job_work", "fenced_job_steps"] {
            assert_eq!(db.int(format!("SELECT count(*) FROM {table}")).await, 0, "{table}");
        }
    }
}
