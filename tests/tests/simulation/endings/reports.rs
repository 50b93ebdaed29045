//! The events of failed attempts, and `on_given_up`.

use std::sync::{
    atomic::{AtomicU32, Ordering::SeqCst},
    mpsc,
};

use fence_runtime::GivenUp;
use fence_tests::{app::eventually, conformance, log, parked::HOUR, stepper::Gate};
use tracing::Level;

use super::{Reply::*, *};
use crate::service::{DAY, billing};

conformance! { on postgres, sqlite, mysql, mariadb: the_hook_sees_each_end_once }

mod logic {
    use super::*;
    conformance! { on sqlite:
        each_failed_attempt_is_one_complete_event,
        a_hook_that_panics_or_hangs_affects_no_job,
        a_stale_run_that_gives_up_is_not_reported_as_given_up,
    }
}

async fn each_failed_attempt_is_one_complete_event<D: Settable>(db: D) {
    let (service, name) = (Service::new(db).await, &log::lease("payout"));
    let provider = Provider::new(&[Fails, Throttles(MINUTE), Panics, Fails]);
    let work = &payout().max_attempts(3);
    let mut replica = service.scheduler().job(|| provider.job::<D>(name, work, false)).stepped();
    log::capture();
    for _ in 0..5 {
        after(&service, HOUR, &mut replica).await;
    }
    let mut lines = log::about(name);
    lines.retain(|line| !line.reports_blocking());
    assert!(lines.iter().all(|it| it.field("job").is_none_or(|job| job == "pay")), "{lines:?}");
    let events = lines.iter().filter(|it| it.level <= Level::WARN).map(|it| {
        let [key, attempt, error] = ["work_key", "attempt", "error"].map(|name| it.field(name));
        (it.level, key.unwrap(), attempt.unwrap(), error.unwrap())
    });
    let expected = [
        (Level::WARN, "pay", "1", "transfer: 503"),
        (Level::WARN, "pay", "2", "a bug"),
        (Level::WARN, "pay", "3", "transfer: 503"),
        (Level::ERROR, "pay", "3", "transfer: 503"),
    ];
    // The thread that releases the lease logs the last one, and has its own list.
    let mut events = Vec::from_iter(events);
    events.sort_by_key(|it| it.0 == Level::ERROR);
    assert_eq!(events, expected);
}

async fn a_stale_run_that_gives_up_is_not_reported_as_given_up<D: Settable>(db: D) {
    let (service, name, gate) = (Service::new(db).await, &log::lease("stale"), Gate::new("a call"));
    let inside = gate.clone();
    let refuses: Bill<D> = job(name, move |ctx| {
        Box::pin(async move {
            inside.stop().await;
            Err(ctx.give_up(anyhow!("closed account")))
        })
    });
    log::capture();
    let run = service.fence.start(refuses.work(payout().max_attempts(5))).await.unwrap();
    service.db.fence().await.admin().revoke(&name.parse().unwrap(), MINUTE, "why").await.unwrap();
    gate.open();
    run.await.unwrap_err();
    service.fence.released().await;
    let lines = log::about(name);
    assert!(lines.iter().all(|it| it.level != Level::ERROR), "{lines:?}");
}

async fn the_hook_sees_each_end_once<D: Settable>(db: D) {
    let (service, seen) = (&Service::new(db).await, Arc::new(Mutex::new(Vec::new())));
    let hook = || {
        let seen = seen.clone();
        move |GivenUp { lease, attempt, error, is_required, .. }| {
            seen.lock().unwrap().push(format!("{lease} {attempt} {is_required} {error:.20}"));
        }
    };
    let once = &payout().max_attempts(1);
    let hangs = |lease: &str| -> Bill<D> {
        job(lease, |_| Box::pin(std::future::pending())).work(once.clone())
    };
    // A run that has crashed, and one that times out.
    let crashed = service.fence.start(hangs("crash")).await.unwrap();
    service.db.expire("crash").await;
    let providers = &[Fails, Refuses, Fails].map(|reply| Provider::new(&[reply]));
    let replica = || {
        let scheduler = service.scheduler().on_given_up(hook());
        let scheduler = scheduler.job(|| providers[0].job::<D>("limit", once, false));
        let scheduler = scheduler.job(|| providers[1].job::<D>("refused", &payout(), false));
        let work = || billing().max_attempts(9).backoff(DAY * 2, DAY * 2);
        let scheduler = scheduler.job(move || providers[2].job::<D>("period", &work(), false));
        scheduler.job(|| hangs("crash")).job(|| hangs("timeout").max_runtime(SECOND / 10)).stepped()
    };
    let (mut a, mut b) = (replica(), replica());
    for time in [SECOND, HOUR * 2, DAY] {
        after_both(service, time, [&mut a, &mut b]).await;
    }
    let refuses = Provider::new(&[Refuses]).job::<D>("handler", &payout(), false);
    service.fence.run(refuses).await.unwrap_err();
    eventually("the hook is called", async || seen.lock().unwrap().len() >= 6).await;
    service.fence.shutdown(Duration::ZERO).await;
    crashed.await.unwrap_err();

    seen.lock().unwrap().sort();
    let expected = [
        "crash 1 true lost",
        "handler 1 true failed: closed accou",
        "limit 1 true failed: transfer: 50",
        "period 1 true failed: transfer: 50",
        "refused 1 true failed: closed accou",
        "timeout 1 true lost: the job took l",
    ];
    assert_eq!(*seen.lock().unwrap(), expected);
}

/// A run of the test still holds a lease, so this cannot wait for all releases.
async fn after_both<D: Settable>(
    service: &Service<D>,
    time: Duration,
    [a, b]: [&mut Stepped<'_>; 2],
) {
    service.wait(time).await;
    within("the replicas work", async { tokio::join!(a.step(), b.step()) }).await;
}

async fn a_hook_that_panics_or_hangs_affects_no_job<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::new(&[Refuses; 3]));
    let ((release, hangs), seen) = (mpsc::channel::<()>(), Arc::new(AtomicU32::new(0)));
    let (hangs, count) = (Mutex::new(hangs), seen.clone());
    let hook = move |_| match count.fetch_add(1, SeqCst) {
        0 => _ = hangs.lock().unwrap().recv(),
        _ => panic!("the tracker is down"),
    };
    let job = |id: u8| provider.job::<D>(&id.to_string(), &payout(), false);
    let scheduler = service.scheduler().concurrency(1).each(async || anyhow::Ok(0..5), job);
    after(&service, SECOND, &mut scheduler.on_given_up(hook).stepped()).await;
    assert_eq!((provider.calls().len(), service.listed().await.len()), (5, 3));
    eventually("the later events arrive", async || seen.load(SeqCst) == 3).await;
    within("the shutdown does not wait for it", service.fence.shutdown(HOUR)).await;
    drop(release);
}
