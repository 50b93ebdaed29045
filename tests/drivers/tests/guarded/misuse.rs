//! Guards that are forgotten, undone, reused or sent to the wrong place.

use super::*;

with_each_driver! {
    a_forgotten_guard_is_no_success,
    a_savepoint_rollback_undoes_the_guard,
    a_guard_needs_a_writable_transaction_in_its_database,
    a_guard_commits_once_and_only_in_its_closure,
}

/// Runs a misuse that pays, first without and then with a protected table. The job ignores the
/// error.
async fn assert_unguarded(
    rig: &Rig,
    before_guard: &'static str,
    after_guard: Option<&'static str>,
) {
    for is_protected in [false, true] {
        let client = &mut rig.client().await;
        let misuse = payout(move |ctx, _| {
            Box::pin(async move {
                let paid = ctx.complete_guarded(async |guard| {
                    let mut steps = vec![Sql(before_guard)];
                    steps
                        .extend(after_guard.into_iter().flat_map(|it| [Sql(guard.sql()), Sql(it)]));
                    steps.push(Pay(9));
                    client.transaction(steps).await
                });
                let paid = paid.await;
                if is_protected {
                    assert_has(paid, "needs a fenced transaction");
                    anyhow::bail!("rejected");
                }
                assert_eq!(kind(&paid), Some(ErrorKind::Unguarded));
                Ok(())
            })
        });
        let error = rig.fence.run(misuse).await.unwrap_err();
        assert_eq!(error.is_uncommitted(), !is_protected, "{error}");
        assert_eq!((rig.paid().await, rig.is_done().await), ("9".into(), false));
        rig.protect().await;
    }
}

async fn a_forgotten_guard_is_no_success(rig: Rig) {
    assert_unguarded(&rig, "SELECT 1", None).await;
}

async fn a_savepoint_rollback_undoes_the_guard(rig: Rig) {
    assert_unguarded(&rig, "SAVEPOINT early", Some("ROLLBACK TO early")).await;
}

async fn a_guard_needs_a_writable_transaction_in_its_database(rig: Rig) {
    // The other database has the same lease with the same token.
    let other = Rig::new(rig.db.another().await, rig.driver).await;
    let holder = fence_tests::parked::Parked::for_good(&other.fence, LEASE).await;
    let (client, elsewhere) = (&mut rig.client().await, &mut other.client().await);
    let misuse = payout(|ctx, _| {
        Box::pin(async move {
            ctx.complete_guarded(async |guard| {
                assert_has(client.send(guard.sql()).await, "only be used in transaction blocks");
                let read_only = vec![Sql("SET TRANSACTION READ ONLY"), Sql(guard.sql())];
                assert_has(client.transaction(read_only).await, "read-only transaction");
                elsewhere.transaction(vec![Sql(guard.sql()), Pay(9)]).await
            })
            .await
        })
    });
    assert_has(
        Err::<(), _>(rig.fence.run(misuse).await.unwrap_err().into_job().unwrap()),
        "not held",
    );
    assert_eq!((other.paid().await, rig.is_done().await), ("".into(), false));
    holder.end().await;
}

async fn a_guard_commits_once_and_only_in_its_closure(rig: Rig) {
    let client = &mut rig.client().await;
    let misuse = payout(|ctx, _| {
        Box::pin(async move {
            let twice = ctx.guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), Pay(1)]).await?;
                client.transaction(vec![Sql(guard.sql()), Pay(8)]).await
            });
            let twice = twice.await;
            assert_eq!(kind(&twice), Some(ErrorKind::Committed));
            assert_has(twice, "this guard has already committed");

            // As a message that the network has delayed until after the lookup.
            let mut copy = String::new();
            let failed = ctx.complete_guarded(async |guard| {
                guard.sql().clone_into(&mut copy);
                Err::<(), _>(anyhow::anyhow!("a timeout"))
            });
            assert_eq!(kind(&failed.await), None);
            assert_has(client.transaction(vec![Sql(&copy), Pay(9)]).await, "its closure has ended");
            Err::<(), _>(anyhow::anyhow!("not done"))
        })
    });
    rig.fence.run(misuse).await.unwrap_err().into_job().unwrap();
    assert_eq!((rig.paid().await, rig.is_done().await), ("1".into(), false));
}
