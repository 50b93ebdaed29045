//! A takeover before and during a transaction.

use fence_runtime::Isolation;
use fence_tests::parked::{OFTEN, renewals};

use super::*;

conformance! { on postgres, pgbouncer:
    a_stale_owner_is_rejected,
    an_open_transaction_delays_a_takeover_but_no_renewal,
    a_takeover_wins_the_race_at_each_level,
    the_server_ends_a_frozen_holder,
    a_silent_connection_ends_the_run,
}

async fn a_stale_owner_is_rejected(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let other = &rig.db.fence().await;
    let stale = payout(|ctx, _| {
        Box::pin(async move {
            other.admin().revoke(ctx.lease_name(), HOUR, "why").await?;
            other.run(rig.correct()).await.unwrap();
            assert_eq!(kind(&rig.pay(ctx).await), Some(ErrorKind::Lost));
            Ok(())
        })
    });
    assert!(rig.fence.run(stale).await.unwrap_err().is_lost());
    assert_eq!(rig.paid().await, "3");
}

async fn an_open_transaction_delays_a_takeover_but_no_renewal(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let other = &rig.db.fence().await;
    let slow = payout(|ctx, _| {
        Box::pin(ctx.on(&rig.sealed).complete(async move |tx| {
            renewals(&rig.fence, LEASE, 2).await;
            assert!(rig.db.expire(LEASE).await);
            assert!(other.run(rig.correct()).await.unwrap_err().is_contended());
            pay(tx.connection(), 1).await.map(drop)
        }))
    });
    rig.fence.run(slow.renew(OFTEN)).await.unwrap();
    assert!(other.run(rig.correct()).await.unwrap_err().is_done());
    assert_eq!(rig.paid().await, "1");
}

/// The takeover has locked the row when the fencing check arrives, and commits while that waits.
async fn a_takeover_wins_the_race_at_each_level(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable] {
        let mut operator = rig.db.connect("operator").await;
        let racing = payout(|ctx, _| {
            Box::pin(async move {
                let revoke = "BEGIN; SELECT FROM fenced_job_leases FOR UPDATE;
                UPDATE fenced_job_leases SET fence_token = fence_token + 1, leased_until = 'epoch'";
                PostgresDb::run(&mut operator, revoke).await.unwrap();
                let options = TxOptions::new().isolation(level);
                let paid = ctx
                    .on(&rig.sealed)
                    .transaction_with(options, async |tx| pay(tx.connection(), 1).await.map(drop));
                let commit = async {
                    rig.until_a_session_waits("transactionid").await;
                    PostgresDb::run(&mut operator, "COMMIT").await.unwrap();
                };
                tokio::join!(paid, commit).0
            })
        });
        assert!(rig.fence.run(racing).await.unwrap_err().is_lost(), "{level:?}");
    }
    assert_eq!(rig.paid().await, "");
}

async fn the_server_ends_a_frozen_holder(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let other = &rig.db.fence().await;
    let frozen = payout(|ctx, _| {
        Box::pin(async move {
            let options = TxOptions::new().idle_limit(Duration::from_secs(1));
            let paid = ctx.on(&rig.sealed).complete_with(options, async |tx| {
                // A slow machine may reach the timeout before this write.
                _ = pay(tx.connection(), 1).await;
                assert!(rig.db.expire(LEASE).await);
                other.run(rig.correct().wait(HOUR)).await.unwrap();
                Ok(())
            });
            assert_eq!(kind(&paid.await), Some(ErrorKind::RolledBack));
            Ok(())
        })
    });
    rig.fence.run(frozen).await.unwrap_err();
    assert_eq!(rig.paid().await, "2");
}

/// The statement gets no response, while fence's own connections keep renewing the lease.
async fn a_silent_connection_ends_the_run(db: PostgresDb) {
    let (proxy, rig) = &Rig::behind_proxy(db).await;
    let silent = payout(|ctx, _| {
        Box::pin(async move {
            proxy.set_at("payouts", Mode::Swallow);
            tokio::select! {
                paid = rig.pay(ctx) => panic!("{paid:?}"),
                () = ctx.lost() => Ok(()),
            }
        })
    });
    assert!(rig.fence.run(silent.ttl(Duration::from_secs(5))).await.unwrap_err().is_lost());
    assert_eq!(driver::size(&rig.pool), 0);
}
