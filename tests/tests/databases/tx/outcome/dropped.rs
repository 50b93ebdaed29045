//! Futures and transactions that are dropped at every point where they can be.

use std::time::Duration;

use fence_runtime::{Error, Fence};
use fence_tests::{
    alone::{assert_idle, pool_of_one},
    app::{RUNS, complete, count, eventually, insert, on, status},
    conformance,
    cut::cut,
    jobs::{free_soon, job, token_of},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, TestDb},
    stepper::{Task, within},
};

use crate::tx::outcome::LEASE;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_begin_that_is_dropped_leaves_nothing_open,
    a_commit_that_is_dropped_goes_on_and_run_knows,
    a_rollback_that_is_dropped_goes_on,
    a_terminal_write_that_is_dropped_is_not_committed,
}

mod on_a_server {
    fence_tests::conformance! { on postgres:
        a_transaction_that_is_dropped_in_the_middle_of_a_statement,
        an_end_that_is_dropped_tells_of_a_part_that_was_committed,
    }
    use super::{
        a_transaction_that_is_dropped_in_the_middle_of_a_statement,
        an_end_that_is_dropped_tells_of_a_part_that_was_committed,
    };
}

mod with_sockets {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_commit_that_ends_late_does_not_hide_what_came_after_it,
    }
    use super::a_commit_that_ends_late_does_not_hide_what_came_after_it;
}

mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb:
        a_statement_goes_on_without_the_transaction_that_was_dropped,
    }
    use super::a_statement_goes_on_without_the_transaction_that_was_dropped;
}

async fn a_begin_that_is_dropped_leaves_nothing_open<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let (mut at, mut whole) = (0, false);
    while !whole {
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                let whole = cut(at, ctx.begin()).await.map(drop).is_some();
                // A dropped `begin` that goes on in the background does not block the next
                // transaction.
                ctx.transaction(async |tx| Ok::<_, Error>(insert::<D>(tx, 100 + at as i64).await))
                    .await?
                    .unwrap();
                Ok::<_, Error>(whole)
            })
        }));
        whole = within("the run", run)
            .await
            .unwrap_or_else(|error| panic!("dropped at poll {at}: {error}"));
        assert_eq!(count(&db, 100 + at as i64).await, 1);
        assert_idle(&db, &pool, &format!("dropped at poll {at}")).await;
        // The same where the dropped `begin` is the last thing that the job does.
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                _ = cut(at, ctx.begin()).await;
                Ok::<_, Error>(())
            })
        }));
        within("the run", run)
            .await
            .unwrap_or_else(|error| panic!("dropped at poll {at}: {error}"));
        assert_idle(&db, &pool, &format!("dropped at poll {at}, at the end")).await;
        at += 1;
    }
    assert!(at > 1, "{at}");
}

async fn a_commit_that_is_dropped_goes_on_and_run_knows<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let (mut at, mut whole) = (0, false);
    while !whole {
        let run = 100 + at as i64;
        let result = within(
            "the run",
            fence.run(job(LEASE, move |ctx| {
                Box::pin(async move {
                    let mut tx = ctx.begin().await?;
                    insert::<D>(&mut tx, run).await.unwrap();
                    Ok::<_, Error>(
                        cut(at, tx.commit()).await.map(|committed| committed.unwrap()).is_some(),
                    )
                })
            })),
        )
        .await;
        let there = count(&db, run).await == 1;
        // A commit that was never polled is rolled back. One that was polled once goes on, and
        // `run` waits for its outcome.
        match result {
            Ok(done) => {
                assert!(there && at > 0, "dropped at poll {at}: run says Ok");
                whole = done;
            }
            Err(error) => assert!(
                !there && at == 0 && error.is_uncommitted(),
                "dropped at poll {at}: {error}"
            ),
        }
        assert_idle(&db, &pool, &format!("dropped at poll {at}")).await;
        at += 1;
    }
    assert!(at > 1, "{at}");
}

/// The job drops a commit that goes on in the background, and then the write that would have been
/// its last. Not the transaction that ends last decides, but the one that the job has left last.
async fn a_commit_that_ends_late_does_not_hide_what_came_after_it<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(RUNS).await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    let proxy = std::sync::Arc::new(proxy);
    for (run, begins) in [(2, false), (3, true)] {
        let proxy = proxy.clone();
        let result = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                let write = |run| {
                    ctx.transaction(async move |tx| {
                        insert::<D>(tx, run).await.unwrap();
                        Ok::<_, Error>(())
                    })
                };
                let last = if begins { Some(ctx.begin().await?) } else { None };
                proxy.set_at(D::COMMIT, Mode::Hold);
                tokio::select! {
                    done = write(run) => panic!("nothing can be committed now: {done:?}"),
                    () = eventually("COMMIT is held", async || proxy.mode() == Mode::Hold) => {}
                }
                match last {
                    // From here on there might be something to commit.
                    Some(mut last) => _ = last.connection(),
                    None => drop(write(4)),
                }
                proxy.set(Mode::Pass);
                Ok::<_, Error>(())
            })
        }));
        let error = within("the run", result).await.unwrap_err();
        assert!(error.is_uncommitted(), "{error}");
        assert_eq!((count(&db, run).await, count(&db, 4).await), (1, 0));
    }
}

async fn a_rollback_that_is_dropped_goes_on<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let (mut at, mut whole) = (0, false);
    while !whole {
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<D>(&mut tx, 2).await.unwrap();
                Ok::<_, Error>(cut(at, tx.rollback()).await.is_some())
            })
        }));
        match within("the run", run).await {
            Ok(done) => whole = done,
            Err(error) => {
                assert!(at == 0 && error.is_uncommitted(), "dropped at poll {at}: {error}")
            }
        }
        assert_eq!(count(&db, 2).await, 0);
        assert_idle(&db, &pool, &format!("dropped at poll {at}")).await;
        at += 1;
    }
}

/// The job's own COMMIT has committed a part. The end that was dropped finds this out in the
/// background, and the run reports it.
async fn an_end_that_is_dropped_tells_of_a_part_that_was_committed(db: PostgresDb) {
    let (fence, pool) = pool_of_one(&db).await;
    for commits in [false, true] {
        let (mut at, mut whole) = (1, false);
        // On a busy machine the answer may be there at the first poll: then nothing was dropped
        // half-way.
        while !whole || at == 1 {
            let (done, ended) = tokio::sync::oneshot::channel();
            let run = fence.run(job(LEASE, move |ctx| {
                Box::pin(async move {
                    let mut tx = ctx.begin().await?;
                    insert::<PostgresDb>(&mut tx, 2).await.unwrap();
                    on::<PostgresDb>(tx.executor(), "COMMIT").await.unwrap();
                    _ = done.send(match commits {
                        true => {
                            // After this error the transaction can only be rolled back.
                            assert!(
                                tx.terminal(sqlx::query("DELETE FROM runs WHERE run_id = 77"))
                                    .await
                                    .is_err()
                            );
                            cut(at, tx.commit()).await.is_some()
                        }
                        false => cut(at, tx.rollback()).await.is_some(),
                    });
                    Ok::<_, Error>(())
                })
            }));
            let error = within("the run", run).await.unwrap_err();
            assert!(error.is_unknown(), "dropped at poll {at}, commits: {commits}: {error}");
            whole = ended.await.unwrap();
            db.sql("DELETE FROM runs WHERE run_id = 2").await;
            assert_idle(&db, &pool, &format!("dropped at poll {at}")).await;
            at += usize::from(!whole);
        }
    }
}

async fn a_terminal_write_that_is_dropped_is_not_committed<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let (mut at, mut whole) = (0, false);
    while !whole {
        let result = within(
            "the run",
            fence.run(job(LEASE, move |ctx| {
                Box::pin(async move {
                    let mut tx = ctx.begin().await?;
                    insert::<D>(&mut tx, 100 + at as i64).await.unwrap();
                    let token = tx.fence_token();
                    let terminal =
                        tx.terminal(sqlx::query(complete::<D>()).bind(token)).into_future();
                    let whole = cut(at, terminal).await.is_some();
                    let committed = tx.commit().await.map_err(|error| error.kind());
                    Ok::<_, Error>((whole, committed))
                })
            })),
        )
        .await;
        let there = count(&db, 100 + at as i64).await == 1;
        match result {
            // With zero polls the write was never begun, so nothing is half-way.
            Ok((done, Ok(()))) => {
                assert!(there && (done || at == 0), "dropped at poll {at}: committed");
                whole = done;
            }
            Ok((_, Err(kind))) => panic!("dropped at poll {at}: run says Ok, the commit {kind:?}"),
            Err(error) => {
                assert!(!there && error.is_uncommitted(), "dropped at poll {at}: {error}")
            }
        }
        assert_eq!(status(&db).await, if whole { "done" } else { "new" }, "dropped at poll {at}");
        assert_idle(&db, &pool, &format!("dropped at poll {at}")).await;
        at += 1;
    }
    assert!(at > 1, "{at}");
}

async fn a_transaction_that_is_dropped_in_the_middle_of_a_statement(db: PostgresDb) {
    db.sql(RUNS).await;
    let pool = db.pool_as("a", 1);
    let fence = Fence::builder(pool.clone())
        .keeper_options(db.options("keeper"))
        .migrate()
        .build()
        .await
        .unwrap();
    let run = fence.run(
        job(LEASE, |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<PostgresDb>(&mut tx, 2).await.unwrap();
                on::<PostgresDb>(tx.executor(), "SELECT pg_sleep(3600)").await.unwrap();
                tx.commit().await
            })
        })
        .ttl(Duration::from_secs(3600)),
    );
    let run = Task::start("a", db.view(), run);
    let sleeps = "SELECT count(*) FROM pg_stat_activity
                   WHERE application_name = 'a' AND wait_event = 'PgSleep'
                     AND datname = current_database()";
    eventually("the statement runs", async || db.int(sleeps).await == 1).await;
    run.abort().await;
    // Before PostgreSQL 14, the server notices a closed connection only when the statement ends.
    if db.int("SHOW server_version_num").await < 140_000 {
        db.sql(sleeps.replace("count(*)", "pg_cancel_backend(pid)")).await;
    }
    // The lease is free long before the statement would end: PostgreSQL checks, even in the middle
    // of a statement, whether its client is still there.
    assert_eq!(free_soon(&db.fence_as("b").await, LEASE).await, 2);
    assert_eq!(count(&db, 2).await, 0);
    assert_idle(&db, &pool, "dropped in a statement").await;
}

/// These servers do not check whether the client is still there: the lease stays locked until the
/// statement ends, and then everything is rolled back.
async fn a_statement_goes_on_without_the_transaction_that_was_dropped(db: InnoDb) {
    db.sql(RUNS).await;
    let pool = db.pool_as("a", 1);
    let fence = fence_tests::builder(pool.clone())
        .keeper_options(db.options("keeper"))
        .migrate()
        .build()
        .await
        .unwrap();
    let mut c = db.session("c").await;
    c.ok("BEGIN; UPDATE runs SET status = 'c' WHERE run_id = 1").await;
    let run = fence.run(
        job(LEASE, |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<InnoDb>(&mut tx, 2).await.unwrap();
                on::<InnoDb>(tx.executor(), "UPDATE runs SET status = 'a' WHERE run_id = 1")
                    .await
                    .unwrap();
                tx.commit().await
            })
        })
        .ttl(Duration::from_secs(3600)),
    );
    let run = Task::start("a", db.view(), run);
    run.blocked().await;
    run.abort().await;
    let b = db.fence_as("b").await;
    assert!(b.run(token_of(LEASE)).await.unwrap_err().is_contended());
    c.ok("ROLLBACK").await;
    assert_eq!(free_soon(&b, LEASE).await, 2);
    assert_eq!((count(&db, 2).await, status(&db).await.as_str()), (0, "new"));
    assert_idle(&db, &pool, "dropped in a statement").await;
}
