//! What a guard's closure leaves behind: a thread, a running statement or an error.

use std::future::pending;

use fence_runtime::admin::Health;
use tokio::sync::oneshot;

use super::*;

fence_tests::conformance! { on postgres, pgbouncer:
    an_old_snapshot_cannot_commit_after_the_run,
    a_failed_closure_cannot_commit_a_second_time,
    the_next_borrower_survives_a_dropped_statement,
    an_error_after_the_completion_is_stored,
}

async fn an_old_snapshot_cannot_commit_after_the_run(db: PostgresDb) {
    let rig = Rig::new(db, Driver::Tokio).await;
    let mut thread = rig.client().await;
    let (sender, mut sql) = oneshot::channel();
    let reader = &mut thread;
    let dropped = payout(|ctx, _| {
        Box::pin(async move {
            let (reached, is_reached) = oneshot::channel();
            let paid = ctx.complete_guarded(async move |guard| {
                reader.send("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM payouts").await?;
                sender.send(guard.sql().to_owned()).unwrap();
                reached.send(()).unwrap();
                pending().await
            });
            tokio::select! {
                paid = paid => paid,
                _ = is_reached => Ok(()),
            }
        })
    });
    assert!(rig.fence.run(dropped).await.unwrap_err().is_uncommitted());
    let late = format!("{}; INSERT INTO payouts VALUES (1); COMMIT", sql.try_recv().unwrap());
    thread.send(&late).await.unwrap_err();
    assert_eq!(rig.paid().await, "");
}

/// A thread retries after a lost response, while the job has gone on to other guards.
async fn a_failed_closure_cannot_commit_a_second_time(db: PostgresDb) {
    let rig = Rig::new(db, Driver::Tokio).await;
    let mut client = rig.client().await;
    let job = payout(|ctx, _| {
        Box::pin(async move {
            let mut copy = String::new();
            let first = ctx.guarded(async |guard| {
                guard.sql().clone_into(&mut copy);
                client.transaction(vec![Sql(guard.sql()), Pay(1)]).await?;
                Err::<(), _>(anyhow::anyhow!("a timeout"))
            });
            assert_eq!(kind(&first.await), Some(ErrorKind::Committed));
            ctx.guarded(async |guard| client.transaction(vec![Sql(guard.sql())]).await).await?;
            assert_has(client.transaction(vec![Sql(&copy), Pay(1)]).await, "already committed");
            Ok(())
        })
    });
    rig.fence.run(job).await.unwrap();
    assert_eq!(rig.paid().await, "1");
}

/// A pool lends a connection of tokio-postgres again while its statement is still running.
async fn the_next_borrower_survives_a_dropped_statement(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let mut client = rig.client().await;
    let (pool, lent_again) = oneshot::channel();
    let dropped = payout(|ctx, _| {
        Box::pin(async move {
            let slow = ctx.guarded(async |guard| {
                client.transaction(vec![Sql(guard.sql()), Sql("SELECT pg_sleep(600)")]).await
            });
            tokio::select! {
                ended = slow => panic!("{ended:?}"),
                _ = rig.session_where("wait_event = 'PgSleep'") => {}
            }
            assert!(pool.send(client).is_ok());
            Ok(())
        })
    });
    let request = async { lent_again.await?.send("INSERT INTO payouts VALUES (7)").await };
    let (run, request) = tokio::join!(rig.fence.run(dropped), request);
    request.unwrap();
    assert!(run.unwrap_err().is_uncommitted());
    assert_eq!(rig.paid().await, "7");
}

async fn an_error_after_the_completion_is_stored(db: PostgresDb) {
    let rig = Rig::new(db, Driver::Tokio).await;
    let fence = rig.db.builder(rig.db.pool().clone()).history(HOUR).build().await.unwrap();
    for work in [Work::once("pay"), Work::every(HOUR * 24 * 365, Duration::ZERO).required(true)] {
        let mut client = rig.client().await;
        let script = payout(|ctx, _| {
            Box::pin(ctx.complete_guarded(async move |guard| {
                client.transaction(vec![Sql(guard.sql()), Sql("COMMIT"), Sql("SELECT 1 / 0")]).await
            }))
        });
        fence.run(script.with_work(work)).await.unwrap_err();
        let report = fence.admin().lease(&LEASE.parse().unwrap()).await.unwrap().unwrap();
        assert_eq!(report.health, Health::Failing);
        assert!(report.lease.unwrap().outcome.unwrap().contains("division by zero"));
    }
    let logged = "SELECT count(*) FROM fenced_job_history WHERE detail LIKE '%division by zero%'";
    assert_eq!(rig.db.int(logged).await, 2);
}
