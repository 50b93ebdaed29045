//! Guards at SERIALIZABLE.

use fence_runtime::{Isolation, TxOptions};
use futures_util::future::join_all;
use tokio::sync::Barrier;

use super::*;

with_each_driver! {
    the_option_sets_the_level,
    a_guard_has_at_least_the_fences_level,
    tenants_with_steps_do_not_conflict,
}

const IS_SERIALIZABLE: &str =
    "SELECT 1 / (current_setting('transaction_isolation') = 'serializable')::int";

async fn the_option_sets_the_level(rig: Rig) {
    let mut client = rig.client().await;
    let options = TxOptions::new().isolation(Isolation::Serializable);
    let job = payout(|ctx, _| {
        Box::pin(ctx.complete_guarded_with(options, async move |guard| {
            client.transaction(vec![Sql(guard.sql()), Sql(IS_SERIALIZABLE), Pay(1)]).await
        }))
    });
    rig.fence.run(job).await.unwrap();
    assert_eq!(rig.paid().await, "1");
}

async fn a_guard_has_at_least_the_fences_level(rig: Rig) {
    for (of_fence, of_driver, commits) in [
        (Isolation::Serializable, "READ COMMITTED", true),
        (Isolation::RepeatableRead, "SERIALIZABLE", true),
        (Isolation::RepeatableRead, "READ COMMITTED", false),
    ] {
        let fence = rig.db.builder(rig.db.pool().clone()).isolation(of_fence).build().await;
        let mut client = rig.client().await;
        let set = format!("SET TRANSACTION ISOLATION LEVEL {of_driver}");
        let job = payout(|ctx, _| {
            Box::pin(ctx.complete_guarded(async move |guard| {
                client.transaction(vec![Sql(&set), Sql(guard.sql()), Sql(IS_SERIALIZABLE)]).await
            }))
        });
        let result = fence.unwrap().run(job.with_lease(format!("{of_fence:?}:{commits}"))).await;
        assert_eq!(result.is_ok(), commits, "{result:?}");
        assert!(commits || format!("{result:?}").contains("at that level"), "{result:?}");
    }
}

/// All four transactions are open before any guard runs, and until all have run.
async fn tenants_with_steps_do_not_conflict(rig: Rig) {
    let rig = &rig;
    let barrier = &Barrier::new(4);
    let meet = move || Await(Box::pin(async move { _ = barrier.wait().await }));
    let tenants = (1..=4).map(|tenant| {
        let job = payout(move |ctx, _| {
            Box::pin(async move {
                for effect in 0..5 {
                    ctx.effect(format!("call {effect}"), async |_| anyhow::Ok(())).await?;
                }
                rig.db.sql("ANALYZE fenced_job_steps").await;
                let mut client = rig.client().await;
                barrier.wait().await;
                ctx.complete_guarded(async |guard| {
                    let mut steps = vec![Sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")];
                    steps.extend([Sql("SELECT 1"), meet(), Sql(guard.sql()), meet()]);
                    steps.extend([Sql(IS_SERIALIZABLE), Pay(tenant)]);
                    client.transaction(steps).await
                })
                .await
            })
        });
        rig.fence.run(job.with_lease(format!("tenant:{tenant}")))
    });
    let results = join_all(tenants).await;
    assert_eq!(rig.paid().await, "1 2 3 4", "{results:?}");
}
