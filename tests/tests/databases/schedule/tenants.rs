//! A job for each tenant.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use fence_runtime::{Error, fenced_job};
use fence_tests::{conformance, log};
use tokio::sync::Semaphore;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    replicas_share_tenants_that_come_and_go,
    no_failure_stops_another_job,
    it_acquires_only_what_it_can_start,
    jobs_may_borrow_and_be_methods,
}

async fn replicas_share_tenants_that_come_and_go<D: TestDb>(db: D) {
    db.sql(EFFECTS).await;
    let tenants = Arc::new(Mutex::new(0..80));
    for who in ["a", "b", "c"] {
        let tenants = tenants.clone();
        let list = move || std::future::ready(anyhow::Ok(tenants.lock().unwrap().clone()));
        let bill = |n| writing::<D>(&format!("tenant:{n}"), yearly());
        let jobs = scheduler(&replica(&db, who).await).reload_interval(POLL * 5);
        tokio::spawn(jobs.each(list, bill).run());
    }
    let effects = "SELECT count(*), count(DISTINCT lease) FROM effects";
    let active = "SELECT count(*) FROM fenced_job_schedules WHERE state = 'active'";
    // A busy machine can need more than one timeout for all runs, so every ten get their own.
    for count in (10..80).step_by(10) {
        let have_run = async || db.int("SELECT count(*) FROM effects").await >= count;
        eventually(&format!("{count} tenants have run"), have_run).await;
    }
    await_rows(&db, effects, &["80 80"]).await;
    *tenants.lock().unwrap() = 10..85;
    await_rows(&db, effects, &["85 85"]).await;
    await_rows(&db, active, &["75"]).await;
    *tenants.lock().unwrap() = 0..85;
    await_rows(&db, active, &["85"]).await;
    assert_eq!(rows(&db, RUNS).await, ["succeeded 1"; 85]);
}

async fn no_failure_stops_another_job<D: TestDb>(db: D) {
    log::capture();
    db.sql(EFFECTS).await;
    let (fence, loads) = (replica(&db, "a").await, AtomicUsize::new(0));
    let (lease, mended) = (log::lease("tenant"), Mutex::new(Work::cron("0 0 30 2 *", "UTC")));
    let list = || async {
        match loads.fetch_add(1, SeqCst) {
            0 => panic!("as a list may"),
            1 => Ok([1, 2, 3, 4, 5, 5]),
            _ => Err("the query failed"),
        }
    };
    let bill = |n| match n {
        1 => panic!("as a constructor may"),
        2 => job("2", |_| Box::pin(async { panic!("as a job may") })).work(yearly()),
        3 => failing::<D>("3", yearly()),
        4 => writing::<D>(&lease, Work::unnamed()),
        _ => writing::<D>(&lease, yearly()),
    };
    fence
        .admin()
        .pause_unknown_lease(&lease.parse().unwrap(), "until the list has failed")
        .await
        .unwrap();
    let jobs = scheduler(&fence)
        .reload_interval(POLL)
        .each(list, bill)
        .each(std::future::pending::<anyhow::Result<Vec<i32>>>, bill)
        .job(|| writing::<D>("edited", mended.lock().unwrap().clone()));
    tokio::join!(jobs.run(), async {
        eventually("the list fails", async || loads.load(SeqCst) > 3).await;
        fence.admin().resume(&lease.parse().unwrap(), "why").await.unwrap();
        let (admin, invalid) =
            (fence.admin().with_grace_period(Duration::ZERO), "edited".parse().unwrap());
        eventually("the invalid job is overdue", async || {
            admin.lease(&invalid).await.unwrap().is_some_and(|it| it.health == Health::Overdue)
        })
        .await;
        *mended.lock().unwrap() = Work::cron("0 0 29 2 *", "UTC");
        await_rows(
            &db,
            "SELECT count(*) FROM fenced_job_schedules WHERE schedule LIKE '0 0 29%'",
            &["1"],
        )
        .await;
        *mended.lock().unwrap() = Work::cron("0 0 1 1 *", "UTC");
        let stored = "SELECT schedule FROM fenced_job_schedules WHERE lease_name = 'edited'";
        await_rows(&db, stored, &["0 0 1 1 * UTC"]).await;
        await_rows(&db, "SELECT lease FROM effects WHERE lease <> 'edited'", &[&lease]).await;
        fence.shutdown(HOUR).await;
    });
    for part in ["has no schedule", "listed twice"] {
        assert!(log::about(&lease).iter().any(|line| line.message.contains(part)), "{part}");
    }
}

async fn it_acquires_only_what_it_can_start<D: TestDb>(db: D) {
    let (fence, permits) = (replica(&db, "a").await, Arc::new(Semaphore::new(0)));
    let waits = |n| -> TestJob<D> {
        let permits = permits.clone();
        let body = async move { Ok(permits.acquire().await.map(|permit| permit.forget())?) };
        job(format!("tenant:{n}"), |_| Box::pin(body)).work(yearly())
    };
    // With `POLL`, a waiting job's status is stored after 0.6 s. That outdates its plan, which is
    // kept for 1 s, and the acquire of an outdated plan takes the lease for a moment.
    let jobs = fence.scheduler().concurrency(3).each(async || anyhow::Ok(0..300), waits);
    let acquired = "SELECT count(*) FROM fenced_job_leases WHERE holder = 'a'";
    tokio::join!(jobs.run(), async {
        // Busy slots delay no registration. Each hundred has its own timeout, for a busy server.
        let registered = "SELECT count(*) FROM fenced_job_schedules";
        for count in [100, 200] {
            eventually("more jobs register", async || db.int(registered).await >= count).await;
        }
        await_rows(&db, registered, &["300"]).await;
        await_rows(&db, acquired, &["3"]).await;
        permits.add_permits(2);
        await_rows(&db, acquired, &["5"]).await;
        fence.shutdown(Duration::ZERO).await;
    });
    assert_eq!(db.int(acquired).await, 5);
}

#[derive(Default)]
struct Billing {
    runs: AtomicUsize,
}

impl Billing {
    async fn tenants(&self) -> Result<Vec<i64>, sqlx::Error> {
        Ok(vec![1, 2])
    }

    #[fenced_job(lease = "tenant:{tenant}", every = "365d")]
    async fn bill<DB: Backend>(&self, ctx: &FenceCtx<DB>, tenant: i64) -> Result<(), Error> {
        self.runs.fetch_add(1, SeqCst);
        ctx.check().await.map(drop)
    }
}

#[fenced_job(lease = "report", every = "365d")]
async fn report<DB: Backend>(
    ctx: &FenceCtx<DB>,
    billing: &Billing,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    billing.runs.fetch_add(1, SeqCst);
    Ok(ctx.check().await.map(drop)?)
}

async fn jobs_may_borrow_and_be_methods<D: TestDb>(db: D) {
    let (fence, shared) = (db.fence().await, Arc::new(Billing::default()));
    let billing = shared.clone();
    tokio::spawn(async move {
        let jobs = fence.scheduler().job(|| report(&billing));
        jobs.each(|| billing.tenants(), |tenant| billing.bill(tenant)).run().await;
    });
    eventually("all have run", async || shared.runs.load(SeqCst) >= 3).await;
}
