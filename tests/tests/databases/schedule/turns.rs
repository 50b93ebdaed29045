//! No list, batch of requests or job keeps another job from starting.

use std::{
    future::pending,
    sync::{Arc, Mutex, mpsc},
};

use fence_tests::{
    conformance, log,
    stepper::{Gate, within},
};
use futures_util::FutureExt;
use tokio::sync::{Semaphore, mpsc::unbounded_channel};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_hanging_list_leaves_a_slot_and_is_named,
    requests_leave_a_slot,
    jobs_on_one_lease_take_turns,
    a_waiting_request_starts_before_the_next_poll,
    a_spawned_job_may_block,
    a_job_that_blocks_the_scheduler_is_named,
    a_failed_query_is_retried_before_the_next_poll,
}

/// The test blocks a plan with a row lock, and detects that in `pg_stat_activity`.
mod outdated_plans {
    fence_tests::conformance! { on postgres: a_release_during_a_plan_is_not_missed }
    use super::a_release_during_a_plan_is_not_missed;
}

const BILLED: &str = "SELECT count(*) FROM effects";

async fn is_logged(part: &str) {
    eventually(part, async || log::here().iter().any(|it| it.message.contains(part))).await;
}

async fn a_hanging_list_leaves_a_slot_and_is_named<D: TestDb>(db: D) {
    log::capture();
    db.sql(EFFECTS).await;
    let fence = replica(&db, "web-1").await;
    let hangs =
        |n| -> TestJob<D> { job(format!("hangs:{n}"), |_| Box::pin(pending())).work(yearly()) };
    fence
        .admin()
        .pause_unknown_lease(&LEASE.parse().unwrap(), "until the slots are taken")
        .await
        .unwrap();
    let jobs = scheduler(&fence).concurrency(3).each(async || anyhow::Ok(0..8), hangs);
    tokio::join!(jobs.job(|| writing::<D>(LEASE, yearly())).run(), async {
        is_logged("2 of 3 slots are held, by closure on hangs:").await;
        fence.admin().resume(&LEASE.parse().unwrap(), "why").await.unwrap();
        await_rows(&db, BILLED, &["1"]).await;
        eventually("the status names the cause", async || {
            let page = fence.admin().status(&Default::default()).await.unwrap();
            let causes = page.leases.into_iter().flat_map(|it| it.jobs).flat_map(|it| it.cause);
            causes.filter(|it| it.starts_with("waiting for a slot on web-1")).count() == 6
        })
        .await;
        fence.shutdown(Duration::ZERO).await;
    });
}

async fn requests_leave_a_slot<D: TestDb>(db: D) {
    db.sql(EFFECTS).await;
    let (fence, started) = (replica(&db, "a").await, Arc::new(Semaphore::new(0)));
    let counted = started.clone();
    let bill = move |n| -> TestJob<D> {
        let started = counted.clone();
        job(format!("tenant:{n}"), move |ctx| {
            Box::pin(async move {
                if ctx.period().is_err() {
                    started.add_permits(1);
                    pending::<()>().await;
                }
                write::<D>(ctx).await
            })
        })
        .work(yearly().required(false))
    };
    fence
        .admin()
        .pause_unknown_lease(&"tenant:5".parse().unwrap(), "until the requests run")
        .await
        .unwrap();
    scheduler(&fence).concurrency(3).each(async || anyhow::Ok(0..6), bill).spawn();
    await_rows(&db, BILLED, &["5"]).await;
    for n in 0..5 {
        fence.admin().trigger(&format!("tenant:{n}").parse().unwrap(), None, "why").await.unwrap();
    }
    within("two requests run", started.acquire_many(2)).await.unwrap().forget();
    fence.admin().resume(&"tenant:5".parse().unwrap(), "why").await.unwrap();
    await_rows(&db, BILLED, &["6"]).await;
    assert_eq!(started.available_permits(), 0);
}

async fn jobs_on_one_lease_take_turns<D: TestDb>(db: D) {
    let (fence, (started, mut starts)) = (replica(&db, "a").await, unbounded_channel());
    let (permits, lists) = (Arc::new(Semaphore::new(0)), Arc::new(Mutex::new(vec!["busy"])));
    let (listed, gate) = (lists.clone(), permits.clone());
    // Each has a backlog, so it is due again as soon as it ends.
    let behind = move |name: &'static str| -> TestJob<D> {
        let (started, permits) = (started.clone(), gate.clone());
        let offset = Duration::from_secs(name.len() as u64);
        let work = Work::every(HOUR, offset).name(name).catch_up(50).starts("2020-01-01");
        job(LEASE, move |_| {
            _ = started.send(name);
            Box::pin(async move { Ok(permits.acquire().await.map(|permit| permit.forget())?) })
        })
        .work(work)
    };
    let list = move || std::future::ready(anyhow::Ok(listed.lock().unwrap().clone()));
    let mut replica = fence.scheduler().each(list, behind).stepped();
    let mut order = Vec::new();
    tokio::select! {
        () = replica.step() => unreachable!(),
        first = starts.recv() => order.extend(first),
    }
    lists.lock().unwrap().push("other");
    tokio::join!(replica.step(), async {
        await_rows(&db, "SELECT count(*) FROM fenced_job_schedules", &["2"]).await;
        for _ in 0..12 {
            permits.add_permits(1);
            order.extend(within("the next starts", starts.recv()).await);
        }
        fence.shutdown(Duration::ZERO).await;
    });
    assert!(order.iter().filter(|name| **name == "other").count() >= 4, "{order:?}");
    assert!(order[1..].iter().filter(|name| **name == "busy").count() >= 4, "{order:?}");
}

async fn a_waiting_request_starts_before_the_next_poll<D: TestDb>(db: D) {
    const REQUESTS: &str = "SELECT count(request_id) FROM fenced_job_work";
    log::capture();
    let (fence, other) = (replica(&db, "a").await, replica(&db, "b").await);
    let idle = |work: Work| -> TestJob<D> { job(LEASE, |_| Box::pin(async { Ok(()) })).work(work) };
    let triggered = || idle(yearly().starts("2200-01-01").name("triggered"));
    fence.scheduler().job(triggered).stepped().step().await;
    fence.admin().trigger(&LEASE.parse().unwrap(), None, "why").await.unwrap();

    let gate = Gate::new("the holder runs");
    let stop = gate.clone();
    let holder: TestJob<D> =
        job(LEASE, move |_| Box::pin(async move { stop.stop().map(Ok).await }));
    let jobs = fence.scheduler().poll_interval(HOUR).job(triggered);
    let (held, (), ()) = tokio::join!(
        other.run(holder),
        async {
            gate.reached().await;
            // This job is planned every few seconds until it has had the lease.
            jobs.job(|| idle(Work::once("due").name("due"))).run().await;
        },
        async {
            is_logged("lease contended").await;
            gate.open();
            await_rows(&db, REQUESTS, &["0"]).await;
            await_rows(&db, "SELECT 1 FROM fenced_job_done WHERE work_key = 'due'", &["1"]).await;
            fence.shutdown(HOUR).await;
        }
    );
    held.unwrap();
}

/// `waiting` is planned while `holder` has the lease, and that plan arrives after the release.
async fn a_release_during_a_plan_is_not_missed<D: TestDb>(db: D) {
    const DONE: &str = "SELECT count(*) FROM fenced_job_done WHERE work_key = 'waiting'";
    const HELD: &str = "SELECT count(*) FROM fenced_job_leases WHERE leased_until > now()";
    const BLOCKED: &str = "SELECT least(count(*), 1) FROM pg_stat_activity
                           WHERE datname = current_database() AND wait_event_type = 'Lock'";
    for is_triggered in [false, true] {
        let db = db.another().await;
        let (fence, gate) = (replica(&db, "a").await, Gate::new("the holder runs"));
        let names = Mutex::new(vec!["holder"]);
        let named = |name: &'static str| -> TestJob<D> {
            let (gate, future) = (gate.clone(), yearly().starts("2200-01-01"));
            let holder = job(LEASE, move |_| Box::pin(async move { gate.stop().map(Ok).await }));
            match name {
                "holder" => holder.work(if is_triggered { future } else { yearly() }.name(name)),
                "waiting" => job(LEASE, |_| Box::pin(async { Ok(()) })).work(Work::once(name)),
                _ => writing::<D>(name, future),
            }
        };
        let list = || std::future::ready(anyhow::Ok(names.lock().unwrap().clone()));
        let mut replica = fence.scheduler().each(list, named).stepped();
        if is_triggered {
            replica.step().await;
            fence.admin().trigger(&LEASE.parse().unwrap(), None, "why").await.unwrap();
        }
        tokio::select! {
            () = replica.step() => unreachable!(),
            () = gate.reached() => {}
        }

        // `slow` is in the same batch, and its registration waits for this session. `holder` leaves
        // the list, because its next plan would wake `waiting` too.
        *names.lock().unwrap() = vec!["waiting", "slow"];
        let mut session = db.session("lock").await;
        let insert = "INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, \
                      leased_until) VALUES ('slow', 'other', 1, 'epoch')";
        session.ok(format!("BEGIN; {insert}")).await;
        tokio::join!(replica.step(), async {
            await_rows(&db, BLOCKED, &["1"]).await;
            gate.open();
            await_rows(&db, HELD, &["0"]).await;
            fence.released().await;
            session.ok("ROLLBACK").await;
        });
        assert_eq!(db.int(DONE).await, 1, "triggered: {is_triggered}");
    }
}

/// Blocks its thread until the sender is dropped.
fn blocking<D: TestDb>(
    blocked: &Arc<Semaphore>,
    until: &Arc<Mutex<mpsc::Receiver<()>>>,
) -> TestJob<D> {
    let (blocked, until) = (blocked.clone(), until.clone());
    job("blocks", move |_| {
        Box::pin(async move {
            blocked.add_permits(1);
            _ = tokio::task::block_in_place(|| until.lock().unwrap().recv());
            Ok(())
        })
    })
    .work(yearly())
}

async fn a_spawned_job_may_block<D: TestDb>(db: D) {
    db.sql(EFFECTS).await;
    let (fence, (release, until)) = (replica(&db, "a").await, mpsc::channel());
    let (blocked, until) = (Arc::new(Semaphore::new(0)), Arc::new(Mutex::new(until)));
    let has_blocked = blocked.clone();
    fence
        .admin()
        .pause_unknown_lease(&LEASE.parse().unwrap(), "until the other job blocks")
        .await
        .unwrap();
    let jobs = scheduler(&fence).job(move || blocking::<D>(&blocked, &until));
    let running = jobs.job(|| writing::<D>(LEASE, yearly())).spawn();
    within("it blocks", has_blocked.acquire()).await.unwrap().forget();
    fence.admin().resume(&LEASE.parse().unwrap(), "why").await.unwrap();
    await_rows(&db, BILLED, &["1"]).await;
    drop(release);
    assert!(fence.shutdown(HOUR).await.is_empty());
    running.await.unwrap();
}

async fn a_job_that_blocks_the_scheduler_is_named<D: TestDb>(db: D) {
    log::capture();
    let fence = replica(&db, "a").await;
    let blocks = || -> TestJob<D> {
        job(LEASE, |_| {
            Box::pin(async {
                std::thread::sleep(Duration::from_secs(1));
                Ok(())
            })
        })
        .work(yearly())
    };
    scheduler(&fence).job(blocks).stepped().step().await;
    let line = log::here().into_iter().find(log::Line::reports_blocking);
    assert_eq!(line.unwrap().field("lease"), Some(LEASE));
}

async fn a_failed_query_is_retried_before_the_next_poll<D: TestDb>(db: D) {
    log::capture();
    db.sql(EFFECTS).await;
    let fence = replica(&db, "a").await;
    let trigger = "CREATE TRIGGER fails BEFORE INSERT ON fenced_job_history FOR EACH ROW";
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE FUNCTION fails() RETURNS trigger LANGUAGE plpgsql
               AS $$ BEGIN RAISE 'no'; END $$;
             {trigger} EXECUTE FUNCTION fails()"
        ),
        "sqlite" => format!("{trigger} BEGIN SELECT RAISE(ABORT, 'no'); END"),
        _ => format!("{trigger} SIGNAL SQLSTATE '45000'"),
    })
    .await;
    let jobs = fence.scheduler().poll_interval(HOUR).job(|| writing::<D>(LEASE, yearly()));
    tokio::join!(jobs.run(), async {
        is_logged("scheduled jobs are delayed").await;
        let table = if D::NAME == "postgres" { "ON fenced_job_history" } else { "" };
        db.sql(format!("DROP TRIGGER fails {table}")).await;
        await_rows(&db, BILLED, &["1"]).await;
        fence.shutdown(HOUR).await;
    });
}
