//! What a run with guards returns and logs.

use fence_tests::{conformance, log};
use tokio::sync::Notify;

use super::*;

conformance! { on postgres:
    one_of_two_concurrent_completions_is_a_success,
    the_reason_names_a_forgotten_guard,
}

/// The second guard fails between the commit of the first and the release of the lease.
async fn one_of_two_concurrent_completions_is_a_success(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let twice = payout(|ctx, _| {
        Box::pin(async move {
            let mut blocker = rig.client().await;
            blocker.send("BEGIN; SELECT FROM fenced_job_leases FOR SHARE").await?;
            let second_is_open = Notify::new();
            let first_has_committed = Notify::new();
            let first = ctx.complete_guarded(async |guard| {
                second_is_open.notified().await;
                let paid = rig.client().await.transaction(vec![Sql(guard.sql()), Pay(1)]).await;
                first_has_committed.notify_one();
                paid
            });
            let second = async {
                let paid = ctx.complete_guarded(async |guard| {
                    let mut client = rig.client().await;
                    second_is_open.notify_one();
                    first_has_committed.notified().await;
                    client.transaction(vec![Sql(guard.sql()), Pay(2)]).await
                });
                paid.await.unwrap_err();
                blocker.send("ROLLBACK").await.unwrap();
            };
            tokio::join!(first, second).0
        })
    });
    let ended = rig.fence.run(twice).await;
    assert_eq!(rig.paid().await, "1");
    assert!(rig.is_done().await);
    ended.unwrap();
}

async fn the_reason_names_a_forgotten_guard(db: PostgresDb) {
    log::capture();
    let lease = log::lease("payout");
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    let forgetful = payout(|ctx, _| Box::pin(ctx.complete_guarded(async |_| Ok(()))));
    fence.run(forgetful.with_lease(lease.clone())).await.unwrap_err();
    fence.released().await;

    let mut messages = log::about(&lease).into_iter().map(|line| line.message);
    let logged = messages.find(|message| message.starts_with("work given up"));
    let stored = db.text("SELECT detail FROM fenced_job_history WHERE outcome = 'given_up'").await;
    for reason in [logged.unwrap(), stored.unwrap()] {
        assert!(reason.contains("guard") && !reason.contains("asked for no retry"), "{reason}");
    }
}
