//! `progress_timeout` ends a run that shows no progress, and no other.

use std::{
    future::pending,
    time::{Duration, Instant},
};

use fence_runtime::{Error, ErrorKind, FenceCtx, RunError, Work, admin::Health};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{free_soon, job, token_of},
    log,
    owner::Named,
    parked::HOUR,
    servers::TestDb,
    stepper::within,
    witness::real_time,
};
use tokio::{sync::mpsc, time::sleep};

conformance! { on postgres, sqlite, mysql, mariadb:
    each_kind_of_progress_keeps_the_run_and_is_named,
    a_hung_run_is_a_failed_attempt_that_the_scheduler_retries,
}

mod logic {
    use super::*;

    conformance! { on sqlite:
        a_job_that_blocks_its_thread_is_not_renewed,
        a_job_that_hangs_after_its_completion_loses_its_slot,
        zero_is_refused,
    }
}

const LEASE: &str = "mailing";
const TIMEOUT: Duration = Duration::from_secs(2);

async fn progress<D: TestDb>(ctx: &FenceCtx<D::Db, Named>, kind: &str, n: u8) -> Result<(), Error> {
    match kind {
        "commit" => ctx.transaction(async |_| Ok(())).await,
        "step" => ctx.step(format!("page {n}"), async |_| Ok(())).await,
        "effect" => ctx.effect(format!("mail {n}"), async |_| Ok(())).await,
        _ => ctx.progress(&format!("{n} of 40")).await,
    }
}

async fn each_kind_of_progress_keeps_the_run_and_is_named<D: TestDb>(db: D) {
    let fence = &db.fence().await;
    real_time(&db, TIMEOUT / 2).await;
    let kinds = [
        ("commit", "a commit"),
        ("step", r#"the step "page 11""#),
        ("effect", r#"the step "mail 11""#),
        ("note", r#"the note "11 of 40""#),
    ];
    let runs = kinds.map(async |(kind, last)| {
        let (hung, mut has_hung) = mpsc::unbounded_channel();
        let mailing = job(kind, move |ctx| {
            Box::pin(async move {
                for n in 0..12 {
                    sleep(TIMEOUT / 8).await;
                    _ = hung.send(Instant::now());
                    progress::<D>(ctx, kind, n).await?;
                }
                pending::<Result<(), Error>>().await
            })
        });
        let mailing = mailing.ttl(HOUR).progress_timeout(TIMEOUT).work(Work::once("mail"));
        let error = within("it is dropped", fence.run(mailing)).await.unwrap_err();
        let cause = format!("`progress_timeout` of 2s. Its last progress was {last}");
        assert!(error.is_lost() && error.to_string().contains(&cause), "{error}");
        let last_round = std::iter::from_fn(|| has_hung.try_recv().ok()).last().unwrap();
        assert!(last_round.elapsed() >= TIMEOUT);
        assert_eq!(fence.run(token_of(kind)).await.unwrap(), 2);
    });
    futures_util::future::join_all(runs).await;
}

async fn a_hung_run_is_a_failed_attempt_that_the_scheduler_retries<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let (started, mut starts) = mpsc::unbounded_channel();
    let hanging = move |lease: &'static str, work: Work| {
        let started = started.clone();
        move || {
            let started = started.clone();
            let hangs = job(lease, move |ctx| {
                _ = started.send((lease, ctx.attempt()));
                Box::pin(pending::<Result<(), Error>>())
            });
            let work = work.clone().backoff(TIMEOUT / 100, TIMEOUT / 100);
            hangs.ttl(HOUR).progress_timeout(TIMEOUT / 20).work(work)
        }
    };
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO);
    let scheduler = fence
        .scheduler()
        .job(hanging("every", yearly.max_attempts(2)))
        .job(hanging("once", Work::once("key").max_attempts(2)))
        .continuous(hanging("continuous", Work::unnamed()));
    scheduler.spawn();
    let mut awaited = vec!["every", "once", "continuous"];
    while !awaited.is_empty() {
        let start = within("each is retried", starts.recv()).await.unwrap();
        awaited.retain(|lease| start != (*lease, Some(2)));
    }
    for lease in ["every", "once"] {
        let report = async || fence.admin().lease(&lease.parse().unwrap()).await.unwrap().unwrap();
        eventually("it is given up", async || report().await.health == Health::GivenUp).await;
        let error = report().await.jobs.into_iter().find_map(|job| job.last_error).unwrap();
        assert!(error.starts_with("lost: ") && error.ends_with("was its start"), "{error}");
    }
    fence.shutdown(Duration::ZERO).await;
}

async fn a_job_that_blocks_its_thread_is_not_renewed<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let (started, has_started) = tokio::sync::oneshot::channel();
    let (unblock, blocked) = std::sync::mpsc::channel::<()>();
    let blocks = job(LEASE, move |_| {
        Box::pin(async move {
            _ = started.send(());
            _ = blocked.recv();
            Ok::<_, Error>(())
        })
    });
    let run = fence.run(blocks.ttl(TIMEOUT).progress_timeout(TIMEOUT / 10));
    let runtime = tokio::runtime::Handle::current();
    let run = tokio::task::spawn_blocking(move || runtime.block_on(run));
    has_started.await.unwrap();
    assert_eq!(free_soon(&db.fence_as("b").await, LEASE).await, 2);
    drop(unblock);
    assert!(run.await.unwrap().unwrap_err().is_lost());
}

async fn a_job_that_hangs_after_its_completion_loses_its_slot<D: TestDb>(db: D) {
    log::capture();
    let lease = log::lease(LEASE);
    let fence = db.fence().await;
    real_time(&db, TIMEOUT / 2).await;
    let (started, mut starts) = mpsc::unbounded_channel();
    let name = lease.clone();
    let hangs = move || {
        let started = started.clone();
        let hangs = job(&name, move |ctx| {
            Box::pin(async move {
                ctx.complete(async |_| Ok::<_, Error>(())).await?;
                _ = started.send(());
                pending::<Result<(), Error>>().await
            })
        });
        let work = Work::every(Duration::from_secs(1), Duration::ZERO);
        hangs.ttl(HOUR).progress_timeout(TIMEOUT / 2).work(work)
    };
    fence.scheduler().job(hangs).spawn();
    for _ in 0..2 {
        within("it runs", starts.recv()).await;
    }
    assert!(log::about(&lease).iter().any(|it| it.message.contains("its `progress_timeout`")));
    fence.shutdown(Duration::ZERO).await;
}

async fn zero_is_refused<D: TestDb>(db: D) {
    let result = db.fence().await.run(token_of(LEASE).progress_timeout(Duration::ZERO)).await;
    let Err(RunError::Fence(error)) = result else { panic!("{result:?}") };
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("`progress_timeout` must be more than zero"), "{error}");
}
