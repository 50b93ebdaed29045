//! Attempts and backoff, which all replicas share.

use fence_tests::{conformance, log};

use super::*;

conformance! { on postgres, pgbouncer, mysql, mariadb, sqlite:
    replicas_back_off_together_and_give_up,
    a_crash_counts_and_a_deploy_does_not,
}

const TIME_PASSES: &str = "UPDATE fenced_job_work SET retry_at = retry_at - backoff";

async fn replicas_back_off_together_and_give_up<D: TestDb>(db: D) {
    log::capture();
    let replicas = [replica(&db, "a").await, replica(&db, "b").await];
    for work in [yearly(), Work::once("2027-03"), Work::unnamed()] {
        let (lease, work) = (log::lease("retried"), work.backoff(HOUR, HOUR * 3).max_attempts(3));
        for (attempts, hours) in [(1, 1.0), (2, 2.0), (3, 3.0), (3, 3.0)] {
            for fence in &replicas {
                repeat_once::<D>(fence, failing::<D>(&lease, work.clone())).await;
            }
            assert_eq!(rows(&db, RUNS).await, ["failed 1", "failed 2", "failed 3"][..attempts]);
            let delay = db.int("SELECT backoff FROM fenced_job_work").await as f64 / 3.6e9;
            assert!((hours * 0.89..=hours).contains(&delay), "{delay}");
            db.sql(TIME_PASSES).await;
        }
        assert_eq!(health(&replicas[0], &lease).await, Health::GivenUp);
        let given_up = "SELECT attempt FROM fenced_job_history WHERE outcome = 'given_up'";
        assert_eq!(rows(&db, given_up).await, ["3"]);
        assert_eq!(
            log::about(&lease).iter().filter(|it| it.message.starts_with("work given up")).count(),
            1
        );
        // `run` starts at once.
        let repaired = job(&lease, |ctx| Box::pin(async { anyhow::Ok(ctx.attempt()) }));
        assert_eq!(replicas[0].run(repaired.work(work)).await.unwrap(), Some(4));
        replicas[0].released().await;
        assert_eq!(health(&replicas[0], &lease).await, Health::Ok);
        db.sql("DELETE FROM fenced_job_history").await;
    }
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work").await, 0);
}

async fn a_crash_counts_and_a_deploy_does_not<D: TestDb>(db: D) {
    let work = || yearly().backoff(HOUR, HOUR);
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let mut start = async |stops_itself: bool| {
        let (fence, started) = (replica(&db, "a").await, started.clone());
        let jobs = scheduler(&fence).job(move || -> TestJob<D> {
            let started = started.clone();
            job(LEASE, move |ctx| {
                Box::pin(async move {
                    started.send(ctx.attempt()).unwrap();
                    ctx.stopping().await;
                    anyhow::ensure!(!stops_itself, "half-way");
                    std::future::pending().await
                })
            })
            .work(work())
        });
        let running = tokio::spawn(jobs.run());
        assert_eq!(fence_tests::stepper::within("it starts", starts.recv()).await, Some(Some(1)));
        (fence, running)
    };
    for (stops_itself, grace) in [(true, HOUR), (false, Duration::ZERO)] {
        let (fence, running) = start(stops_itself).await;
        fence.shutdown(grace).await;
        running.await.unwrap();
    }
    let _crashed = start(false).await;
    // Its lease has only just expired, but a first crash gets no backoff.
    db.sql(format!("{TIME_PASSES}; UPDATE fenced_job_leases SET leased_until = acquired_at")).await;
    let other = replica(&db, "b").await;
    repeat_once::<D>(&other, failing::<D>(LEASE, work())).await;
    assert_eq!(rows(&db, RUNS).await, ["failed 1", "dropped 1", "lost 1", "failed 2"]);
}
