//! The local times of a period that runs after its job's time zone has changed.

use std::sync::{Arc, Mutex};

use fence_runtime::Work;
use fence_tests::{conformance, jobs::job};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, bill, lease},
};

conformance! { on sqlite: a_first_period_keeps_its_local_start_in_another_zone }

/// The clocks change in October, so the month starts with another offset than it ends with. In
/// November, Lagos has Berlin's offset.
async fn a_first_period_keeps_its_local_start_in_another_zone<D: Settable>(db: D) {
    let monthly = |zone| Work::cron("0 0 1 * *", zone).name("bill").required(true).max_attempts(1);
    for zone in ["Europe/London", "Africa/Lagos"] {
        let mut service = Service::new(db.another().await).await;
        service.fail(Some("no rates"));
        // On 16 October and 5 November.
        service.deploy(DAY * 210, &monthly("Europe/Berlin")).await;
        service.deploy(DAY * 20, &monthly("Europe/Berlin")).await;
        service.deploy(DAY, &monthly(zone)).await;

        let starts = Arc::new(Mutex::new(Vec::new()));
        let note_start = || -> Bill<D> {
            let starts = starts.clone();
            let job = job(LEASE, move |ctx| {
                let start = ctx.period().unwrap().previous_local().datetime();
                starts.lock().unwrap().push(start.to_string());
                Box::pin(async { Ok(()) })
            });
            job.work(monthly(zone))
        };
        service.admin.retry(&bill(), "why", |_| ()).await.unwrap();
        service.scheduler().job(note_start).run_due().await.unwrap();
        service.admin.rerun(&lease(), None, "2027-11", "why").await.unwrap();
        service.scheduler().job(note_start).run_due().await.unwrap();
        assert_eq!(*starts.lock().unwrap(), ["2027-10-01T00:00:00"; 2], "{zone}");
    }
}
