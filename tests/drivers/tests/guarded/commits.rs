//! How a guarded transaction ends, also when its driver cannot tell.

use fence_tests::{
    ReadLeases,
    app::eventually,
    jobs::token_of,
    proxy::{Mode, Proxy, Route},
};

use super::*;

with_each_driver! {
    the_write_and_the_completion_commit_together,
    a_rollback_keeps_the_lease_and_the_guard,
    a_lost_commit_is_not_committed,
    a_commit_that_arrives_late_is_found,
    a_receipt_outlives_takeovers,
    a_dropped_closure_is_no_success,
    an_ignored_error_is_no_success,
}

/// A client whose connection goes through a proxy.
async fn behind_proxy(rig: &Rig) -> (Proxy, Client) {
    let server = rig.db.options("driver").server();
    let proxy = Proxy::to(&server).await.unwrap();
    let url = rig.db.url().replace(&server, &format!("127.0.0.1:{}", proxy.port()));
    let client = rig.driver.connect(&url).await.unwrap();
    (proxy, client)
}

async fn the_write_and_the_completion_commit_together(rig: Rig) {
    rig.protect().await;
    let (rig, client) = (&rig, &mut rig.client().await);
    let twice = payout(|ctx, _| {
        Box::pin(async move {
            pay(ctx, client).await?;
            let released = rig.fence.lease_status(ctx.lease_name()).await?.unwrap();
            assert_eq!((released.remaining, released.outcome.unwrap()), (None, "succeeded".into()));
            assert_eq!(kind(&pay(ctx, client).await), Some(ErrorKind::Completed));
            // The session has neither the marker of the lease nor a timeout.
            assert_has(client.transaction(vec![Pay(9)]).await, "needs a fenced transaction");
            let timeout = "current_setting('idle_in_transaction_session_timeout')";
            client.send(&format!("SELECT 1 / ({timeout} = '0')::int")).await.unwrap();
            Ok(())
        })
    });
    rig.fence.run(twice).await.unwrap();
    assert!(rig.fence.run(rig.correct().await).await.unwrap_err().is_done());
    assert_eq!(rig.paid().await, "1");
}

async fn a_rollback_keeps_the_lease_and_the_guard(rig: Rig) {
    let (rig, client) = (&rig, &mut rig.client().await);
    let retries = payout(|ctx, _| {
        Box::pin(async move {
            let failed = ctx.complete_guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), Pay(8), Fail]).await
            });
            assert_eq!(failed.await.unwrap_err().to_string(), "the job's own error");
            assert!(!rig.is_done().await);
            ctx.complete_guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), Pay(9), Fail]).await.unwrap_err();
                client.transaction(vec![Sql(guard.sql()), Pay(1)]).await
            })
            .await
        })
    });
    rig.fence.run(retries).await.unwrap();
    assert_eq!((rig.paid().await, rig.is_done().await), ("1".into(), true));
}

async fn a_lost_commit_is_not_committed(rig: Rig) {
    let (rig, (proxy, mut client)) = (&rig, behind_proxy(&rig).await);
    proxy.set_at("COMMIT\0", Mode::Cut);
    let cut = payout(|ctx, _| {
        Box::pin(async move {
            assert_eq!(kind(&pay(ctx, &mut client).await), None);
            assert_eq!((rig.paid().await, rig.is_done().await), ("".into(), false));
            pay(ctx, &mut rig.client().await).await
        })
    });
    rig.fence.run(cut).await.unwrap();
    assert!(!proxy.is_armed());
    assert_eq!(rig.paid().await, "1");
}

/// The driver sees its connection fail, and the server gets the COMMIT only during the lookup.
async fn a_commit_that_arrives_late_is_found(rig: Rig) {
    let (proxy, mut client) = behind_proxy(&rig).await;
    proxy.sever_at("COMMIT\0", Mode::Pass);
    let severed = payout(|ctx, _| Box::pin(async move { Ok(kind(&pay(ctx, &mut client).await)) }));
    let waiting = "SELECT count(*) FROM pg_stat_activity
                   WHERE datname = current_database() AND wait_event = 'transactionid'";
    let (found, ()) = tokio::join!(rig.fence.run(severed), async {
        eventually("the lookup waits", async || rig.db.int(waiting).await > 0).await;
        proxy.deliver();
    });
    assert_eq!(found.unwrap(), Some(ErrorKind::Committed));
    assert!(rig.fence.run(rig.correct().await).await.unwrap_err().is_done());
    assert_eq!(rig.paid().await, "1");
}

/// The holder freezes after its commit, while runs that prune receipts take over.
async fn a_receipt_outlives_takeovers(rig: Rig) {
    let (rig, client) = (&rig, &mut rig.client().await);
    let other = &rig.db.builder(rig.db.pool().clone()).receipts().build().await.unwrap();
    for (floor, expected) in [(10, ErrorKind::Committed), (2000, ErrorKind::Unknown)] {
        let client = &mut *client;
        let frozen = payout(|ctx, _| {
            Box::pin(async move {
                let paid = ctx.guarded(async |guard| {
                    client.transaction(vec![Sql(guard.sql()), Pay(floor)]).await?;
                    other.admin().create_with_floor(ctx.lease_name(), floor, HOUR, "why").await?;
                    other.run(token_of(LEASE)).await?;
                    Err::<(), _>(anyhow::anyhow!("the response was lost"))
                });
                let paid = paid.await;
                assert_eq!(kind(&paid), Some(expected));
                paid
            })
        });
        let error = rig.fence.run(frozen).await.unwrap_err();
        assert_eq!(error.is_unknown(), expected == ErrorKind::Unknown, "{error}");
    }
    assert_eq!(rig.paid().await, "10 2000");
}

/// The run waits for the lookup, so its result says whether the transaction has committed.
async fn a_dropped_closure_is_no_success(rig: Rig) {
    for commits in [false, true] {
        // As in a pool, the connection outlives the closure. Only tokio-postgres then rolls back.
        let client = &mut rig.client().await;
        let dropped = payout(move |ctx, _| {
            Box::pin(async move {
                let (reached, is_reached) = tokio::sync::oneshot::channel();
                let hang = Box::pin(async move {
                    reached.send(()).unwrap();
                    std::future::pending().await
                });
                let paid = ctx.complete_guarded(async move |guard| match commits {
                    true => {
                        client.transaction(vec![Sql(guard.sql()), Pay(1)]).await?;
                        hang.await;
                        Ok(())
                    }
                    false => client.transaction(vec![Sql(guard.sql()), Pay(9), Await(hang)]).await,
                });
                tokio::select! {
                    paid = paid => paid,
                    _ = is_reached => Ok(()),
                }
            })
        });
        match rig.fence.run(dropped).await {
            Ok(()) => assert!(commits),
            Err(error) => assert!(!commits && error.is_uncommitted(), "{error}"),
        }
        assert_eq!(rig.is_done().await, commits);
    }
    assert_eq!(rig.paid().await, "1");
}

async fn an_ignored_error_is_no_success(rig: Rig) {
    let (proxy, mut client) = behind_proxy(&rig).await;
    proxy.set_at("COMMIT\0", Mode::Cut);
    let ignores = payout(|ctx, _| Box::pin(async move { Ok(kind(&pay(ctx, &mut client).await)) }));
    assert!(rig.fence.run(ignores).await.unwrap_err().is_uncommitted());
    assert!(!rig.is_done().await);
}
