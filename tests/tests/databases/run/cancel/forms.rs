//! The ways in which programs drop a run or a part of it, and when the lease is free afterwards.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Error, Fence};
use fence_tests::{
    alone::{assert_idle, pool_of_one},
    app::{count, eventually, insert},
    conformance,
    jobs::{free_soon, job, token_of},
    servers::TestDb,
    stepper::{Gate, within},
};
use futures_util::future::poll_immediate;
use tokio::task::JoinSet;

use super::{HOUR, LEASE};

conformance! { on postgres, sqlite, mysql, mariadb:
    abort_timeout_select_and_a_join_set,
    a_lease_is_free_only_when_the_job_is_gone_completely,
    a_job_that_drops_parts_of_itself_goes_on,
    a_shutdown_waits_until_every_lease_is_released,
    a_shutdown_waits_for_a_run_that_has_no_answer_yet,
}

/// A run that stops in the middle of a fenced transaction.
fn stopping<D: TestDb>(
    fence: &Fence<D::Db>,
    here: &Gate,
) -> impl Future<Output = Result<(), fence_runtime::RunError<Error>>> + Send + use<D> {
    let here = here.clone();
    fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<D>(&mut tx, 2).await.unwrap();
                here.stop().await;
                tx.commit().await
            })
        })
        .ttl(HOUR),
    )
}

async fn abort_timeout_select_and_a_join_set<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let mut token = 0;
    for form in ["abort", "timeout", "select", "join set"] {
        let here = Gate::new("in the transaction");
        let run = stopping::<D>(&fence, &here);
        match form {
            "abort" => {
                let run = tokio::spawn(run);
                here.reached().await;
                run.abort();
                assert!(run.await.unwrap_err().is_cancelled());
            }
            "timeout" => {
                let mut run = Box::pin(run);
                tokio::select! {
                    _ = &mut run => panic!("it has ended"),
                    () = here.reached() => {}
                }
                assert!(tokio::time::timeout(Duration::from_millis(1), run).await.is_err());
            }
            "select" => tokio::select! {
                _ = run => panic!("it has ended"),
                () = here.reached() => {}
            },
            _ => {
                let mut set = JoinSet::new();
                set.spawn(run);
                here.reached().await;
                set.shutdown().await;
            }
        }
        let next = free_soon(&fence, LEASE).await;
        assert!(next > token && next <= token + 2, "{form}: token {next} after {token}");
        token = next;
        assert_eq!(count(&db, 2).await, 0, "{form}");
        assert_idle(&db, &pool, form).await;
    }
}

/// Its destructor takes a while, and sets the flag at its end.
struct Slow(Arc<AtomicBool>);

impl Drop for Slow {
    fn drop(&mut self) {
        std::thread::sleep(Duration::from_millis(300));
        self.0.store(true, SeqCst);
    }
}

async fn a_lease_is_free_only_when_the_job_is_gone_completely<D: TestDb>(db: D) {
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    for form in ["ok", "error", "panic", "dropped"] {
        let gone = Arc::new(AtomicBool::new(false));
        let (here, slow) = (Gate::new("the job runs"), Slow(gone.clone()));
        let stop = here.clone();
        let run = fence.run(
            job(LEASE, move |_| {
                Box::pin(async move {
                    let _slow = slow;
                    stop.stop().await;
                    match form {
                        "ok" => Ok(()),
                        "panic" => panic!("of the test"),
                        _ => Err("of the test"),
                    }
                })
            })
            .ttl(HOUR),
        );
        let run = tokio::spawn(run);
        here.reached().await;
        let successor = next.clone();
        let successor = tokio::spawn(async move {
            free_soon(&successor, LEASE).await;
            gone.load(SeqCst)
        });
        match form {
            "dropped" => run.abort(),
            _ => here.open(),
        }
        let gone = within("the next one", successor).await.unwrap();
        assert!(gone, "{form}: the next one began while the job was still there");
        _ = run.await;
    }
}

/// A `select!` inside a job drops the branch that has lost, again and again, at any point of a
/// fenced transaction.
async fn a_job_that_drops_parts_of_itself_goes_on<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let run = fence.run(
        job(LEASE, |ctx| {
            Box::pin(async move {
                for n in 0..40_u64 {
                    let part = async {
                        let mut tx = ctx.begin().await?;
                        insert::<D>(&mut tx, 1000 + n as i64).await.unwrap();
                        tx.commit().await
                    };
                    tokio::select! {
                        done = part => done?,
                        () = tokio::time::sleep(Duration::from_micros(50 * n)) => {}
                    }
                }
                ctx.transaction(async |tx| Ok::<_, Error>(insert::<D>(tx, 2).await))
                    .await?
                    .unwrap();
                ctx.check().await.map(drop)
            })
        })
        .ttl(HOUR),
    );
    within("the run", run).await.unwrap();
    assert_eq!(count(&db, 2).await, 1);
    assert_idle(&db, &pool, "parts were dropped").await;
}

async fn a_shutdown_waits_until_every_lease_is_released<D: TestDb>(db: D) {
    let fence = db.fence().await;
    within("nothing was ever held", fence.released()).await;
    let mut runs = JoinSet::new();
    let here = Gate::new("the job");
    for n in 0..5 {
        let here = here.clone();
        let parked = job(format!("shutdown:{n}"), move |_| {
            Box::pin(async move {
                here.stop().await;
                Ok::<_, Error>(())
            })
        });
        runs.spawn(fence.run(parked.ttl(HOUR)));
    }
    let held = async || {
        db.int(format!(
            "SELECT count(*) FROM fenced_job_leases WHERE leased_until > {}",
            D::EXPIRED
        ))
        .await
    };
    eventually("all are held", async || held().await == 5).await;
    let mut released = pin!(fence.released());
    assert!(poll_immediate(&mut released).await.is_none());
    // When this lease is released, the keeper has also received the request of `released()`, which
    // was sent before.
    fence.run(token_of("shutdown:other")).await.unwrap();
    assert!(poll_immediate(&mut released).await.is_none(), "five runs go on");
    runs.abort_all();
    within("all are released", released).await;
    // At once: `released()` has waited for the last release.
    assert_eq!(held().await, 0);
}

/// The task of such a run may have been aborted, and its future not dropped yet: the lease may be
/// held although the keeper does not know.
async fn a_shutdown_waits_for_a_run_that_has_no_answer_yet<D: TestDb>(db: D) {
    let fence = db.fence().await;
    // The background releases the lease again and again for as long as it lives.
    let mut run = Box::pin(fence.run(token_of(LEASE).ttl(Duration::from_millis(100))));
    assert!(poll_immediate(&mut run).await.is_none());
    let mut released = pin!(fence.released());
    assert!(poll_immediate(&mut released).await.is_none());
    // As above.
    fence.run(token_of("shutdown:other")).await.unwrap();
    assert!(poll_immediate(&mut released).await.is_none(), "it is still asking");
    drop(run);
    within("it is released", released).await;
}
