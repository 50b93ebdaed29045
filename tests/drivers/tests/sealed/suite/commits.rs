//! Commits that fail, get lost, are cancelled or come too early.

use fence_tests::cut::cut;

use super::*;

conformance! { on postgres, pgbouncer:
    a_lost_commit_is_rolled_back,
    a_commit_that_arrives_late_is_found,
    ignored_errors_and_rejected_commits_are_no_success,
    after_a_raw_commit_the_work_is_not_done,
    a_raw_commit_in_a_dropped_closure_gives_the_work_up,
    a_cancellation_at_each_await_has_a_known_outcome,
    a_dropped_statement_does_not_reach_the_next_borrower,
}

const INSERT: &str = "INSERT INTO payouts VALUES (9)";

async fn a_raw_commit_in_a_dropped_closure_gives_the_work_up(db: PostgresDb) {
    // The lookup has a timeout of 3 s.
    fence_tests::witness::real_time(&db, Duration::from_secs(3)).await;
    let rig = &Rig::new(db).await;
    let committed = &tokio::sync::Notify::new();
    let stalls = payout::<()>(|ctx, _| {
        Box::pin(async move {
            let step = ctx.on(&rig.sealed).step("debit", async |tx| {
                send(tx.connection(), &format!("{INSERT}; COMMIT")).await?;
                committed.notify_one();
                std::future::pending().await
            });
            tokio::select! {
                result = step => return result,
                () = committed.notified() => {}
            }
            assert_has(ctx.begin().await.map(drop).map_err(Into::into), "commits nothing more");
            Ok(())
        })
    });
    assert!(rig.fence.run(stalls).await.unwrap_err().is_unknown());
    assert_eq!(rig.count("fenced_job_work WHERE state = 'unfinished'").await, 1);
}

async fn a_lost_commit_is_rolled_back(db: PostgresDb) {
    let (proxy, rig) = &Rig::behind_proxy(db).await;
    let retries = payout(|ctx, _| {
        Box::pin(async move {
            for message in ["RELEASE fence_begun", "COMMIT\0"] {
                proxy.set_at(message, Mode::Cut);
                assert_eq!(kind(&rig.pay(ctx).await), Some(ErrorKind::RolledBack));
                assert_eq!(rig.count("fenced_job_done").await, 0);
                proxy.set(Mode::Pass);
            }
            rig.pay(ctx).await
        })
    });
    rig.fence.run(retries).await.unwrap();
    assert_eq!(rig.paid().await, "1");
}

async fn a_commit_that_arrives_late_is_found(db: PostgresDb) {
    let (proxy, rig) = &Rig::behind_proxy(db).await;
    proxy.sever_at("COMMIT\0", Mode::Pass);
    let (run, ()) = tokio::join!(rig.fence.run(rig.correct()), async {
        rig.until_a_session_waits("transactionid").await;
        proxy.deliver();
    });
    run.unwrap();
    assert_eq!(rig.paid().await, "1");
}

async fn ignored_errors_and_rejected_commits_are_no_success(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    rig.db.sql("ALTER TABLE payouts ADD UNIQUE (token) DEFERRABLE INITIALLY DEFERRED").await;
    for (second, code) in [("SELECT 1 / 0", "25P02"), (INSERT, "23505")] {
        let ignores = payout(|ctx, _| {
            Box::pin(async move {
                let failed = rig.script(ctx, &[INSERT, second], Ok(())).await;
                let error: fence_runtime::Error = failed.unwrap_err().downcast()?;
                assert_eq!(error.kind(), ErrorKind::RolledBack);
                assert_eq!(
                    error.as_sqlx().unwrap().as_database_error().unwrap().code().unwrap(),
                    code
                );
                Ok(())
            })
        });
        assert!(rig.fence.run(ignores).await.unwrap_err().is_uncommitted());
    }
    assert_eq!(rig.paid().await, "");
}

/// A retry would repeat what the job has committed, so the work is given up.
async fn after_a_raw_commit_the_work_is_not_done(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    for sql in [
        "COMMIT",
        "ROLLBACK",
        "COMMIT AND CHAIN",
        "COMMIT; BEGIN; SELECT 1 / 0",
        "COMMIT; SELECT pg_terminate_backend(pg_backend_pid())",
    ] {
        for end in [Ok(()), Err(anyhow::anyhow!("a later write has failed"))] {
            let lease = fence_tests::log::lease("script");
            let script =
                payout(|ctx, _| Box::pin(async move { rig.script(ctx, &[sql], end).await }));
            let error = rig.fence.run(script.with_lease(lease)).await.unwrap_err();
            assert!(error.is_unknown(), "{sql}: {error}");
            assert_eq!(driver::size(&rig.pool), 0, "the connection is closed");
        }
    }
    rig.fence.released().await;
    assert_eq!(rig.count("fenced_job_done").await, 0);
    assert_eq!(rig.count("fenced_job_work WHERE cause = 'given_up'").await, 10);
}

/// The run's result matches the table, and the pool's next user gets no open transaction.
async fn a_cancellation_at_each_await_has_a_known_outcome(db: PostgresDb) {
    let (proxy, rig) = &Rig::behind_proxy(db).await;
    // With a delay, each round trip is an await that returns `Pending`.
    proxy.set(Mode::Delay(Duration::from_millis(2)));
    rig.fence.run(rig.correct()).await.unwrap();
    for polls in 0.. {
        rig.db.sql("DELETE FROM payouts; DELETE FROM fenced_job_done").await;
        let cancelled = payout(|ctx, _| {
            Box::pin(async move {
                let paid = ctx.on(&rig.sealed).complete(async |tx| pay(tx.connection(), 1).await);
                Ok(cut(polls, paid).await.transpose()?.is_some())
            })
        });
        let run = rig.fence.run(cancelled.with_lease(format!("cut:{polls}"))).await;
        driver::unfenced(&rig.pool, "SAVEPOINT probe").await.unwrap_err();
        assert_eq!(rig.count("payouts").await, i64::from(run.is_ok()), "{polls}: {run:?}");
        assert_eq!(rig.count("fenced_job_done").await, i64::from(run.is_ok()));
        match run {
            Ok(true) => return assert!(polls >= 4),
            Ok(false) => {}
            Err(error) => assert!(error.is_uncommitted(), "{polls}: {error}"),
        }
    }
}

async fn a_dropped_statement_does_not_reach_the_next_borrower(db: PostgresDb) {
    let rig = &Rig::new(db).await;
    let dropped = payout(|ctx, _| {
        Box::pin(async move {
            tokio::select! {
                _ = rig.script(ctx, &[INSERT, "SELECT pg_sleep(20)"], Ok(())) => unreachable!(),
                () = rig.until_a_session_waits("PgSleep") => {}
            }
            assert_eq!(driver::size(&rig.pool), 0);
            driver::unfenced(&rig.pool, "INSERT INTO payouts VALUES (7)").await
        })
    });
    assert!(rig.fence.run(dropped).await.unwrap_err().is_uncommitted());
    rig.fence.run(rig.correct().wait(HOUR)).await.unwrap();
    assert_eq!(rig.paid().await, "2 7");
}
