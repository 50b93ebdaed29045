//! An outage fails an occurrence between two steps, and lasts until later ones are due.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::Work;
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::Gate};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    half_done_work_continues_after_an_outage,
    half_done_work_that_started_late_continues_too,
    half_done_work_precedes_untried_occurrences,
}

/// The occurrence of 03-20 starts `late`, and fails two days later. It has `failures` in all.
/// Returns the day of each attempt.
async fn attempts<D: Settable>(db: D, work: Work, late: Duration, failures: u32) -> Vec<String> {
    let service = Service::new(db).await;
    let work = work.backoff(HOUR, HOUR);
    let days = Arc::new(Mutex::new(Vec::new()));
    let outage = Gate::new("between two steps");
    let bill = || -> Bill<D> {
        let days = days.clone();
        let outage = outage.clone();
        let job = job(LEASE, move |ctx| {
            Box::pin(async move {
                let day = &ctx.work_key().unwrap()[5..10];
                days.lock().unwrap().push(day.to_owned());
                ctx.step("debit", async |_| anyhow::Ok(())).await?;
                if day == "03-20" && ctx.attempt() == Some(1) {
                    outage.stop().await;
                }
                anyhow::ensure!(day != "03-20" || ctx.attempt() > Some(failures), "no connection");
                Ok(())
            })
        });
        job.work(work.clone())
    };
    service.work(&work).await;
    service.wait(HOUR * 2 + late).await;
    let (first, ()) = tokio::join!(service.fence.run(bill()), async {
        outage.reached().await;
        service.wait(DAY * 2).await;
        outage.open();
    });
    first.unwrap_err();
    // Each run does one occurrence, and starts after any backoff has ended.
    for _ in 0..5 {
        service.fence.released().await;
        service.wait(HOUR * 2).await;
        _ = service.fence.run(bill()).await;
    }
    days.lock().unwrap().clone()
}

async fn half_done_work_continues_after_an_outage<D: Settable>(db: D) {
    // After a second failure, it is given up.
    for failures in [1, 9] {
        let days = attempts(db.another().await, daily(), Duration::ZERO, failures).await;
        assert_eq!(days, ["03-20", "03-20", "03-22"]);
    }
}

async fn half_done_work_that_started_late_continues_too<D: Settable>(db: D) {
    let mut days = attempts(db, daily().catch_up(1), DAY, 1).await;
    days.sort();
    assert_eq!(days, ["03-20", "03-20", "03-22", "03-23"]);
}

/// After its second failure, it no longer delays them.
async fn half_done_work_precedes_untried_occurrences<D: Settable>(db: D) {
    let days = attempts(db, daily().catch_up(5), Duration::ZERO, 2).await;
    assert_eq!(days, ["03-20", "03-20", "03-21", "03-22", "03-20"]);
}
