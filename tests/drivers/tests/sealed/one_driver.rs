//! Tests that need only one of the drivers.

use std::{panic::AssertUnwindSafe, time::Duration};

use fence_runtime::{Fenced, testing::assert_fenced};
use fence_tests::servers::{PostgresDb, TestDb};
use fence_tests_drivers::{
    PAYOUTS,
    pools::{deadpool_postgres, sqlx08},
};
use futures_util::FutureExt;
use sqlx::{Connection, Executor};

use crate::{assert_has, payout::payout};

fence_tests::conformance! { on postgres:
    assert_fenced_finds_the_pool_in_place_of_the_transaction,
    a_long_run_deletes_its_receipts,
    a_wrong_or_exhausted_pool_is_an_error,
    no_write_follows_a_failed_nested_begin_of_sqlx,
}

async fn no_write_follows_a_failed_nested_begin_of_sqlx(db: PostgresDb) {
    db.sql(PAYOUTS).await;
    let sealed = &Fenced::new(sqlx08::pool(db.url(), 1));
    let ignores_errors = payout(|ctx, _| {
        Box::pin(ctx.on(sealed).complete(async |tx| {
            sqlx08::send(tx.connection(), "SELECT 1 / 0").await.unwrap_err();
            tx.connection().begin().await.map(drop).unwrap_err();
            assert_has(sqlx08::pay(tx.connection(), 1).await, "read-only transaction");
            Ok(())
        }))
    });
    assert!(db.fence().await.run(ignores_errors).await.unwrap_err().is_unknown());
}

async fn assert_fenced_finds_the_pool_in_place_of_the_transaction(db: PostgresDb) {
    db.default_to_the_fences_level().await;
    db.sql(PAYOUTS).await;
    let fence = db.fence().await;
    let pool = &sqlx08::pool(db.url(), 2);
    for is_guarded in [true, false] {
        let job = || {
            let job = payout(move |ctx, _| {
                Box::pin(async move {
                    let mistake = sqlx08::unfenced(pool, "INSERT INTO payouts VALUES (1)");
                    if !is_guarded {
                        let db = Fenced::new(pool.clone());
                        return ctx.on(&db).complete(async |_| mistake.await).await;
                    }
                    let guarded = ctx.complete_guarded(async |guard| {
                        let mut tx = pool.begin().await?;
                        tx.execute(guard.sql()).await?;
                        mistake.await?;
                        Ok(tx.commit().await?)
                    });
                    guarded.await
                })
            });
            job.with_lease(is_guarded.to_string())
        };
        let assertion = assert_fenced(&fence, async || Ok(()), job).into_future();
        let panic = AssertUnwindSafe(assertion).catch_unwind().await.unwrap_err();
        let message = panic.downcast::<String>().unwrap();
        let expected = r#"transaction 1: an unfenced write changed table "public.payouts""#;
        assert!(message.contains(expected), "{message}");
    }
}

async fn a_long_run_deletes_its_receipts(db: PostgresDb) {
    let db = &db;
    let sealed = Fenced::new(deadpool_postgres::pool(db.url(), 1));
    let relay = payout(|ctx, _| {
        Box::pin(async move {
            for _ in 0..503 {
                ctx.on(&sealed).transaction(async |_| anyhow::Ok(())).await?;
            }
            Ok(db.int("SELECT count(*) FROM fenced_job_receipts").await)
        })
    });
    assert_eq!(db.fence().await.run(relay).await.unwrap(), 3);
}

async fn a_wrong_or_exhausted_pool_is_an_error(db: PostgresDb) {
    let other = db.another().await;
    other.fence().await;
    let builder = db.builder(db.pool().clone()).response_timeout(Duration::from_secs(10));
    let fence = builder.build().await.unwrap();
    let wrong = Fenced::new(deadpool_postgres::pool(other.url(), 1));
    let empty = Fenced::new(deadpool_postgres::pool(db.url(), 0));
    let job = payout(|ctx, _| {
        Box::pin(async move {
            assert_has(ctx.on(&wrong).read(async |_| Ok(())).await, "its data is stale");
            assert_has(ctx.on(&wrong).complete(async |_| Ok(())).await, "not in the database");
            assert_has(ctx.on(&empty).complete(async |_| Ok(())).await, "pool timed out");
            Ok(())
        })
    });
    assert!(fence.run(job).await.unwrap_err().is_uncommitted());
}
