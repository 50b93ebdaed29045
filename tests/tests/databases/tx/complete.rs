//! A job's last transaction, whose commit also releases the lease: `ctx.complete`.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Error, ErrorKind, Fence, FenceCtx, Work};
use fence_tests::{
    app::{RUNS, count, eventually, insert},
    conformance,
    jobs::{free_soon, job, token_of},
    log,
    owner::{Act, Named, Owner},
    parked::{HOUR, OFTEN, Parked, renewals},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, PostgresDb, TestDb},
    witness::real_time,
};
use sqlx::AssertSqlSafe;

conformance! { on postgres, sqlite, sqlite_rollback, mysql, mariadb:
    the_next_run_may_begin_with_the_last_write,
    what_comes_after_it_is_refused,
    where_it_comes_to_nothing_the_lease_is_kept,
    a_job_that_goes_on_after_it_loses_nothing,
    a_job_that_goes_on_after_it_has_no_limit,
}

mod with_deferred_constraints {
    fence_tests::conformance! { on postgres, sqlite, sqlite_rollback:
        where_its_commit_is_refused_the_lease_is_kept,
    }
    use super::where_its_commit_is_refused_the_lease_is_kept;
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_renewal_that_arrives_after_it_is_no_loss,
        another_transaction_of_the_job_is_still_fenced,
        a_takeover_that_waits_for_it_is_in_nobodys_way,
        its_answer_is_lost_and_looked_up,
        its_answer_is_lost_for_good,
        while_its_answer_is_awaited_nothing_is_certain,
    }
    use super::{
        a_renewal_that_arrives_after_it_is_no_loss, a_takeover_that_waits_for_it_is_in_nobodys_way,
        another_transaction_of_the_job_is_still_fenced, its_answer_is_lost_and_looked_up,
        its_answer_is_lost_for_good, while_its_answer_is_awaited_nothing_is_certain,
    };
}

mod on_postgres {
    fence_tests::conformance! { on postgres: it_is_as_durable_as_any_commit }
    use super::it_is_as_durable_as_any_commit;
}

const LEASE: &str = "admin:payouts";

fn november() -> Work {
    Work::once("2026-11")
}

/// Writes this run in the job's last transaction.
async fn complete<D: TestDb>(ctx: &FenceCtx<D::Db, Named>, run: i64) -> Result<(), Error> {
    ctx.complete(async |tx| {
        insert::<D>(tx, run).await.unwrap();
        Ok(())
    })
    .await
}

async fn is_contended<D: TestDb>(fence: &Fence<D::Db>) -> bool {
    fence.run(token_of(LEASE)).await.is_err_and(|error| error.is_contended())
}

async fn the_next_run_may_begin_with_the_last_write<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, next, db) = (db.fence_as("a").await, db.fence_as("b").await, Arc::new(db));
    for token in [1, 3, 5] {
        let (next, db) = (next.clone(), db.clone());
        let run = fence.run(
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    assert_eq!(ctx.fence_token().get(), token);
                    assert!(is_contended::<D>(&next).await);
                    complete::<D>(ctx, 10 + token).await?;
                    // The job has not ended.
                    assert_eq!(next.run(token_of(LEASE)).await.unwrap(), token + 1);
                    assert_eq!(count(&*db, 10 + token).await, 1);
                    Ok::<_, Error>(())
                })
            })
            .ttl(HOUR),
        );
        run.await.unwrap();
    }
}

async fn what_comes_after_it_is_refused<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            complete::<D>(ctx, 2).await?;
            for refused in [ctx.check().await.unwrap_err(), ctx.progress("done").await.unwrap_err()]
            {
                assert_eq!(refused.kind(), ErrorKind::Completed, "{refused}");
                assert!(refused.to_string().contains("ctx.complete"), "{refused}");
            }
            assert!(ctx.remaining().is_zero() && !ctx.is_lost());
            // Reading is not fenced.
            ctx.read().await?.close().await
        })
    }));
    run.await.unwrap();
    for (run, begins) in [(3, false), (4, true)] {
        let run = fence.run(job(LEASE, move |ctx| {
            Box::pin(async move {
                complete::<D>(ctx, run).await?;
                let refused = match begins {
                    true => ctx.begin().await.map(drop).unwrap_err(),
                    false => complete::<D>(ctx, 5).await.unwrap_err(),
                };
                assert_eq!(refused.kind(), ErrorKind::Completed, "{refused}");
                Ok::<_, Error>(())
            })
        }));
        run.await.expect("the completion has committed");
    }
    assert_eq!((count(&db, 3).await, count(&db, 4).await, count(&db, 5).await), (1, 1, 0));
}

async fn where_it_comes_to_nothing_the_lease_is_kept<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                let failed = ctx.complete(async |tx| {
                    insert::<D>(tx, 2).await.unwrap();
                    Err::<(), _>(anyhow::Error::msg("of the test"))
                });
                assert_eq!(failed.await.unwrap_err().to_string(), "of the test");
                assert!(is_contended::<D>(&next).await);

                let unwritten = ctx.complete(async |tx| {
                    _ = tx.terminal(sqlx::query("DELETE FROM runs WHERE run_id = 7")).await;
                    Ok::<_, Error>(())
                });
                assert_eq!(unwritten.await.unwrap_err().kind(), ErrorKind::RolledBack);
                assert!(is_contended::<D>(&next).await);

                complete::<D>(ctx, 3).await?;
                Ok::<_, Error>(next.run(token_of(LEASE)).await.unwrap())
            })
        })
        .ttl(HOUR),
    );
    assert_eq!(run.await.unwrap(), 2);
    assert_eq!((count(&db, 2).await, count(&db, 3).await), (0, 1));
}

async fn where_its_commit_is_refused_the_lease_is_kept<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    db.sql("CREATE TABLE parts (run_id bigint REFERENCES runs DEFERRABLE INITIALLY DEFERRED)")
        .await;
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                let part = sqlx::query("INSERT INTO parts VALUES (7)");
                let refused = ctx.complete(async |tx| tx.terminal(part).await).await;
                assert_eq!(refused.unwrap_err().kind(), ErrorKind::RolledBack);
                assert!(is_contended::<D>(&next).await);
                ctx.check().await?;
                complete::<D>(ctx, 3).await?;
                Ok::<_, Error>(next.run(token_of(LEASE)).await.unwrap())
            })
        })
        .ttl(HOUR),
    );
    assert_eq!(run.await.unwrap(), 2);
}

/// Nor does it take anything from the next owner when it ends.
async fn a_job_that_goes_on_after_it_loses_nothing<D: TestDb>(db: D) {
    log::capture();
    db.sql(RUNS).await;
    let lease = &*log::lease("goes on");
    let (fence, db) = (db.fence_as("a").await, Arc::new(db));
    let (beside, inside, name) = (fence.clone(), db.clone(), lease.to_owned());
    let run = fence.run(
        job(lease, move |ctx| {
            Box::pin(async move {
                complete::<D>(ctx, 2).await?;
                let next = Owner::start(&*inside, "b", &name).await.unwrap();
                // By now the job's own lease would have been renewed too.
                let other = Parked::for_good(&beside, "another").await;
                renewals(&beside, "another", 5).await;
                other.end().await;
                Ok::<_, Error>(next)
            })
        })
        .ttl(HOUR)
        .renew(OFTEN),
    );
    let mut next = run.await.unwrap();
    fence.released().await;
    next.ok(Act::Check).await;
    next.end().await.unwrap();
    assert_eq!(log::count_losses(lease), 0);
}

/// `max_runtime` is about the lease.
async fn a_job_that_goes_on_after_it_has_no_limit<D: TestDb>(db: D) {
    const LIMIT: Duration = Duration::from_secs(1);
    db.sql(RUNS).await;
    real_time(&db, LIMIT).await;
    let run = job(LEASE, |ctx| {
        Box::pin(async move {
            complete::<D>(ctx, 2).await?;
            tokio::time::sleep(2 * LIMIT).await;
            Ok::<_, Error>(())
        })
    });
    db.fence().await.run(run.ttl(HOUR).max_runtime(LIMIT)).await.unwrap();
}

/// The renewal finds that the lease was released, or is locked by the job's last transaction.
async fn a_renewal_that_arrives_after_it_is_no_loss<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(RUNS).await;
    let (proxy, through) = Proxy::before(&db, "keeper").await;
    let builder = db.builder(db.pool().clone()).keeper_options(through);
    let fence = builder.build().await.unwrap();
    let beside = fence.clone();
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                proxy.set_at("SKIP LOCKED", Mode::Hold);
                eventually("a renewal is held", async || proxy.mode() == Mode::Hold).await;
                complete::<D>(ctx, 2).await?;
                proxy.set(Mode::Pass);
                // Its answer is there before that to any later question of the keeper.
                Parked::for_good(&beside, "another").await.end().await;
                Ok::<_, Error>(())
            })
        })
        .ttl(HOUR)
        .renew(OFTEN),
    );
    run.await.unwrap();
}

async fn another_transaction_of_the_job_is_still_fenced<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                let mut other = ctx.begin().await?;
                complete::<D>(ctx, 2).await?;
                assert!(is_contended::<D>(&next).await);
                insert::<D>(&mut other, 3).await.unwrap();
                other.commit().await?;
                Ok::<_, Error>(next.run(token_of(LEASE)).await.unwrap())
            })
        })
        .ttl(HOUR),
    );
    assert_eq!(run.await.unwrap(), 2);
    assert_eq!((count(&db, 2).await, count(&db, 3).await), (1, 1));
}

/// Somebody waits for the lease's row, as an operator's revocation does, while the job's last
/// transaction changes that row. There is no deadlock, whether the transaction is the only one that
/// has the row locked or not.
async fn a_takeover_that_waits_for_it_is_in_nobodys_way<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, db) = (db.fence_as("a").await, Arc::new(db));
    let key = if D::NAME == "postgres" { "" } else { "FORCE INDEX (uq_fence)" };
    let lock = format!("BEGIN; SELECT 1 FROM fenced_job_leases {key} FOR UPDATE");
    for (run, is_alone) in [(2, true), (3, false)] {
        let (lock, inside) = (lock.clone(), db.clone());
        let done = fence.run(
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    let other = if is_alone { None } else { Some(ctx.begin().await?) };
                    let mut session = inside.session("c").await;
                    let waiting = ctx.complete(async |tx| {
                        insert::<D>(tx, run).await.unwrap();
                        let mut waiting = session.start(lock);
                        waiting.blocked().await;
                        Ok::<_, Error>(waiting)
                    });
                    let waiting = waiting.await?;
                    if let Some(other) = other {
                        other.rollback().await;
                    }
                    waiting.ok().await;
                    session.ok("ROLLBACK").await;
                    Ok::<_, Error>(())
                })
            })
            .ttl(HOUR),
        );
        done.await.unwrap();
        assert_eq!(count(&*db, run).await, 1);
    }
}

async fn behind_a_proxy<D: TestDb>(db: &D, receipts: bool) -> (Arc<Proxy>, Fence<D::Db>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(RUNS).await;
    let (proxy, builder) = Proxy::before_pool(db, 2).await;
    let builder = if receipts { builder.receipts() } else { builder };
    (Arc::new(proxy), builder.build().await.unwrap())
}

async fn its_answer_is_lost_and_looked_up<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, fence), next) = (behind_a_proxy(&db, true).await, db.fence_as("b").await);
    let db = Arc::new(db);
    let inside = db.clone();
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                // The COMMIT does not arrive.
                proxy.set_at(D::COMMIT, Mode::Cut);
                let mending = async {
                    eventually("it is cut", async || proxy.mode() == Mode::Cut).await;
                    proxy.cut().await;
                };
                let (refused, ()) = tokio::join!(complete::<D>(ctx, 2), mending);
                assert_eq!(refused.unwrap_err().kind(), ErrorKind::RolledBack);
                assert!(is_contended::<D>(&next).await);

                // It arrives, and its answer is lost.
                proxy.set_at(D::COMMIT, Mode::SwallowAnswers);
                let mending = async {
                    eventually("it is committed", async || count(&*inside, 3).await == 1).await;
                    proxy.cut().await;
                };
                let (done, ()) = tokio::join!(complete::<D>(ctx, 3), mending);
                done?;
                let again = next.run(token_of(LEASE).work(november())).await.unwrap_err();
                assert!(again.is_done(), "{again}");
                Ok::<_, Error>(next.run(token_of(LEASE)).await.unwrap())
            })
        })
        .work(november())
        .ttl(HOUR),
    );
    assert_eq!(run.await.unwrap(), 2);
    assert_eq!((count(&*db, 2).await, count(&*db, 3).await), (0, 1));
}

/// Then the lease is released as after any other run, whether the commit has arrived or not.
async fn its_answer_is_lost_for_good<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, fence), next) = (behind_a_proxy(&db, false).await, db.fence_as("b").await);
    for trap in [Mode::Cut, Mode::SwallowAnswers] {
        db.sql("DELETE FROM runs").await;
        let trapped = proxy.clone();
        let run = fence.run(
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    trapped.set_at(D::COMMIT, trap);
                    complete::<D>(ctx, 2).await
                })
            })
            .work(november())
            .ttl(HOUR),
        );
        let mending = async {
            eventually("it is trapped", async || proxy.mode() == trap).await;
            if trap == Mode::SwallowAnswers {
                eventually("it is committed", async || count(&db, 2).await == 1).await;
            }
            proxy.cut().await;
        };
        let (error, ()) = tokio::join!(run, mending);
        assert!(error.unwrap_err().is_unknown());
        // The server may not have noticed yet that its client is gone.
        free_soon(&next, LEASE).await;
        let again = next.run(token_of(LEASE).work(november())).await;
        let is_done = again.is_err_and(|error| error.is_done());
        assert_eq!(is_done, trap == Mode::SwallowAnswers, "after {trap:?}");
        db.sql("DELETE FROM fenced_job_done").await;
    }
}

async fn while_its_answer_is_awaited_nothing_is_certain<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(RUNS).await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    // Above this level, the commit does not release the lease, so `check` finds it held.
    let fence = builder.isolation(fence_runtime::Isolation::ReadCommitted).build().await.unwrap();
    let db = Arc::new(db);
    let inside = db.clone();
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                proxy.mute_at(D::COMMIT);
                let meanwhile = async {
                    eventually("it is committed", async || count(&*inside, 2).await == 1).await;
                    for (refused, kind) in [
                        (ctx.check().await.unwrap_err(), ErrorKind::Unknown),
                        (ctx.progress("half").await.unwrap_err(), ErrorKind::Unknown),
                        (ctx.begin().await.map(drop).unwrap_err(), ErrorKind::RolledBack),
                    ] {
                        assert_eq!(refused.kind(), kind, "{refused}");
                        assert!(refused.to_string().contains("ctx.complete"), "{refused}");
                    }
                    proxy.cut().await;
                };
                tokio::join!(complete::<D>(ctx, 2), meanwhile).0
            })
        })
        .ttl(HOUR),
    );
    assert!(run.await.unwrap_err().is_unknown());
}

/// A release alone does not wait for the disk.
async fn it_is_as_durable_as_any_commit(db: PostgresDb) {
    let database = db.text("SELECT current_database()").await.unwrap();
    db.sql(format!("ALTER DATABASE \"{database}\" SET synchronous_commit = on")).await;
    // The trigger runs when COMMIT does, after all other statements.
    db.sql(
        "CREATE TABLE done (how text);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN UPDATE done SET how = current_setting(''synchronous_commit''); RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER note AFTER INSERT ON done DEFERRABLE INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION note()",
    )
    .await;
    let run = job(LEASE, |ctx| {
        let write = sqlx::query(AssertSqlSafe("INSERT INTO done VALUES ('')"));
        Box::pin(async move { ctx.complete(async |tx| tx.terminal(write).await).await })
    });
    db.fence().await.run(run).await.unwrap();
    assert_eq!(db.text("SELECT how FROM done").await.as_deref(), Some("on"));
}
