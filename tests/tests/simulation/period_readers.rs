//! A job that reads its period is required, because no later period covers a missed one.

use fence_runtime::{Backend, Error, FenceCtx, FencedJob, Period, fenced_job};
use fence_tests::conformance;

use crate::{
    clock::Settable,
    service::{DAY, Service},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_call_in_the_body_counts_before_any_run,
    a_call_in_a_helper_counts_after_a_restart,
    a_call_in_a_helper_counts_for_the_first_period,
    other_jobs_stay_optional,
}

fn period_of<DB: Backend, L>(ctx: &FenceCtx<DB, L>) -> Result<Period, Error> {
    ctx.period()
}

#[fenced_job(lease = "body", cron = "0 2 * * *")]
async fn in_body<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.period().map(drop)
}

#[fenced_job(lease = "helper", every = "1d")]
async fn in_helper<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    period_of(ctx).map(drop)
}

#[fenced_job(lease = "failing", every = "1d", max_attempts = 1)]
async fn failing<DB: Backend>(ctx: &FenceCtx<DB>) -> anyhow::Result<()> {
    period_of(ctx)?;
    anyhow::bail!("closed")
}

#[fenced_job(lease = "sweep", every = "1d")]
async fn sweep<DB: Backend>(_: &FenceCtx<DB>) -> Result<(), Error> {
    Ok(())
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

async fn a_call_in_a_helper_counts_after_a_restart<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    // The second round shows that a new process's plan has kept the job required.
    for periods in [5, 10] {
        miss_periods(&mut service, in_helper).await;
        assert_missed(&service, periods).await;
    }
    let trigger = service.admin.trigger(&"helper".parse().unwrap(), None, "again").await;
    assert!(trigger.unwrap_err().to_string().contains("has no extra runs"));
}

async fn a_call_in_a_helper_counts_for_the_first_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.scheduler().job(failing).run_due().await.unwrap();
    let listed = service.listed().await;
    assert!(matches!(&listed[..], [row] if row.contains("given_up x1")), "{listed:?}");
}

async fn other_jobs_stay_optional<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    miss_periods(&mut service, sweep).await;
    miss_periods(&mut service, optional).await;
    miss_periods(&mut service, optional_helper).await;
    assert_eq!(service.listed().await, [""; 0]);
}
