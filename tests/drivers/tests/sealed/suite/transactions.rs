//! What a job can do inside a transaction or a read.

use fence_runtime::{Isolation, Protect};
use tokio::sync::{Barrier, oneshot};

use super::*;

conformance! { on postgres, pgbouncer:
    the_write_the_completion_and_the_release_commit_together,
    nested_transactions_are_savepoints,
    a_cancelled_nested_transaction_is_not_committed,
    a_write_of_no_row_prevents_the_commit,
    a_read_has_one_snapshot_and_cannot_write,
    tenants_with_steps_complete_at_serializable,
    tenants_that_write_inside_a_read_all_finish,
    a_deadlock_over_the_pool_ends_before_the_idle_timeout,
    a_completion_at_the_fences_level_outlasts_renewals,
}

mod direct {
    fence_tests::conformance! { on postgres: the_pools_stricter_level_is_lowered_only_by_choice }
    use super::*;
}

async fn the_pools_stricter_level_is_lowered_only_by_choice(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let unchosen = Fence::builder(rig.db.pool().clone()).build().await.unwrap();
    let chosen = fence_tests::builder(rig.db.pool().clone()).build().await.unwrap();
    let run = async |fence: &Fence<Postgres>, pool: &Fenced<Pool>, options, level: &str| {
        let check =
            format!("SELECT 1 / (current_setting('transaction_isolation') = '{level}')::int");
        let check = check.as_str();
        let job = payout(move |ctx, _| {
            Box::pin(async move {
                let on = ctx.on(pool);
                on.read(async |_| anyhow::Ok(())).await?;
                on.transaction_with(options, async |tx| send(tx.connection(), check).await).await
            })
        });
        fence.run(job.with_work(Work::unnamed())).await.map_err(|error| error.to_string())
    };
    let default = TxOptions::new();
    run(&unchosen, &rig.sealed, default, "read committed").await.unwrap();
    for level in ["repeatable%5C%20read", "serializable"] {
        let separator = if rig.db.url().contains('?') { '&' } else { '?' };
        let option = format!("options=-c%20default_transaction_isolation%3D{level}");
        let url = format!("{}{separator}{option}", rig.db.url());
        let strict = &Fenced::new(driver::pool(&url, 1));
        let error = run(&unchosen, strict, default, "read committed").await.unwrap_err();
        assert!(error.contains("`.isolation(level)`"), "{error}");
        let serializable = default.isolation(Isolation::Serializable);
        run(&unchosen, strict, serializable, "serializable").await.unwrap();
        run(&chosen, strict, default, "read committed").await.unwrap();
    }
}

async fn a_completion_at_the_fences_level_outlasts_renewals(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let builder = rig.db.builder(rig.db.pool().clone()).isolation(Isolation::RepeatableRead);
    let check = "SELECT 1 / (current_setting('transaction_isolation') = 'repeatable read')::int";
    let job = payout(|ctx, _| {
        Box::pin(ctx.on(&rig.sealed).complete(async |tx| {
            send(tx.connection(), check).await?;
            rig.db.sql("UPDATE fenced_job_leases SET leased_until = leased_until + '1s'").await;
            pay(tx.connection(), 1).await.map(drop)
        }))
    });
    builder.build().await.unwrap().run(job).await.unwrap();
    assert_eq!(rig.paid().await, "1");
    assert_eq!(rig.count("fenced_job_done").await, 1);
    assert_eq!(rig.count("fenced_job_leases WHERE outcome = 'succeeded'").await, 1);
}

async fn a_deadlock_over_the_pool_ends_before_the_idle_timeout(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    fence_tests::witness::real_time(&rig.db, Duration::from_secs(1)).await;
    let pool = &Fenced::new(driver::pool(rig.db.url(), 2));
    let begun = &Barrier::new(2);
    let options = fence_runtime::TxOptions::new().idle_limit(Duration::from_secs(6));
    let tenants = ["a", "b"].map(|lease| {
        let job = payout(move |ctx, _| {
            Box::pin(ctx.on(pool).complete_with(options, async move |tx| {
                begun.wait().await;
                ctx.on(pool).read(async |_| anyhow::Ok(())).await?;
                pay(tx.connection(), 1).await.map(drop)
            }))
        });
        rig.fence.run(job.with_lease(lease.to_owned()))
    });
    let results = futures_util::future::join_all(tenants).await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(matches!(&*errors, [it] if it.to_string().contains("stayed in use")), "{errors:?}");
    assert_eq!(rig.paid().await, "1");
}

async fn tenants_that_write_inside_a_read_all_finish(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let started = &Barrier::new(8);
    let tenants = (0..8).map(|tenant| {
        let job = payout(|ctx, _| {
            Box::pin(async move {
                started.wait().await;
                ctx.on(&rig.sealed).read(async |_| rig.pay(ctx).await).await
            })
        });
        rig.fence.run(job.with_lease(format!("tenant:{tenant}")))
    });
    futures_util::future::try_join_all(tenants).await.unwrap();
    assert_eq!(rig.count("payouts").await, 8);

    let single = &Fenced::new(driver::pool(rig.db.url(), 1));
    let nested = payout(|ctx, _| {
        Box::pin(ctx.on(single).read(async |_| ctx.on(single).complete(async |_| Ok(())).await))
    });
    let timeout = Duration::from_secs(5);
    fence_tests::witness::real_time(&rig.db, timeout).await;
    let fence = rig.db.builder(rig.db.pool().clone()).response_timeout(timeout).build().await;
    let error = fence.unwrap().run(nested).await.unwrap_err().to_string();
    assert!(error.contains("in use. Raise the size of the `Fenced` pool above 1"), "{error}");
}

async fn the_write_the_completion_and_the_release_commit_together(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let builder = rig.db.builder(rig.db.pool().clone());
    builder.protect(Protect::table("payouts").lease(LEASE)).build().await.unwrap();
    let job = payout(|ctx, _| {
        Box::pin(async move {
            let insert = "INSERT INTO payouts VALUES (1)";
            assert_has(
                rig.script(ctx, &[insert], Err(anyhow::anyhow!("its own"))).await,
                "its own",
            );
            assert_eq!(driver::size(&rig.pool), 1, "a rollback keeps the connection");
            rig.script(ctx, &[insert, "SET LOCAL ROLE pg_monitor"], Ok(())).await?;
            assert_eq!(kind(&rig.pay(ctx).await), Some(ErrorKind::Completed));
            assert_has(driver::unfenced(&rig.pool, insert).await, "needs a fenced transaction");
            Ok(())
        })
    });
    rig.fence.run(job).await.unwrap();
    assert!(rig.fence.run(rig.correct()).await.unwrap_err().is_done());
    assert_eq!(rig.paid().await, "1");
    eventually("the pruning", async || rig.count("fenced_job_receipts").await == 0).await;
}

async fn nested_transactions_are_savepoints(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let job = payout(|ctx, _| {
        Box::pin(ctx.on(&rig.sealed).complete(async move |tx| {
            driver::nested(tx.connection(), 1, Box::pin(async { Ok(()) })).await?;
            driver::nested(tx.connection(), 2, Box::pin(async { bail!("undo") }))
                .await
                .unwrap_err();
            assert_eq!(rig.paid().await, "");
            Ok(())
        }))
    });
    rig.fence.run(job).await.unwrap();
    assert_eq!(rig.paid().await, "1");
}

/// Diesel leaves it open, so nothing commits. The others roll it back.
async fn a_cancelled_nested_transaction_is_not_committed(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let job = payout(|ctx, _| {
        Box::pin(ctx.on(&rig.sealed).complete(async move |tx| {
            pay(tx.connection(), 1).await?;
            let (reached, is_reached) = oneshot::channel();
            let hang = Box::pin(async move {
                reached.send(()).unwrap();
                std::future::pending().await
            });
            tokio::select! {
                ended = driver::nested(tx.connection(), 2, hang) => ended,
                _ = is_reached => Ok(()),
            }
        }))
    });
    let run = rig.fence.run(job).await;
    assert_eq!(rig.paid().await, if run.is_ok() { "1" } else { "" }, "{run:?}");
}

async fn a_write_of_no_row_prevents_the_commit(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let ignores = payout(|ctx, _| {
        Box::pin(ctx.on(&rig.sealed).complete(async move |tx| {
            let rows = pay(tx.connection(), 1).await?;
            assert_eq!(tx.written(rows)?.rows(), 1);
            assert_eq!(tx.written(0).unwrap_err().kind(), ErrorKind::Unwritten);
            Ok(())
        }))
    });
    assert!(rig.fence.run(ignores).await.unwrap_err().to_string().contains("changed no row"));
    assert_eq!(rig.paid().await, "");
}

async fn a_read_has_one_snapshot_and_cannot_write(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let job = payout(|ctx, _| {
        Box::pin(async move {
            let read = ctx.on(&rig.sealed).read(async |tx| {
                rig.db.sql("INSERT INTO payouts VALUES (7)").await;
                rig.db.sql("BEGIN; LOCK fenced_job_leases; COMMIT").await;
                send(tx.connection(), "SELECT 1 / (count(*) = 0)::int FROM payouts").await?;
                pay(tx.connection(), 1).await
            });
            assert_has(read.await, "read-only transaction");
            let ended = ctx.on(&rig.sealed).read(async |tx| send(tx.connection(), "COMMIT").await);
            assert_has(ended.await, "ended early");
            Ok(())
        })
    });
    rig.fence.run(job).await.unwrap();
    assert_eq!(rig.paid().await, "7");
}

async fn tenants_with_steps_complete_at_serializable(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let barrier = &Barrier::new(2);
    let tenant = |number: i64| {
        let job = payout(move |ctx, _| {
            Box::pin(async move {
                for effect in 0..5 {
                    ctx.effect(format!("call {effect}"), async |_| anyhow::Ok(())).await?;
                }
                let options = TxOptions::new().isolation(Isolation::Serializable);
                let paid = ctx.on(&rig.sealed).complete_with(options, async |tx| {
                    let level = "current_setting('transaction_isolation') = 'serializable'";
                    send(tx.connection(), &format!("SELECT 1 / ({level})::int")).await?;
                    pay(tx.connection(), number).await?;
                    barrier.wait().await;
                    Ok(())
                });
                paid.await
            })
        });
        rig.fence.run(job.with_lease(format!("tenant:{number}")))
    };
    let results = tokio::join!(tenant(1), tenant(2));
    assert_eq!(rig.paid().await, "1 2", "{results:?}");
}
