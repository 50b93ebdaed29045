//! A takeover before, during and after a guarded transaction.

use fence_runtime::TxOptions;
use fence_tests::{
    app::eventually,
    jobs::token_of,
    parked::{OFTEN, renewals},
};

use super::*;

with_each_driver! {
    a_stale_owner_is_rejected,
    an_expired_lease_is_rejected,
    an_open_transaction_delays_the_takeover,
    an_old_snapshot_does_not_hide_a_takeover,
    the_server_ends_a_frozen_holder,
    renewals_continue_in_the_last_transaction,
}

/// The successors run in another process, and delete old receipts.
async fn a_stale_owner_is_rejected(rig: Rig) {
    let (rig, other) = (&rig, &rig.db.fence().await);
    let stale = payout(|ctx, _| {
        Box::pin(async move {
            other.admin().revoke(ctx.lease_name(), HOUR, "why").await?;
            other.run(rig.correct().await).await.unwrap();
            // The successor's record alone would reject a completion, so this is a plain guard.
            let mut client = rig.client().await;
            let paid = ctx
                .guarded(async |guard| client.transaction(vec![Sql(guard.sql()), Pay(1)]).await)
                .await;
            assert_eq!(kind(&paid), Some(ErrorKind::Lost));
            paid
        })
    });
    assert!(rig.fence.run(stale).await.unwrap_err().is_lost());
    assert_eq!(rig.paid().await, "3");
}

async fn an_expired_lease_is_rejected(rig: Rig) {
    let rig = &rig;
    let expired = payout(|ctx, _| {
        Box::pin(async move {
            assert!(rig.db.expire(LEASE).await);
            // The job hides the guard's error.
            let mut client = rig.client().await;
            ctx.guarded(async |guard| {
                assert_has(client.transaction(vec![Sql(guard.sql()), Pay(1)]).await, "not held");
                Ok(())
            })
            .await
        })
    });
    assert!(rig.fence.run(expired).await.unwrap_err().is_lost());
    assert_eq!(rig.paid().await, "");
}

async fn an_open_transaction_delays_the_takeover(rig: Rig) {
    let (rig, other) = (&rig, &rig.db.fence().await);
    let slow = payout(|ctx, _| {
        Box::pin(async move {
            let takeover = Await(Box::pin(async move {
                assert!(rig.db.expire(LEASE).await);
                assert!(other.run(rig.correct().await).await.is_err());
                assert_eq!(rig.db.fence_token(LEASE).await, 1);
            }));
            let mut client = rig.client().await;
            ctx.complete_guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), takeover, Pay(1)]).await
            })
            .await
        })
    });
    rig.fence.run(slow).await.unwrap();
    assert!(other.run(rig.correct().await).await.unwrap_err().is_done());
    assert_eq!(rig.paid().await, "1");
}

async fn an_old_snapshot_does_not_hide_a_takeover(rig: Rig) {
    let (rig, other) = (&rig, &rig.db.fence().await);
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let snapshot = &format!("SET TRANSACTION ISOLATION LEVEL {level}; SELECT FROM payouts");
        let stale = payout(|ctx, _| {
            Box::pin(async move {
                let takeover = Await(Box::pin(async move {
                    assert!(rig.db.expire(LEASE).await);
                    other.run(token_of(LEASE)).await.unwrap();
                }));
                let mut client = rig.client().await;
                ctx.guarded(async |guard| {
                    client
                        .transaction(vec![Sql(snapshot), takeover, Sql(guard.sql()), Pay(1)])
                        .await
                })
                .await
            })
        });
        assert!(rig.fence.run(stale).await.unwrap_err().is_lost(), "{level}");
    }
    assert_eq!(rig.paid().await, "");
}

async fn the_server_ends_a_frozen_holder(rig: Rig) {
    let (rig, other) = (&rig, &rig.db.fence().await);
    let frozen = payout(|ctx, _| {
        Box::pin(async move {
            let takeover = Await(Box::pin(async move {
                assert!(rig.db.expire(LEASE).await);
                other.run(rig.correct().await.wait(HOUR)).await.unwrap();
            }));
            let options = TxOptions::new().idle_limit(Duration::from_secs(1));
            let mut client = rig.client().await;
            ctx.complete_guarded_with(options, async |guard| {
                // One message, so that a slow machine does not reach the timeout before the freeze.
                let paid = format!("{}; INSERT INTO payouts VALUES (1)", guard.sql());
                client.transaction(vec![Sql(&paid), takeover]).await
            })
            .await
        })
    });
    assert!(rig.fence.run(frozen).await.unwrap_err().is_lost());
    assert_eq!(rig.paid().await, "2");
}

async fn renewals_continue_in_the_last_transaction(rig: Rig) {
    let rig = &rig;
    let slow = payout(|ctx, _| {
        Box::pin(async move {
            let (mut client, renewed) = (rig.client().await, renewals(&rig.fence, LEASE, 2));
            ctx.complete_guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), Pay(1), Await(Box::pin(renewed))]).await
            })
            .await
        })
    });
    rig.fence.run(slow.renew(OFTEN)).await.unwrap();
    let receipts = "SELECT count(*) FROM fenced_job_receipts";
    eventually("the receipts are deleted", async || rig.db.int(receipts).await == 0).await;
    assert_eq!(rig.paid().await, "1");
}
