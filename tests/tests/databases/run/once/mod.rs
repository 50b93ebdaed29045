//! Work that is done once: `once = "{month}"` and `every = "1d"`.

#[cfg(feature = "servers")]
mod between;
#[cfg(feature = "servers")]
mod mark;
mod replicas;

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use fence_runtime::{
    Backend, Error, ErrorKind, Fence, FenceCtx, FencedTx, LeaseName, Revocation, RunError, Work,
    fenced_job,
};
use fence_tests::{
    app::{RUNS, insert, on},
    conformance,
    jobs::{Job, job, token_of},
    log,
    owner::{Named, Owner},
    parked::HOUR,
    servers::TestDb,
    stepper::within,
    witness::real_time,
};
use futures_util::future::join_all;
use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};

conformance! { on postgres, sqlite, mysql, mariadb:
    work_is_done_once,
    who_asks_for_work_that_is_done_waits_for_nobody,
    work_is_done_with_its_last_transaction,
    a_period_is_done_once,
    who_has_lost_the_lease_has_done_no_work,
    many_replicas_do_each_piece_once,
    old_work_is_forgotten,
    a_clock_that_was_ahead_forgets_no_period,
    work_that_has_failed_is_not_done,
    a_holder_that_leaves_at_once_makes_no_call_busy,
    the_attribute_names_it,
}

mod with_a_rollback_journal {
    use super::*;

    conformance! { on sqlite_rollback:
        who_asks_for_work_that_is_done_waits_for_nobody,
        work_is_done_with_its_last_transaction,
    }
}

const LEASE: &str = "admin:billing";
/// That of sqlx.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

fn november<DB: Backend>() -> Job<'static, DB, i64, Error> {
    token_of(LEASE).work(Work::once("2026-11"))
}

/// Asserts that the work was done with this token.
fn is_done<T: std::fmt::Debug>(run: Result<T, RunError<Error>>, token: i64) -> String {
    match run {
        Err(RunError::Done(done)) => {
            assert_eq!((done.lease.as_str(), done.fence_token), (LEASE, token));
            done.work_key
        }
        other => panic!("{other:?}"),
    }
}

async fn work_is_done_once<D: TestDb>(db: D) {
    let (a, b) = (db.fence_as("a").await, db.fence_as("b").await);
    assert_eq!(a.run(november()).await.unwrap(), 1);
    for fence in [&a, &b] {
        assert_eq!(is_done(fence.run(november().wait(HOUR)).await, 1), "2026-11");
    }
    // It has not taken the lease for that.
    assert_eq!(db.fence_token(LEASE).await, 1);
    let december = || token_of(LEASE).work(Work::once("2026-12"));
    assert_eq!(b.run(december()).await.unwrap(), 2);
    is_done(a.run(december()).await, 2);
    // The same key under another lease, and a run without one, are other work.
    assert_eq!(a.run(token_of("admin:other").work(Work::once("2026-11"))).await.unwrap(), 1);
    assert_eq!(a.run(token_of(LEASE)).await.unwrap(), 3);

    // It is done, whoever holds the lease for something else.
    let held = Owner::start(&db, "c", LEASE).await.unwrap();
    is_done(a.run(november()).await, 1);
    let other = a.run(token_of(LEASE).work(Work::once("2027-01"))).await;
    assert!(matches!(other, Err(RunError::Busy(_))), "{other:?}");
    held.end().await.unwrap();
}

/// A call whose plan is outdated holds the lease for a moment, and stores no work for that.
async fn a_holder_that_leaves_at_once_makes_no_call_busy<D: TestDb>(db: D) {
    log::capture();
    let lease = log::lease(LEASE);
    let fence = db.fence().await;
    let holder = Owner::start(&db, "b", &lease).await.unwrap();
    let first_try = log::freeze_at(&lease, "lease contended");
    let run = fence.run(token_of(&lease).work(Work::once("payout")));
    let run = spawn_blocking(|| Handle::current().block_on(run));
    first_try.reached().await;
    holder.end().await.unwrap();
    drop(first_try);
    assert_eq!(within("the second try", run).await.unwrap().unwrap(), 2);
}

/// Nor is it in anybody's way.
async fn who_asks_for_work_that_is_done_waits_for_nobody<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(november()).await.unwrap();
    // Less than a statement on SQLite waits for the file.
    real_time(&db, BUSY_TIMEOUT).await;
    let mut somebody = db.session("somebody").await;
    let lock = match D::NAME {
        "sqlite" => "BEGIN IMMEDIATE",
        _ => {
            "BEGIN; SELECT 1 FROM fenced_job_leases FOR UPDATE; \
             SELECT 1 FROM fenced_job_done FOR UPDATE"
        }
    };
    somebody.ok(lock).await;
    let asked = Instant::now();
    is_done(within("it is told at once", fence.run(november())).await, 1);
    assert!(asked.elapsed() < BUSY_TIMEOUT, "{:?}", asked.elapsed());
    somebody.ok("ROLLBACK").await;
}

async fn work_that_has_failed_is_not_done<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let fails = job(LEASE, |_| Box::pin(async { Err::<(), _>("no") }));
    fence.run(fails.work(Work::once("2026-11"))).await.unwrap_err();
    assert_eq!(fence.run(november()).await.unwrap(), 2);
    is_done(fence.run(november()).await, 2);
}

/// Whatever becomes of the job after that.
async fn work_is_done_with_its_last_transaction<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let completes = job(LEASE, |ctx| {
        Box::pin(async move {
            assert_eq!(ctx.work_key(), Some("2026-11"));
            let refused = ctx.complete(async |tx| {
                insert::<D>(tx, 10).await.unwrap();
                Err::<(), _>(Error::from(sqlx::Error::RowNotFound))
            });
            refused.await.unwrap_err();
            ctx.complete(async |tx| {
                insert::<D>(tx, 11).await.unwrap();
                Ok::<_, Error>(())
            })
            .await?;
            Err::<(), Error>(sqlx::Error::RowNotFound.into())
        })
    });
    fence.run(completes.work(Work::once("2026-11")).ttl(HOUR)).await.unwrap_err();
    is_done(fence.run(november()).await, 1);
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id IN (10, 11)").await, 1);
}

async fn a_period_is_done_once<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let year = Duration::from_secs(365 * 24 * 3600);
    let yearly = || {
        job(LEASE, |ctx| {
            let begin = ctx.work_key().unwrap().to_owned();
            Box::pin(async move { Ok::<_, Error>(begin) })
        })
        .work(Work::every(year, Duration::from_secs(3 * 3600)))
    };
    let begin = fence.run(yearly()).await.unwrap();
    assert!(begin.starts_with("20") && begin.ends_with("T03:00:00Z/P365D"), "{begin}");
    assert_eq!(is_done(fence.run(yearly()).await, 1), begin);
    // As if it had been done in the period before.
    db.sql("UPDATE fenced_job_done SET work_key = '2001-01-01T03:00:00Z/P365D'").await;
    assert_eq!(fence.run(yearly()).await.unwrap(), begin);
    is_done(fence.run(yearly()).await, 2);
    // Another length has other periods, also where they begin together.
    let daily = token_of(LEASE).work(Work::every(Duration::from_secs(24 * 3600), Duration::ZERO));
    assert_eq!(fence.run(daily).await.unwrap(), 3);
}

/// And hears of it, although the job has returned `Ok`: somebody else does the work again.
async fn who_has_lost_the_lease_has_done_no_work<D: TestDb>(db: D) {
    let (a, b) = (db.fence_as("a").await, db.fence_as("b").await);
    for token in [1, 3] {
        let (started, running) = tokio::sync::oneshot::channel();
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let stale = job(LEASE, |_| {
            Box::pin(async move {
                started.send(()).unwrap();
                _ = ended.await;
                Ok::<_, Error>(())
            })
        });
        let stale = tokio::spawn(a.run(stale.work(Work::once("2026-11")).ttl(HOUR)));
        running.await.unwrap();
        match token {
            1 => drop(db.expire(LEASE).await),
            _ => {
                let revoked = b.admin().revoke(&LEASE.parse().unwrap(), HOUR, "why").await.unwrap();
                assert_eq!(revoked, Revocation::Complete { fence_token: 4 });
            }
        }
        if token == 1 {
            assert_eq!(b.run(token_of(LEASE)).await.unwrap(), 2);
        }
        end.send(()).unwrap();
        let error = stale.await.unwrap().unwrap_err();
        assert!(error.is_lost() && error.to_string().contains("another run repeats it"), "{error}");
    }
    a.released().await;
    assert_eq!(b.run(november()).await.unwrap(), 5);
}

/// Some of them are dropped at whatever point they are. Every other piece is done without
/// `complete`, and its effect may be there twice; but only one run has succeeded.
async fn many_replicas_do_each_piece_once<D: TestDb>(db: D) {
    db.sql("CREATE TABLE effects (piece INT NOT NULL)").await;
    let fences = join_all((0..4).map(|n| db.fence_as(["a", "b", "c", "d"][n]))).await;
    let pieces = 26;
    let succeeded: Vec<_> = (0..pieces).map(|_| AtomicUsize::new(0)).collect();
    let replicas = (0..8).map(|replica| {
        let (fence, succeeded): (&Fence<D::Db>, _) = (&fences[replica % fences.len()], &succeeded);
        async move {
            for (piece, succeeded) in succeeded.iter().enumerate() {
                for round in 0.. {
                    let run = fence.run(effect::<D>(piece).wait(HOUR));
                    // In the first rounds it is dropped after some polls.
                    let run = match (replica + piece + round) % 3 {
                        0 if round < 3 => {
                            let limit = Duration::from_micros(500 * (piece * 7 % 13) as u64);
                            tokio::time::timeout(limit, run).await.ok()
                        }
                        _ => Some(run.await),
                    };
                    match run {
                        Some(Ok(())) => {
                            succeeded.fetch_add(1, Ordering::Relaxed);
                            break;
                        }
                        Some(Err(RunError::Done(_))) => break,
                        Some(Err(error)) => panic!("{error}"),
                        None => {}
                    }
                }
            }
        }
    });
    join_all(replicas).await;
    assert!(succeeded.iter().all(|runs| runs.load(Ordering::Relaxed) <= 1), "{succeeded:?}");
    let each = "SELECT count(*) FROM (SELECT piece FROM effects GROUP BY piece \
                HAVING count(*) = 1 OR piece % 2 = 1) AS once";
    assert_eq!(db.int(each).await, pieces as i64);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, pieces as i64);
}

fn effect<D: TestDb>(piece: usize) -> Job<'static, D::Db, (), Error> {
    job(LEASE, move |ctx| {
        Box::pin(async move {
            let effect = async |tx: &mut FencedTx<'_, D::Db, Named>| {
                let sql = format!("INSERT INTO effects VALUES ({piece})");
                on::<D>(tx.executor(), sql).await.unwrap();
                Ok(())
            };
            match piece % 2 {
                0 => ctx.complete(effect).await,
                _ => ctx.transaction(effect).await,
            }
        })
    })
    .work(Work::once(piece.to_string()))
}

async fn old_work_is_forgotten<D: TestDb>(db: D) {
    let build = async || {
        let fence = db.builder(db.pool_as("a", 2)).forget_done_after(HOUR).build().await;
        fence.unwrap()
    };
    let fence = build().await;
    fence.run(november()).await.unwrap();
    fence.run(token_of(LEASE).work(Work::once("2026-12"))).await.unwrap();
    db.sql("UPDATE fenced_job_done SET kept_until = done_at WHERE work_key = '2026-11'").await;
    is_done(fence.run(november()).await, 1);
    // A process looks for what is old when it asks first, and then from time to time.
    let next = build().await;
    is_done(next.run(november()).await, 1);
    assert_eq!(next.run(november()).await.unwrap(), 3);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 2);
    for wrong in [Duration::ZERO, Duration::MAX] {
        let error = db.builder(db.pool_as("a", 2)).forget_done_after(wrong).build().await;
        assert_eq!(error.unwrap_err().kind(), ErrorKind::Config);
    }
}

/// A clock that is weeks ahead for a moment shows a run that each period is long past.
async fn a_clock_that_was_ahead_forgets_no_period<D: TestDb>(db: D) {
    let run = async || {
        // A process looks for what is old when it asks first, and then from time to time.
        let fence = db.fence().await;
        let second = Work::every(Duration::from_secs(1), Duration::ZERO);
        while let Err(error) = fence.run(token_of(LEASE).work(second.clone())).await {
            assert!(error.is_done(), "{error}");
            sleep(Duration::from_millis(50)).await;
        }
        db.sql("UPDATE fenced_job_done SET kept_until = done_at").await;
        db.int("SELECT count(*) FROM fenced_job_done").await
    };
    assert_eq!((run().await, run().await), (1, 2));
    // Nor does a job that shares the lease, and whose own work is forgotten.
    let fence = db.builder(db.pool_as("a", 2)).forget_done_after(HOUR).build().await.unwrap();
    fence.run(november()).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 3);
    // It is forgotten when the lease has been held often enough since.
    let fence = db.fence().await;
    fence
        .admin()
        .create_with_floor(&LeaseName::new(LEASE).unwrap(), 101, HOUR, "why")
        .await
        .unwrap();
    assert_eq!(run().await, 3, "the first one is forgotten");
}

#[fenced_job(lease = "admin:nightly", every = "1d", offset = "3h")]
async fn reports<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<String, Error> {
    Ok(ctx.work_key().unwrap().to_owned())
}

#[fenced_job(lease = "admin:nightly", every = "24h", offset = "180m")]
async fn invoices<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<i64, Error> {
    Ok(ctx.fence_token().get())
}

#[fenced_job(lease = "billing:{customer}", once = "{number}:{year}")]
async fn remind<DB: Backend>(
    ctx: &FenceCtx<DB>,
    customer: i64,
    number: i64,
    year: i64,
) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

#[fenced_job(lease = "billing:{tenant}", once = "{month}:{part}")]
async fn bill<DB: Backend>(
    ctx: &FenceCtx<DB>,
    tenant: i64,
    month: &str,
    part: i64,
) -> Result<i64, Error> {
    Ok(ctx.fence_token().get())
}

async fn the_attribute_names_it<D: TestDb>(db: D) {
    let fence = db.fence().await;
    assert_eq!(fence.run(bill(7, "2026-11", 1)).await.unwrap(), 1);
    assert!(fence.run(bill(7, "2026-11", 1)).await.unwrap_err().is_done());
    assert_eq!(fence.run(bill(7, "2026-11", 2)).await.unwrap(), 2);
    assert_eq!(fence.run(bill(8, "2026-11", 1)).await.unwrap(), 1);
    // A month with a colon could make the key of another piece.
    let wrong = fence.run(bill(7, "2026:11", 1)).await.unwrap_err();
    assert!(wrong.to_string().contains("work key"), "{wrong}");

    assert!(fence.run(reports()).await.unwrap().ends_with("T03:00:00Z/P1D"));
    // Each would take what the other job has done for its own.
    for wrong in [
        fence.run(invoices()).await.map(drop).unwrap_err(),
        fence.run(remind(7, 12, 2026)).await.unwrap_err(),
    ] {
        assert!(wrong.to_string().contains("use the same work keys"), "{wrong}");
    }
}
