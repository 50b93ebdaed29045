//! A job that holds a connection can get another, unless `fenced_connections` is set.

use std::sync::Arc;

use fence_tests::log;
use futures_util::{
    FutureExt, StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use sqlx::pool::PoolOptions;
use tokio::sync::Barrier;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    four_jobs_read_inside_their_completions,
    a_job_streams_nine_partitions_and_writes,
    three_tenants_open_a_second_read_for_each_row,
    a_branch_that_is_not_polled_prevents_no_growth,
}

mod timers {
    use super::*;

    conformance! { on sqlite: a_short_acquire_timeout_leaves_time_to_grow }
}

/// With these timeouts, a test ends only if no job waits for one of them.
async fn patient_fence<D: TestDb>(db: &D, connections: Option<usize>) -> Fence<D::Db> {
    db.sql(ENTRIES).await;
    let pool = PoolOptions::new().acquire_timeout(HOUR).connect_lazy_with(db.options("a"));
    let mut builder = db.builder(pool).default_ttl(HOUR);
    if let Some(connections) = connections {
        builder = builder.fenced_connections(connections);
    }
    builder.build().await.unwrap()
}

/// Four jobs that each read once all have begun their transactions.
fn reads_inside_completions<D: TestDb>() -> [TestJob<D>; 4] {
    // On SQLite, the other three hold their connections while they wait for the file.
    let begun = Arc::new(Barrier::new(if D::NAME == "sqlite" { 1 } else { 4 }));
    ["a", "b", "c", "d"].map(|lease| {
        let begun = begun.clone();
        job(lease, |ctx: &Ctx<D>| {
            Box::pin(ctx.complete(async move |tx| {
                D::run(tx.connection(), INSERT).await.unwrap();
                begun.wait().await;
                anyhow::Ok(ctx.read().await?.close().await?)
            }))
        })
    })
}

async fn four_jobs_read_inside_their_completions<D: TestDb>(db: D) {
    let fence = patient_fence(&db, None).await;
    let runs = reads_inside_completions::<D>().map(|job| fence.run(job));
    within("all jobs", try_join_all(runs)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 4);
}

async fn a_job_streams_nine_partitions_and_writes<D: TestDb>(db: D) {
    log::capture();
    let fence = patient_fence(&db, None).await;
    let streams = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let _partitions = try_join_all((0..9).map(|_| ctx.read())).await?;
            try_join_all((0..9).map(|_| insert::<D>(ctx))).await
        })
    });
    within("the job", fence.run(streams)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 9);
    let notices = log::here().into_iter().filter(|it| it.message.contains("up to 10 connections"));
    assert_eq!(notices.count(), 1);
}

async fn three_tenants_open_a_second_read_for_each_row<D: TestDb>(db: D) {
    let fence = patient_fence(&db, None).await;
    let streaming = Arc::new(Barrier::new(3));
    let tenants = ["a", "b", "c"].map(|lease| {
        let streaming = streaming.clone();
        fence.run(job(lease, |ctx: &Ctx<D>| {
            Box::pin(async move {
                let _stream = ctx.read().await?;
                streaming.wait().await;
                for _ in 0..100 {
                    ctx.read().await?.close().await?;
                }
                insert::<D>(ctx).await
            })
        }))
    });
    within("all tenants", try_join_all(tenants)).await.unwrap();
    assert_eq!(db.int(COUNT).await, 3);
}

/// As in the body of a loop over a `buffered` stream, whose other reads are still connecting.
async fn a_branch_that_is_not_polled_prevents_no_growth<D: TestDb>(db: D) {
    let branches = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let _outer = ctx.read().await?;
            let mut others = Box::pin(try_join_all([ctx.read(), ctx.read()]));
            assert!(others.as_mut().now_or_never().is_none());
            ctx.read().await?.close().await?;
            others.await.map(drop)
        })
    });
    within("the job", patient_fence(&db, None).await.run(branches)).await.unwrap();
}

async fn a_short_acquire_timeout_leaves_time_to_grow<D: TestDb>(db: D) {
    let timeout = Duration::from_secs(1);
    fence_tests::witness::real_time(&db, timeout * 2).await;
    db.sql(ENTRIES).await;
    let pool = PoolOptions::new().acquire_timeout(timeout).connect_lazy_with(db.options("a"));
    let fence = db.builder(pool).build().await.unwrap();
    try_join_all(reads_inside_completions::<D>().map(|job| fence.run(job))).await.unwrap();
    assert_eq!(db.int(COUNT).await, 4);
}

mod with_concurrent_writers {
    use fence_tests::users::{connections_of, drop_user, login, new_user};

    use super::*;

    conformance! { on postgres, mysql, mariadb:
        four_branches_nest_a_transaction_in_a_closure,
        four_branches_nest_a_transaction_after_begin,
        a_loop_over_buffered_transactions_writes_in_its_body,
        a_first_connection_is_awaited_beyond_the_timeout,
        further_connections_close_soon,
    }

    /// Ends only if four of these transactions are open at once.
    async fn insert_together<D: TestDb>(ctx: &Ctx<D>, all: &Barrier) -> Result<()> {
        all.wait().await;
        let mut tx = ctx.begin().await?;
        D::run(tx.connection(), INSERT).await?;
        all.wait().await;
        Ok(tx.commit().await?)
    }

    /// The outer transactions stay busy, so only their closures show the nesting.
    async fn four_branches_nest_a_transaction_in_a_closure<D: TestDb>(db: D) {
        async fn branch<D: TestDb>(ctx: &Ctx<D>, all: &Barrier) -> Result<()> {
            ctx.transaction(async |outer| {
                let mut inner = Box::pin(insert_together::<D>(ctx, all));
                loop {
                    D::run(outer.connection(), "SELECT 1").await?;
                    let delay = Duration::from_millis(100);
                    if let Ok(result) = tokio::time::timeout(delay, &mut inner).await {
                        return result;
                    }
                }
            })
            .await
        }
        let nests = job("job", |ctx: &Ctx<D>| {
            Box::pin(async move {
                let all = Barrier::new(4);
                try_join_all((0..4).map(|_| branch::<D>(ctx, &all))).await
            })
        });
        within("the job", patient_fence(&db, None).await.run(nests)).await.unwrap();
        assert_eq!(db.int(COUNT).await, 4);
    }

    async fn four_branches_nest_a_transaction_after_begin<D: TestDb>(db: D) {
        let nests = job("job", |ctx: &Ctx<D>| {
            Box::pin(async move {
                let all = Barrier::new(4);
                let branches = (0..4).map(|_| async {
                    let outer = ctx.begin().await?;
                    insert_together::<D>(ctx, &all).await?;
                    anyhow::Ok(outer.commit().await?)
                });
                try_join_all(branches).await
            })
        });
        within("the job", patient_fence(&db, None).await.run(nests)).await.unwrap();
        assert_eq!(db.int(COUNT).await, 4);
    }

    /// During the body, the stream's other transactions keep their connections but are not polled.
    async fn a_loop_over_buffered_transactions_writes_in_its_body<D: TestDb>(db: D) {
        let loops = job("job", |ctx: &Ctx<D>| {
            Box::pin(async move {
                let mut results = stream::iter(0..20).map(|_| insert::<D>(ctx)).buffer_unordered(8);
                while let Some(result) = results.next().await {
                    result?;
                    insert::<D>(ctx).await?;
                }
                anyhow::Ok(())
            })
        });
        within("the job", patient_fence(&db, None).await.run(loops)).await.unwrap();
        assert_eq!(db.int(COUNT).await, 40);
    }

    async fn a_first_connection_is_awaited_beyond_the_timeout<D: TestDb>(db: D) {
        let timeout = Duration::from_secs(3);
        fence_tests::witness::real_time(&db, timeout).await;
        log::capture();
        db.sql(ENTRIES).await;
        let pool = PoolOptions::new().acquire_timeout(timeout).connect_lazy_with(db.options("a"));
        let fence = db.builder(pool).default_ttl(HOUR).build().await.unwrap();
        let begun = Arc::new(Barrier::new(5));
        let holders = ["a", "b", "c", "d"].map(|lease| {
            let begun = begun.clone();
            fence.run(job(lease, |ctx: &Ctx<D>| {
                Box::pin(ctx.transaction(async move |_| {
                    begun.wait().await;
                    let is_warning = |line: &log::Line| line.message.contains("has waited");
                    eventually("the timeout", async || log::here().iter().any(is_warning)).await;
                    anyhow::Ok(())
                }))
            }))
        });
        let fifth = inserts::<D>("e").after(async move { _ = begun.wait().await });
        tokio::try_join!(try_join_all(holders), fence.run(fifth)).unwrap();
        assert_eq!(db.int(COUNT).await, 1);
    }

    /// One connection for renewal, one for lease queries, and the four shared ones remain.
    async fn further_connections_close_soon<D: TestDb>(db: D) {
        fence_tests::witness::real_time(&db, Duration::from_secs(20)).await;
        let user = new_user(&db, 20).await;
        let pool = PoolOptions::new().connect_lazy_with(login(&db, &user, "first"));
        let fence = db.builder(pool).default_ttl(HOUR).build().await.unwrap();
        let reads = job("job", |ctx: &Ctx<D>| {
            Box::pin(async move {
                let reads = try_join_all((0..9).map(|_| ctx.read())).await?;
                try_join_all(reads.into_iter().map(|read| read.close())).await
            })
        });
        fence.run(reads).await.unwrap();
        let closed = eventually("they close", async || connections_of(&db, &user).await == 6);
        tokio::time::timeout(Duration::from_secs(20), closed).await.unwrap();
        fence.shutdown(Duration::ZERO).await;
        drop_user(&db, &user).await;
    }
}

mod with_a_limit {
    use fence_runtime::TxOptions;

    use super::*;

    conformance! { on postgres, mysql, mariadb:
        a_deadlock_fails_one_job_before_the_idle_timeout,
        a_busy_transaction_is_no_deadlock,
        a_deadlock_that_includes_a_row_lock_fails_one_job,
    }

    async fn a_deadlock_fails_one_job_before_the_idle_timeout<D: TestDb>(db: D) {
        fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
        let fence = patient_fence(&db, Some(4)).await;
        let ttl = fence_runtime::DEFAULT_TTL;
        let runs = reads_inside_completions::<D>().map(|job| fence.run(job.ttl(ttl)));
        let results = within("all jobs", join_all(runs)).await;
        let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
        let cause = "Raise `fenced_connections` above 4";
        assert!(matches!(&*errors, [it] if it.to_string().contains(cause)), "{errors:?}");
        assert_eq!(db.int(COUNT).await, 3);
    }

    /// One holder waits for another's row, and not for a connection.
    async fn a_deadlock_that_includes_a_row_lock_fails_one_job<D: TestDb>(db: D) {
        fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
        db.sql(format!("{ENTRIES}; {INSERT}")).await;
        let pool = PoolOptions::new().connect_lazy_with(db.options("a"));
        let fence = db.builder(pool).fenced_connections(4).build().await.unwrap();
        let begun = Arc::new(Barrier::new(4));
        let update = "UPDATE entries SET n = n + 1";
        let runs = [("a", update), ("b", update), ("c", "SELECT 1"), ("d", "SELECT 1")];
        let runs = runs.map(|(lease, sql)| {
            let begun = begun.clone();
            fence.run(job(lease, move |ctx: &Ctx<D>| {
                Box::pin(ctx.complete(async move |tx| {
                    begun.wait().await;
                    D::run(tx.connection(), sql).await.unwrap();
                    anyhow::Ok(ctx.read().await?.close().await?)
                }))
            }))
        });
        let errors = Vec::from_iter(join_all(runs).await.into_iter().filter_map(Result::err));
        assert!(matches!(&*errors, [it] if it.to_string().contains("stayed in use")), "{errors:?}");
    }

    /// In each job, one branch waits while the other's statement outlasts the idle timeout.
    async fn a_busy_transaction_is_no_deadlock<D: TestDb>(db: D) {
        fence_tests::witness::real_time(&db, Duration::from_secs(2)).await;
        let slow = if D::NAME == "postgres" { "SELECT pg_sleep(6)" } else { "DO SLEEP(6)" };
        let fence = patient_fence(&db, Some(2)).await;
        let begun = Arc::new(Barrier::new(2));
        let runs = ["a", "b"].map(|lease| {
            let begun = begun.clone();
            fence.run(job(lease, move |ctx: &Ctx<D>| {
                Box::pin(async move {
                    let options = TxOptions::new().idle_limit(Duration::from_secs(5));
                    let mut tx = ctx.begin_with(options).await?;
                    begun.wait().await;
                    let busy = async move {
                        D::run(tx.connection(), slow).await.unwrap();
                        Ok(tx.commit().await?)
                    };
                    tokio::try_join!(busy, insert::<D>(ctx))
                })
            }))
        });
        try_join_all(runs).await.unwrap();
        assert_eq!(db.int(COUNT).await, 2);
    }
}
