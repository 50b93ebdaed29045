//! The last success and the next run of a job that has several leases.

use fence_runtime::{Error, Work, admin::Selector};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::HOUR,
    servers::TestDb,
};

use crate::support::fence;

conformance! { on postgres, sqlite, mysql, mariadb:
    the_last_success_of_once_work_is_known_from_the_history,
    the_last_success_of_a_continuous_job_is_not_called_none,
    an_invalid_tenant_has_no_next_run,
    the_status_of_finished_once_work_names_the_history,
}

async fn the_last_success_of_once_work_is_known_from_the_history<D: TestDb>(db: D) {
    let item = |id: u8, result: Result<(), &'static str>| {
        let work = Work::once("send").name("mail").max_attempts(1);
        job(format!("item:{id}"), move |_| Box::pin(async move { result })).work(work)
    };
    let plain = db.fence().await;
    plain.run(item(1, Ok(()))).await.unwrap();
    plain.run(item(2, Err("refused"))).await.unwrap_err();
    fence(db.url(), "jobs --job mail", 0).has(&["unknown"]);

    let recording = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    recording.run(item(3, Ok(()))).await.unwrap();
    fence(db.url(), "jobs --job mail", 0).lacks("unknown");
    let shown = fence(db.url(), "jobs --job mail --json", 0).each("jobs", "last_success");
    assert_eq!(shown, fence(db.url(), "history item:3 --json", 0).each("entries", "ended_at"));
    fence(db.url(), "jobs --job mail --prefix item:2", 0).has(&["unknown"]);
}

async fn the_last_success_of_a_continuous_job_is_not_called_none<D: TestDb>(db: D) {
    let replica = db.fence().await;
    let consumer = || token_of("queue").work(Work::unnamed().name("consume"));
    replica.scheduler().continuous(consumer).stepped().step().await;
    replica.released().await;
    assert_eq!(db.int("SELECT count(succeeded_at) FROM fenced_job_leases").await, 1);
    fence(db.url(), "jobs --job consume", 0).has(&["unknown"]);
}

async fn an_invalid_tenant_has_no_next_run<D: TestDb>(db: D) {
    let replica = db.fence().await;
    let zones = async || Ok::<_, Error>(["UTC", "Mars"]);
    let bill = |zone: &str| token_of(zone).work(Work::cron("0 0 29 2 *", zone));
    assert_eq!(replica.scheduler().each(zones, bill).run_due().await.unwrap().rejected, 1);

    let page = replica.admin().jobs(&Selector::all()).await.unwrap();
    assert_eq!(page.jobs[0].leases, 2);
    assert!(page.jobs[0].next_run > Some(page.now), "{page:?}");
    fence(db.url(), "jobs", 0).has(&["`fence status` shows the cause"]);
}

async fn the_status_of_finished_once_work_names_the_history<D: TestDb>(db: D) {
    let replica = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    replica.run(token_of("payout:1").work(Work::once("pay").name("pay"))).await.unwrap();

    let shown = fence(db.url(), "status --job pay", 0);
    shown.has(&["No lease matches. One-off work that is done or closed is not listed by its job"]);
    assert_eq!(shown.advice(), "fence history --job pay");
    fence(db.url(), "history --job pay", 0).has(&["payout:1", "succeeded"]);

    // Another filter may be why nothing matches.
    for filters in ["--job pay --paused", "--job pay --retired", "payout --job pay", "--paused"] {
        fence(db.url(), &format!("status {filters}"), 0)
            .has(&["No lease matches."])
            .lacks("history");
    }
}
