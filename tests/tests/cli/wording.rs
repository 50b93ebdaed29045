//! Reports and hints in situations that resemble each other.

use fence_runtime::{Error, Work, admin::Selector};
use fence_tests::{
    conformance,
    jobs::job,
    rows,
    servers::{TestDb, sqlite},
};

use crate::support::{HOUR, fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_delayed_job_has_one_next_run,
    unfinished_and_given_up_leases_are_counted_apart,
}

/// A period has ended and waits for its delay, which ends before the previous period's backoff.
async fn a_delayed_job_has_one_next_run<D: TestDb>(db: D) {
    let admin = db.fence().await.admin();
    let now = now();
    db.sql(schedule("a", now + 24 * HOUR)).await;
    let delay = format!("schedule_id=1, start_delay={}", 5 * HOUR / 2);
    db.sql(rows::insert("delays", "a", &delay)).await;
    let failed = "attempts=1, owner_token='o', outcome='failed: no rates'";
    db.sql(rows::work("a", &format!("{failed}, retry_at={}", now + 9 * HOUR))).await;
    db.sql(rows::work("a", &format!("work_key='l', ordinal=1, period_end={now}"))).await;
    let job = admin.jobs(&Selector::all()).await.unwrap().jobs.remove(0);
    assert_eq!(job.latest_failure.unwrap().next_run, job.next_run);
    assert_eq!(fence(db.url(), "jobs", 0).count("in 2h"), 2);
}

async fn unfinished_and_given_up_leases_are_counted_apart<D: TestDb>(db: D) {
    db.fence().await;
    let lease = |name: &str, work: &str| {
        format!("{}; {}", schedule(name, now() + HOUR), rows::work(name, work))
    };
    db.sql(lease("a", rows::UNFINISHED)).await;
    db.sql(lease("b", rows::DROPPED)).await;
    db.sql(lease("c", rows::DROPPED)).await;
    for command in ["jobs", "status", "status --limit 1"] {
        fence(db.url(), command, 0).has(&["1 unfinished, 2 given up"]);
    }
}

#[tokio::test]
async fn the_lists_show_why_a_terminal_write_failed() {
    let db = sqlite().await;
    db.sql("CREATE TABLE invoices (state TEXT, tenant TEXT, month TEXT)").await;
    let write = "UPDATE invoices SET state = 'sent' WHERE tenant = 'alba' AND month = '2027-03'";
    let bill = job("billing:alba", move |ctx| {
        Box::pin(ctx.transaction(async move |tx| tx.terminal(sqlx::query(write)).await.map(drop)))
    });
    db.fence().await.run(bill).await.unwrap_err();
    db.sql(schedule("other", now() + HOUR)).await;
    for command in ["jobs", "status"] {
        fence(db.url(), command, 0).has(&["changed no row: none matches"]);
    }
}

#[tokio::test]
async fn resuming_a_lease_names_the_pauses_that_remain() {
    let db = sqlite().await;
    let admin = db.fence().await.admin();
    db.sql(schedule("a", now() + HOUR)).await;
    admin.pause_unknown_job("audit", "why").await.unwrap();
    admin.pause_job("bill", "why").await.unwrap();
    let resume = || fence(db.url(), "resume a -m why", 0);
    resume().has(&["`fence resume --job bill -m REASON`"]).lacks("audit").lacks("--all");
    admin.resume_job("bill", "why").await.unwrap();
    admin.pause_all("why").await.unwrap();
    resume().has(&["`fence resume --all"]).lacks("--job");
}

#[tokio::test]
async fn a_rerun_of_cancelled_work_with_steps_calls_it_cancelled() {
    let db = sqlite().await;
    let service = db.fence().await;
    let payout = job("account", |ctx| {
        Box::pin(async move {
            ctx.step("debit", async |_| Ok::<_, Error>(())).await?;
            Err::<(), _>(anyhow::anyhow!("the bank is down"))
        })
    });
    service.run(payout.work(Work::once("pay").max_attempts(5))).await.unwrap_err();
    fence(db.url(), "cancel account pay -y -m why", 0);
    fence(db.url(), "rerun account pay -y -m why", 2).has(&["cancelled"]).lacks("dismissed");
    let lease = "account".parse().unwrap();
    let error = service.admin().rerun(&lease, None, "pay", "why").await.unwrap_err();
    assert!(error.to_string().contains("was cancelled after"), "{error}");
}
