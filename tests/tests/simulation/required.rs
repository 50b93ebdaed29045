//! Whether a scheduled job's periods count is known before its first run.

use std::time::Duration;

use fence_runtime::{
    Backend, Error, ErrorKind, FenceCtx, FencedJob, LeaseOptions, Period, RunError, Start, Work,
    admin::Health, fenced_job,
};
use fence_tests::{conformance, owner::Named, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, daily},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_call_in_the_body_counts_before_any_run,
    a_required_credit_is_listed_and_gets_no_extra_run,
    a_computed_catch_up_counts_whatever_its_value,
    other_jobs_stay_optional,
    periods_that_the_last_release_made_required_stay_so,
    a_sweep_that_keeps_failing_is_overdue,
}

fn period_of<DB: Backend, L>(ctx: &FenceCtx<DB, L>) -> Result<Period, Error> {
    ctx.period()
}

#[fenced_job(lease = "body", cron = "0 2 * * *")]
async fn in_body<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period().map(drop)
}

#[fenced_job(lease = "credit", cron = "0 2 * * *", required = true)]
async fn credit<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.complete(async |_| Ok(())).await
}

#[fenced_job(lease = "computed", cron = "0 2 * * *", catch_up = *count)]
async fn computed<DB: Backend>(ctx: &FenceCtx<DB>, count: u32) -> Result<(), Error> {
    ctx.complete(async |_| Ok(())).await
}

#[fenced_job(lease = "sweep", every = "1d")]
async fn sweep<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.transaction(async |_| Ok(())).await
}

#[fenced_job(lease = "optional", every = "1d", required = false)]
async fn optional<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period().map(drop)
}

#[fenced_job(lease = "optional:helper", every = "1d", required = false)]
async fn optional_helper<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    period_of(ctx).map(drop)
}

/// Runs what is due now, and again in a new process after a downtime of five periods.
async fn miss_periods<D: Settable, J: FencedJob<Db = D::Db>>(
    service: &mut Service<D>,
    job: impl Fn() -> J + Send + Sync,
) {
    service.scheduler().job(&job).run_due().await.unwrap();
    service.wait(DAY * 6).await;
    service.restart().await;
    assert_eq!(service.scheduler().job(&job).run_due().await.unwrap().succeeded, 1);
}

async fn assert_missed<D: Settable>(service: &Service<D>, periods: usize) {
    let listed = service.listed().await;
    assert_eq!(listed.len(), periods, "{listed:?}");
    assert!(listed.iter().all(|row| row.contains("missed x1")), "{listed:?}");
}

async fn a_call_in_the_body_counts_before_any_run<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    miss_periods(&mut service, in_body).await;
    assert_missed(&service, 5).await;
}

async fn a_required_credit_is_listed_and_gets_no_extra_run<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    miss_periods(&mut service, credit).await;
    assert_missed(&service, 5).await;
    let trigger = service.admin.trigger(&"credit".parse().unwrap(), None, "again").await;
    assert!(trigger.unwrap_err().to_string().contains("has no extra runs"));
}

async fn a_computed_catch_up_counts_whatever_its_value<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    miss_periods(&mut service, || computed(0)).await;
    assert_missed(&service, 5).await;
}

async fn other_jobs_stay_optional<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    miss_periods(&mut service, sweep).await;
    miss_periods(&mut service, optional).await;
    miss_periods(&mut service, optional_helper).await;
    assert_eq!(service.listed().await, [""; 0]);
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_period_readers").await, 0);
}

async fn periods_that_the_last_release_made_required_stay_so<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("no rates"));
    service.work(&daily()).await;
    service.deploy(HOUR * 2, &daily()).await;
    // Release 0.11.0 has stored this after a run whose helper read the period.
    let learned = "
        INSERT INTO fenced_job_period_readers (lease_name, schedule_id)
            SELECT lease_name, schedule_id FROM fenced_job_schedules;
        UPDATE fenced_job_schedules SET required = 1;
        UPDATE fenced_job_work SET required = 1";
    service.db.sql(learned).await;

    service.fail(None);
    service.deploy(DAY * 2, &daily().required(false)).await;
    let listed = service.listed().await;
    assert_eq!(listed.len(), 2, "{listed:?}");
    assert!(listed[0].contains("given_up x1") && listed[1].contains("missed x1"), "{listed:?}");
    service.deploy(DAY * 3, &daily().required(false)).await;
    assert_eq!(service.listed().await, listed, "later periods are optional");
}

async fn a_sweep_that_keeps_failing_is_overdue<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let monthly = Work::cron("0 1 20 * *", "UTC");
    service.work(&monthly).await;
    service.fail(Some("the archive is full"));
    for failures in 1..=15 {
        service.wait(HOUR).await;
        service.work(&monthly).await;
        let expected = if failures < 8 { Health::Failing } else { Health::Overdue };
        assert_eq!(service.status(LEASE).await.0, expected, "after {failures} failures");
        assert_eq!(service.admin.check().await.unwrap().is_ok(), failures < 8);
    }
    service.fail(None);
    service.admin.trigger(&LEASE.parse().unwrap(), None, "fixed").await.unwrap();
    service.work(&monthly).await;
    assert!(service.admin.check().await.unwrap().is_ok());
}

struct ByHand<DB>(Work, std::marker::PhantomData<fn() -> DB>);

impl<DB: Backend> FencedJob for ByHand<DB> {
    type Db = DB;
    type Lease = Named;
    type Output = ();
    type Error = Error;

    fn name(&self) -> &'static str {
        "by_hand"
    }

    fn lease(&self) -> Named {
        Named(LEASE.into())
    }

    fn options(&self) -> LeaseOptions {
        LeaseOptions::new()
    }

    fn work(&self) -> Work {
        self.0.clone()
    }

    async fn run(self, _: &FenceCtx<DB, Named>, _: Start) -> Result<(), Error> {
        Ok(())
    }
}

#[tokio::test]
async fn a_schedule_without_the_macro_must_state_it() {
    let service = Service::new(fence_tests::servers::sqlite().await).await;
    let run = async |work| service.fence.run(ByHand(work, Default::default())).await;
    let every_day = || Work::every(DAY, Duration::ZERO);
    for work in [every_day(), daily()] {
        let Err(RunError::Fence(error)) = run(work).await else { panic!("it was accepted") };
        assert_eq!(error.kind(), ErrorKind::Config);
        let message = error.to_string();
        assert!(message.contains(".required(true)") && message.contains(".required(false)"));
    }
    for work in [every_day().required(false), every_day().required(true), every_day().catch_up(1)] {
        run(work).await.unwrap();
        service.wait(DAY).await;
    }
}
