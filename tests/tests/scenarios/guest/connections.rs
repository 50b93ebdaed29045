//! Jobs do not starve each other of connections.

use std::sync::Arc;

use fence_tests::log;
use futures_util::future::{join_all, try_join_all};
use sqlx::pool::PoolOptions;
use tokio::sync::Barrier;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    tenants_that_write_during_a_read_all_finish,
    nested_jobs_and_concurrent_steps_finish,
    one_connection_serves_all_but_a_nested_request,
}

mod timeouts {
    use super::*;

    conformance! { on sqlite:
        a_long_read_times_nobody_out,
        a_long_read_times_no_other_branch_out,
        a_second_read_gets_the_last_connection,
        many_tenants_with_nested_reads_share_one_timeout,
        heartbeats_do_not_keep_nested_reads_waiting,
    }
}

mod on_a_server {
    use super::*;

    conformance! { on postgres, mysql, mariadb: a_deadlock_fails_one_of_its_jobs }
}

const SHORT_TIMEOUT: Duration = Duration::from_secs(3);

/// With a timeout of an hour, a test ends only if nothing waits for that timeout.
async fn fence_with<D: TestDb>(db: &D, connections: usize, timeout: Duration) -> Fence<D::Db> {
    if timeout == SHORT_TIMEOUT {
        fence_tests::witness::real_time(db, timeout).await;
    }
    let pool = PoolOptions::new().acquire_timeout(timeout).connect_lazy_with(db.options("a"));
    db.builder(pool).fenced_connections(connections).build().await.unwrap()
}

async fn write_during_a_read<D: TestDb>(ctx: &Ctx<D>) -> Result<()> {
    let read = ctx.read().await?;
    insert::<D>(ctx).await?;
    Ok(read.close().await?)
}

async fn tenants_that_write_during_a_read_all_finish<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    for connections in [2, 4] {
        let fence = fence_with(&db, connections, HOUR).await;
        let started = Arc::new(Barrier::new(8));
        let tenants = (0..8).map(|tenant| {
            let started = started.clone();
            let job =
                job(format!("tenant:{tenant}"), |ctx| Box::pin(write_during_a_read::<D>(ctx)));
            fence.run(job.after(async move { _ = started.wait().await }))
        });
        within("all tenants", try_join_all(tenants)).await.unwrap();
    }
    assert_eq!(db.int(COUNT).await, 16);
}

async fn nested_jobs_and_concurrent_steps_finish<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let fence = fence_with(&db, 2, HOUR).await;
    let tenants = (0..3).map(|tenant| {
        let nested = fence.run(inserts::<D>(&format!("inner:{tenant}")));
        let outer = job(format!("outer:{tenant}"), |ctx: &Ctx<D>| {
            Box::pin(async move {
                try_join_all((0..3).map(|_| write_during_a_read::<D>(ctx))).await?;
                let read = ctx.read().await?;
                nested.await?;
                let steps = ["a", "b", "c"].map(|name| {
                    ctx.step(name, async |tx| tx.terminal(sqlx::query(INSERT)).await.map(drop))
                });
                try_join_all(steps).await?;
                anyhow::Ok(read.close().await?)
            })
        });
        fence.run(outer.work(Work::once("all")))
    });
    within("all tenants", try_join_all(tenants)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 21);
}

async fn one_connection_serves_all_but_a_nested_request<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let fence = fence_with(&db, 1, SHORT_TIMEOUT).await;
    let nested = fence.run(inserts::<D>("inner"));
    let outer = job("outer", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let read = ctx.read().await?;
            let own = insert::<D>(ctx).await.unwrap_err().to_string();
            for error in [own, nested.await.unwrap_err().to_string()] {
                assert!(error.contains("Raise `fenced_connections` above 1"), "{error}");
            }
            // Another branch of the job returns the connection, after work of its own.
            let closed = async {
                ctx.check().await?;
                Ok(read.close().await?)
            };
            tokio::try_join!(insert::<D>(ctx), closed)?;
            // SQLite returns this connection in the background.
            drop(ctx.read().await?);
            insert::<D>(ctx).await
        })
    });
    within("the job", fence.run(outer)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 2);
}

async fn a_deadlock_fails_one_of_its_jobs<D: TestDb>(db: D) {
    let fence = fence_with(&db, 3, SHORT_TIMEOUT).await;
    let begun = Arc::new(Barrier::new(3));
    let tenants = (0..3).map(|tenant| {
        let begun = begun.clone();
        fence.run(job(format!("tenant:{tenant}"), |ctx: &Ctx<D>| {
            Box::pin(async move {
                let tx = ctx.begin().await?;
                begun.wait().await;
                ctx.read().await?.close().await?;
                anyhow::Ok(tx.commit().await?)
            })
        }))
    });
    let results = within("all tenants", join_all(tenants)).await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(matches!(&*errors, [it] if it.to_string().contains("stayed in use")), "{errors:?}");
}

async fn write_after_a_long_read(ctx: &Ctx<SqliteDb>) -> Result<()> {
    let _read = ctx.read().await?;
    let has_waited = || log::here().iter().any(|it| it.message.contains("has waited"));
    eventually("the timeout passes", || std::future::ready(has_waited())).await;
    insert::<SqliteDb>(ctx).await
}

async fn a_long_read_times_nobody_out(db: SqliteDb) {
    log::capture();
    db.sql(ENTRIES).await;
    let fence = fence_with(&db, 2, SHORT_TIMEOUT).await;
    let tenant = |lease| fence.run(job(lease, |ctx| Box::pin(write_after_a_long_read(ctx))));
    try_join_all(["a", "b", "c"].map(tenant)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 3);
}

async fn a_long_read_times_no_other_branch_out(db: SqliteDb) {
    log::capture();
    db.sql(ENTRIES).await;
    let branches = job("job", |ctx| Box::pin(try_join_all([ctx; 3].map(write_after_a_long_read))));
    fence_with(&db, 2, SHORT_TIMEOUT).await.run(branches).await.unwrap();
    assert_eq!(db.int(COUNT).await, 3);
}

async fn a_second_read_gets_the_last_connection(db: SqliteDb) {
    async fn look_up_rows(ctx: &Ctx<SqliteDb>) -> Result<()> {
        let _outer = ctx.read().await?;
        for _ in 0..200 {
            ctx.read().await?.close().await?;
        }
        Ok(())
    }
    // Only the first lookup waits for the timeout.
    let timed = job("job", |ctx| Box::pin(within("the job", look_up_rows(ctx))));
    fence_with(&db, 2, SHORT_TIMEOUT).await.run(timed).await.unwrap();
}

/// A timeout for each tenant would exceed the limit of `within`.
async fn many_tenants_with_nested_reads_share_one_timeout(db: SqliteDb) {
    db.sql(ENTRIES).await;
    let fence = fence_with(&db, 4, SHORT_TIMEOUT).await;
    let started = Arc::new(Barrier::new(40));
    let tenants = (0..40).map(|tenant| {
        let started = started.clone();
        fence.run(job(format!("tenant:{tenant}"), |ctx: &Ctx<SqliteDb>| {
            Box::pin(async move {
                started.wait().await;
                let outer = ctx.read().await?;
                ctx.read().await?.close().await?;
                insert::<SqliteDb>(ctx).await?;
                anyhow::Ok(outer.close().await?)
            })
        }))
    });
    within("all tenants", try_join_all(tenants)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 40);
}

async fn heartbeats_do_not_keep_nested_reads_waiting(db: SqliteDb) {
    async fn beat(ctx: &Ctx<SqliteDb>) -> Result<()> {
        loop {
            insert::<SqliteDb>(ctx).await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    db.sql(ENTRIES).await;
    let fence = fence_with(&db, 4, SHORT_TIMEOUT).await;
    let reading = Arc::new(Barrier::new(3));
    let tenants = ["a", "b", "c"].map(|lease| {
        let reading = reading.clone();
        fence.run(job(lease, |ctx: &Ctx<SqliteDb>| {
            Box::pin(async move {
                let _outer = ctx.read().await?;
                reading.wait().await;
                tokio::select! {
                    inner = ctx.read() => inner?.close().await?,
                    failed = beat(ctx) => failed?,
                }
                insert::<SqliteDb>(ctx).await
            })
        }))
    });
    within("all tenants", try_join_all(tenants)).await.unwrap();
}
