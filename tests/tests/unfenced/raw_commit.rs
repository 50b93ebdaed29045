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
                        _ = on::<D>(tx.executor(), last).await;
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
