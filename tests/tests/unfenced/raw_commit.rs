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
            Box::pin(ctx.step("debit", async |tx| {
                on::<D>(tx.executor(), INSERT).await.unwrap();
                _ = on::<D>(tx.executor(), "COMMIT").await;
                Ok::<_, Error>(())
            }))
        });
        debit.work(Work::once("pay"))
    };
    for _ in 0..2 {
        assert_eq!(fence.scheduler().job(debit).run_due().await.unwrap().succeeded, 0);
        make_due(&fence, &"payout".parse().unwrap()).await.unwrap();
    }
    // SQLite rejects that COMMIT.
    assert_eq!(db.int(COUNT).await, i64::from(D::NAME != "sqlite"));
}
