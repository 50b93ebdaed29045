//! The age of a job's oldest required work.

pub mod random;

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, bill, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_period_ages_from_its_end_and_its_delay,
    a_postponed_period_has_an_age_and_a_bar,
    work_ages_from_its_latest_step,
    a_rerun_ages_from_its_request,
    a_payout_without_a_step_keeps_its_age_once_it_has_a_deadline,
}

fn weekly() -> Work {
    Work::cron("0 2 * * SAT", "UTC").name("bill").required(true)
}

impl<D: Settable> Service<D> {
    /// In whole hours. `None` if no required work is due.
    async fn age(&self) -> Option<u64> {
        let page = self.admin.jobs(&Selector::all().job("bill")).await.unwrap();
        let job = page.jobs.first().filter(|it| it.oldest_work_since.is_some())?;
        Some(page.oldest_work_age(job).as_secs() / 3600)
    }

    async fn run_replica(&self, job: impl Fn() -> Bill<D> + Send + Sync) {
        let mut replica = self.scheduler().job(&job).stepped();
        for _ in 0..2 {
            self.wait(Duration::from_secs(1)).await;
            replica.step().await;
            self.fence.released().await;
        }
    }
}

/// Passes this step if there is one, and then postpones its work by half an hour.
fn postpones<D: Settable>(work: &Work, step: Option<&'static str>) -> Bill<D> {
    let postpones = job(LEASE, move |ctx| {
        Box::pin(async move {
            if let Some(step) = step {
                ctx.step(step, async |_| anyhow::Ok(())).await?;
            }
            Err(ctx.postpone(HOUR / 2).into())
        })
    });
    postpones.work(work.clone())
}

/// The period ends at 02:00, an hour and a half after the start.
async fn a_period_ages_from_its_end_and_its_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = weekly().delay(HOUR * 3);
    service.work(&work).await;
    service.work_for(1, &daily().name("bill").required(false)).await;
    service.wait(HOUR * 3).await;
    assert_eq!(service.age().await, None, "without a row");
    service.work(&work).await;
    assert_eq!(service.age().await, None, "with a row");
    service.wait(HOUR * 4).await;
    assert_eq!(service.age().await, Some(2));

    service.fail(Some("no rates"));
    service.work(&work).await;
    service.wait(DAY).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    service.work(&work).await;
    assert_eq!(service.age().await, Some(26));
    service.fail(None);
    service.wait(HOUR).await;
    service.work(&work).await;
    assert_eq!(service.age().await, None);

    // No replica stores the next period, and the pause keeps the job from being overdue.
    service.admin.pause_job("bill", "why").await.unwrap();
    service.wait(DAY * 7).await;
    assert_eq!((service.age().await, service.summary().await.health), (Some(27), Health::Paused));
    service.admin.retire_selected(&bill(), "why", |_| ()).await.unwrap();
    assert_eq!(service.age().await, None);
}

async fn a_postponed_period_has_an_age_and_a_bar<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fail(Some("no rates"));
    for _ in 0..4 {
        service.work(&weekly()).await;
        service.wait(DAY).await;
    }
    service.run_replica(|| postpones::<D>(&weekly(), None)).await;
    assert_eq!((service.age().await, service.summary().await.health), (Some(94), Health::Ok));
    let periods = service.admin.recent_periods("bill").await.unwrap().periods;
    let bars = Vec::from_iter(periods.iter().map(|it| (&*it.work_key, it.waiting, it.total())));
    assert_eq!(bars, [("2027-03-20T02:00:00", 1, 0)]);
}

async fn work_ages_from_its_latest_step<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = Work::once("pay").name("bill");
    for (step, age) in [("debit", 0), ("debit", 24), ("debit", 48), ("credit", 0), ("credit", 24)] {
        service.run_replica(|| postpones::<D>(&work, Some(step))).await;
        assert_eq!(service.age().await, Some(age), "after {step}");
        service.wait(DAY).await;
    }
}

async fn a_rerun_ages_from_its_request<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&weekly()).await;
    service.wait(DAY).await;
    service.work(&weekly()).await;
    service.wait(DAY * 3).await;
    service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
    service.wait(HOUR * 2).await;
    // A rerun is required once it has begun a step.
    let fails_in_a_step = || {
        let fails: Bill<D> = job(LEASE, |ctx| {
            Box::pin(ctx.step("debit", async |_| Err(anyhow::anyhow!("no rates"))))
        });
        fails.work(weekly())
    };
    service.run_replica(fails_in_a_step).await;
    assert_eq!(service.age().await, Some(2));
}

async fn a_payout_without_a_step_keeps_its_age_once_it_has_a_deadline<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = Work::once("pay").name("bill");
    service.fail(Some("no rates"));
    // The second attempt stores the deadline, which is an hour after the first failure's backoff.
    for age in [0, 0, 23, 47] {
        service.work(&work).await;
        assert_eq!(service.age().await, Some(age));
        service.wait(DAY).await;
    }
}
