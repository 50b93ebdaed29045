//! A helper's own COMMIT commits a step's writes without their record.

use fence_runtime::{Error, testing::make_due};
use fence_tests::app::on;

use super::*;

fence_tests::conformance! { on postgres, pgbouncer, mysql, mariadb, sqlite:
    a_retry_repeats_nothing,
}

async fn a_retry_repeats_nothing<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let fence = db.fence().await;
    let debit = || {
        let debit = job("payout", |ctx: &Ctx<D>| {
            Box::pin(async move {
                for last in ["COMMIT", "SELECT 1"] {
                    let step = ctx.step("debit", async |tx| {
                        on::<D>(tx.executor(), INSERT).await.unwrap();
                        _ = D::run(tx.connection(), last).await;
                        Ok::<_, Error>(())
                    });
                    _ = step.await;
                }
                Ok::<_, Error>(())
            })
        });
        debit.work(Work::once("pay"))
    };
    // SQLite rejects that COMMIT, so there the job's own retry is the only write.
    for succeeded in [u64::from(D::NAME == "sqlite"), 0] {
        assert_eq!(fence.scheduler().job(debit).run_due().await.unwrap().succeeded, succeeded);
        make_due(&fence, &"payout".parse().unwrap()).await.unwrap();
    }
    assert_eq!(db.int(COUNT).await, 1);
}

#[cfg(feature = "servers")]
mod pooled {
    use fence_tests::servers::PostgresDb;
    use sqlx::{Connection, Executor};

    use super::*;

    fence_tests::conformance! { on pgbouncer: a_write_after_a_failed_nested_begin_is_not_retried }

    async fn a_write_after_a_failed_nested_begin_is_not_retried(db: PostgresDb) {
        db.sql(ENTRIES).await;
        let debit = || {
            let debit = job("payout", |ctx: &Ctx<PostgresDb>| {
                Box::pin(ctx.step("debit", async |tx| {
                    let conn = tx.connection();
                    conn.execute("SELECT 1 / 0").await.unwrap_err();
                    conn.begin().await.map(drop).unwrap_err();
                    conn.execute(INSERT).await.map(drop)
                }))
            });
            debit.work(Work::once("pay"))
        };
        assert_eq!(db.fence().await.scheduler().job(debit).run_due().await.unwrap().given_up, 1);
    }
}
