//! The three questions of the manual's page `incidents`, with a real scheduler.

use std::time::{Duration, SystemTime};

use fence_runtime::{Backend, FenceCtx, admin::Selector, fenced_job};
use fence_tests::{app::eventually, conformance, servers::TestDb};

use crate::support::fence;

conformance! { on postgres, sqlite, mysql, mariadb:
    did_it_run_why_not_and_run_it_again,
    an_outage_fails_the_check_until_its_last_period_is_resolved,
}

#[fenced_job(lease = "tenant:7:billing", every = "365d", max_attempts = 1)]
async fn bill<DB: Backend>(ctx: &FenceCtx<DB>) -> anyhow::Result<()> {
    anyhow::ensure!(ctx.rerun_id().is_some(), "no exchange rate");
    Ok(())
}

async fn did_it_run_why_not_and_run_it_again<D: TestDb>(db: D) {
    let builder = db.builder(db.pool().clone()).history(Duration::from_hours(24));
    let service = builder.build().await.unwrap();
    let scheduler = service.scheduler().job(bill::<D::Db>).poll_interval(Duration::from_millis(50));
    let scheduler = tokio::spawn(scheduler.run());
    let recorded = async |outcome: &str| {
        let sql = format!("SELECT count(*) FROM fenced_job_history WHERE outcome = '{outcome}'");
        eventually(outcome, async || db.int(&sql).await == 1).await;
    };

    recorded("failed").await;
    fence(db.url(), "status billing --check", 1).has(&["given up", "never", "no exchange rate"]);
    let failures = fence(db.url(), "history billing --failed --since yesterday --json", 0);
    let keys = failures.has(&["no exchange rate"]).each("entries", "work_key");
    let day = &keys[0].as_str().unwrap()[..10];
    fence(db.url(), &format!("rerun tenant:7:billing {day} -y -m rates"), 0);
    recorded("succeeded").await;
    fence(db.url(), "history billing", 0).has(&["succeeded", "rerun", "rates"]);
    fence(db.url(), "status billing --check", 0).has(&["1 ok"]);
    let again = fence(db.url(), &format!("rerun tenant:7:billing {} -m twice", &day[..7]), 4);
    again.has(&[keys[0].as_str().unwrap(), "Period", "it had succeeded"]);
    scheduler.abort();
}

/// The provider is down for the first three of the four periods that are due.
#[fenced_job(
    lease = "tenant:{tenant}", every = "365d", starts = *since, catch_up = 3, max_attempts = 1
)]
async fn invoice<DB: Backend>(
    ctx: &FenceCtx<DB>,
    tenant: u32,
    since: SystemTime,
) -> anyhow::Result<()> {
    let is_down = ctx.period()?.next() <= SystemTime::now() && ctx.rerun_id().is_none();
    anyhow::ensure!(!is_down, "the provider returned 503");
    Ok(())
}

async fn an_outage_fails_the_check_until_its_last_period_is_resolved<D: TestDb>(db: D) {
    let service = db.builder(db.pool().clone()).default_ttl(Duration::from_hours(1));
    let service = service.build().await.unwrap();
    let since = SystemTime::now() - Duration::from_hours(4 * 365 * 24);
    let tenants = service.scheduler().each(async || anyhow::Ok(0..300), |it| invoice(it, since));
    let mut replica = tenants.stepped();
    while db.int("SELECT count(*) FROM fenced_job_done").await < 300 {
        replica.step().await;
    }
    let check = |code| fence(db.url(), "status --check", code);
    check(1).has(&["300 unfinished", "900 units of work unfinished"]);
    fence(db.url(), "unfinished tenant:299", 0).has(&[
        "given_up",
        "returned 503",
        "3 units",
        "Run it with `fence retry`",
    ]);
    let all = fence(db.url(), "unfinished --all --json", 0);
    assert_eq!((all.each("work", "lease").len(), &all.json()["total"]), (900, &900.into()));
    fence(db.url(), "unfinished tennant", 2);

    let mut dismissed = 0;
    for digit in 1..10 {
        let tenants = Selector::all().prefix(format!("tenant:{digit}"));
        dismissed += service.admin().dismiss_selected(&tenants, "why", |_| ()).await.unwrap();
    }
    assert_eq!(dismissed, 299 * 3);
    let keys = all.each("work", "work_key");
    fence(db.url(), "dismiss tenant:0 -m why", 4);
    for key in &keys[..2] {
        fence(db.url(), &format!("dismiss tenant:0 {} -y -m why", key.as_str().unwrap()), 0);
        check(1);
    }
    fence(db.url(), &format!("rerun tenant:0 {} -y -m why", keys[2].as_str().unwrap()), 0);
    check(1);
    replica.step().await;
    check(0).has(&["300 ok"]);
    fence(db.url(), "unfinished", 0).has(&["No work is unfinished"]);
}
