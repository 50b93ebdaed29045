//! Every report shows a run that is going on, whatever else is true of its job.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Error, Work, admin::Selector};
use fence_tests::{conformance, jobs::job, parked::HOUR, servers::TestDb, stepper::within};
use tokio::sync::Notify;

use crate::support::fence;

conformance! { on postgres, sqlite, mysql, mariadb: a_requested_run_of_a_paused_job }

async fn a_requested_run_of_a_paused_job<D: TestDb>(db: D) {
    let replica = db.fence().await;
    let (started, end) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let work = Work::every(Duration::from_hours(24 * 365), Duration::ZERO).name("mail");
    let idle = job("mailing", |_| Box::pin(async { Ok::<_, Error>(()) })).work(work.clone());
    replica.run(idle).await.unwrap();
    let mailing = || {
        let (started, end) = (started.clone(), end.clone());
        let body = async move {
            started.notify_one();
            end.notified().await;
            Ok::<_, Error>(())
        };
        job("mailing", |_| Box::pin(body)).work(work.clone()).ttl(HOUR)
    };
    replica.scheduler().job(mailing).run_due().await.unwrap();
    fence(db.url(), "trigger mailing -m why --yes", 0);
    fence(db.url(), "jobs", 0).has(&["1 request pending"]).lacks("running");

    let (counts, ()) = tokio::join!(replica.scheduler().job(mailing).run_due(), async {
        within("the run starts", started.notified()).await;
        replica.admin().pause_job("mail", "why").await.unwrap();
        fence(db.url(), "jobs", 0).has(&["1 paused", "running on 1"]).lacks("pending");
        let status = fence(db.url(), "status", 0);
        status.has(&["running; ", "1 running in all"]);
        fence(db.url(), "status mailing", 0).has(&["(paused, running)"]).lacks("Pending");
        fence(db.url(), "status --json", 0).has(&[r#""with_run":1"#]);
        end.notify_one();
    });
    counts.unwrap();
    replica.released().await;
    assert_eq!(replica.admin().jobs(&Selector::all()).await.unwrap().jobs[0].with_run, 0);
}
