//! A command without an effect names the one that has, and the first screen shows the cause.

use std::time::Duration;

use fence_runtime::Work;
use fence_tests::{app::eventually, conformance, jobs::job, parked::HOUR, servers::TestDb};

use crate::support::{fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    postponed_work_has_a_command_that_wakes_it,
    jobs_shows_the_latest_failure,
    a_conflict_fails_the_check_until_it_is_dismissed,
    retire_warns_that_once_work_still_runs,
    retire_reports_the_unfinished_work_that_it_dismisses,
}

async fn postponed_work_has_a_command_that_wakes_it<D: TestDb>(db: D) {
    let service = db.fence().await;
    let url = &db.url();
    let payout = job("payout", |ctx| Box::pin(async move { Err::<(), _>(ctx.postpone(HOUR)) }));
    service.run(payout.work(Work::once("pay").name("pay_out").max_attempts(3))).await.unwrap_err();

    let wake = "is postponed. To start it, use `fence retry payout --key pay -m REASON`";
    let stop = "is postponed. To stop it for good, use `fence cancel payout pay -m REASON`";
    fence(url, "retry --job pay_out -y -m why", 0).has(&["Nothing changed", wake]);
    fence(url, "trigger payout -m why", 2).has(&["`fence retry LEASE --key KEY`"]);
    fence(url, "dismiss payout -y -m why", 0).has(&["Nothing changed", stop]);
    fence(url, "dismiss payout pay -y -m why", 2).has(&["not listed", stop]);
    fence(url, "revoke payout -y -m why", 0).has(&["no run held", stop]);
    fence(url, "rerun payout pay -y -m why", 2).has(&[wake]);
    assert_eq!(fence(url, "status", 0).count("postponed"), 1);
    fence(url, "retry payout --key pay --dry-run", 0).has(&["1 unit of work waiting"]);
    assert!(fence(url, "jobs --json", 0).each("jobs", "next_run")[0].is_string());

    // No scheduler has it, so it is only allowed to start.
    fence(url, "retry payout --key pay -y -m approved --wait", 1)
        .has(&["The service's next `run` can start pay", "pay is not done yet"])
        .lacks("cannot be retried");
    let payout = job("payout", |_| Box::pin(async { anyhow::Ok(()) }));
    service.run(payout.work(Work::once("pay").name("pay_out").max_attempts(3))).await.unwrap();
    fence(url, "retry payout --key pay -y -m again", 0).has(&["is done"]);
    for (command, code) in [("cancel payout pay", 1), ("dismiss payout", 0), ("revoke payout", 0)] {
        fence(url, &format!("{command} -y -m why"), code).has(&["`fence pause payout -m REASON`"]);
    }
    fence(url, "retire payout -m why", 0)
        .has(&["Nothing changed", "`fence pause payout -m REASON`"]);
}

#[tokio::test]
async fn running_work_needs_a_revocation_only_if_it_hangs() {
    let db = fence_tests::servers::sqlite().await;
    let service = db.fence().await;
    let payout = job("payout", |_| Box::pin(std::future::pending::<anyhow::Result<()>>()));
    let work = Work::once("pay").name("pay_out").max_attempts(3);
    let _run = service.start(payout.ttl(HOUR).work(work)).await.unwrap();
    let advice = "is running. If it hangs, use `fence revoke payout -m REASON`";
    fence(db.url(), "retry --job pay_out -y -m why", 0).has(&["Nothing changed", advice]);
}

async fn jobs_shows_the_latest_failure<D: TestDb>(db: D) {
    let service = db.fence().await;
    let url = &db.url();
    let failing = |lease: &str, work: Work| {
        let error = format!("{lease} is down");
        job(lease, move |_| Box::pin(async move { Err::<(), _>(anyhow::anyhow!(error)) }))
            .work(work)
    };
    let payout = Work::once("pay").name("pay_out").backoff(HOUR, HOUR).max_attempts(3);
    service.run(failing("bank", payout)).await.unwrap_err();
    service.run(failing("cache", Work::unnamed())).await.unwrap_err();
    let relay = move || failing("broker", Work::unnamed().name("relay").backoff(HOUR, HOUR));
    service.scheduler().continuous(relay).poll_interval(Duration::from_millis(20)).spawn();
    let failed = "SELECT count(*) FROM fenced_job_work WHERE job = 'relay' AND state = 'waiting'";
    eventually("the relay fails", async || db.int(failed).await == 1).await;

    fence(url, "jobs", 0).has(&[
        "on bank, attempt 1 of 3 failed: bank is down; next run in ",
        "on broker, attempt 1 failed: broker is down; next run in ",
        "on cache, last run failed: cache is down",
    ]);
    fence(url, "cancel broker -y -m why", 0)
        .has(&["\"relay\" is failing", "`fence pause broker -m REASON`"]);
    fence(url, "trigger broker -m repaired", 0).has(&["Requested a trigger of relay on broker."]);
    service.shutdown(HOUR).await;
}

async fn a_conflict_fails_the_check_until_it_is_dismissed<D: TestDb>(db: D) {
    db.fence().await;
    let url = &db.url();
    let now = now();
    let hour = crate::support::HOUR;
    db.sql(schedule("shared", now + hour)).await;
    for (job, other) in [("bill", "export"), ("export", "bill")] {
        db.sql(format!(
            "INSERT INTO fenced_job_live_names
             VALUES ('shared', '{job}', '{other}', 1, 0, {now} - {hour}, {now}, {now} + {hour})"
        ))
        .await;
    }
    fence(url, "status --check", 1).has(&["conflict: `bill` and `export`"]);
    fence(url, "status shared", 0).has(&["`renamed_from`", "another lease and a new `starts`"]);
    fence(url, "jobs", 0).has(&["conflict: two names"]);
    fence(url, "status --check --grace 2h", 0);
    // With a shorter grace period, the status reports a conflict earlier.
    db.sql("UPDATE fenced_job_live_names SET live_since = seen_at - 60000000").await;
    fence(url, "status --check --grace 5s", 1);
    fence(url, "dismiss shared --dry-run", 0).has(&["1 conflict"]);
    fence(url, "dismiss shared -y -m moved", 0).has(&["Dismissed 1 conflict of shared"]);
    fence(url, "status --check --grace 5s", 0);
    fence(url, "history shared", 0).has(&["the conflict of bill and export: moved"]);
}

async fn retire_warns_that_once_work_still_runs<D: TestDb>(db: D) {
    let service = db.fence().await;
    let pay = || Work::once("pay").name("pay_out").max_attempts(3);
    let failing = job("payout", |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("no bank")) }));
    service.run(failing.work(pay())).await.unwrap_err();

    fence(db.url(), "retire payout -m why", 0)
        .has(&["can still run", "`fence cancel payout pay -m REASON`"]);
    fence(db.url(), "retry payout --key pay -y -m why", 0).has(&["\"pay\" is retired"]);
    fence(db.url(), "cancel payout pay -y -m why", 0);
    let working = job("payout", |_| Box::pin(async { anyhow::Ok(()) }));
    service.run(working.work(pay())).await.unwrap_err();
    fence(db.url(), "retire payout -m why", 0).lacks("can still run");
}

async fn retire_reports_the_unfinished_work_that_it_dismisses<D: TestDb>(db: D) {
    let service = db.fence().await;
    let failing = job("payout", |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("no bank")) }));
    service.run(failing.work(Work::once("pay").max_attempts(1))).await.unwrap_err();

    fence(db.url(), "retire payout -m why", 0)
        .has(&["closed 1 unit of work without running", "Retired"]);
    // A retry would have no effect either.
    fence(db.url(), "rerun payout pay -y -m why", 2).has(&["is dismissed"]).lacks("fence retry");

    // `run` waits for the postponement, also of dismissed work.
    let waiting = job("payout", |ctx| Box::pin(async move { Err::<(), _>(ctx.postpone(HOUR)) }));
    service.run(waiting.work(Work::once("pay").max_attempts(1))).await.unwrap_err();
    fence(db.url(), "retry payout --key pay -y -m why", 0).has(&["--afresh"]);
    fence(db.url(), "rerun payout pay --afresh -y -m why", 0);
    let working = job("payout", |_| Box::pin(async { anyhow::Ok(()) }));
    service.run(working.work(Work::once("pay").max_attempts(1))).await.unwrap();
}
