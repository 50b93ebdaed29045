//! The three questions of the manual's page `operations`, with a real scheduler.

use std::time::Duration;

use fence_runtime::{Backend, FenceCtx, fenced_job};
use fence_tests::{app::eventually, conformance, servers::TestDb};

use crate::support::fence;

conformance! { on postgres, mysql: did_it_run_why_not_and_run_it_again }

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
    fence(db.url(), "status billing --check", 1).has(&["given_up", "never", "no exchange rate"]);
    let failures = fence(db.url(), "history billing --failed --since yesterday --json", 0);
    let keys = failures.has(&["no exchange rate"]).each("entries", "work_key");
    let day = &keys[0].as_str().unwrap()[..10];
    fence(db.url(), &format!("rerun tenant:7:billing {day} -y -m rates"), 0);
    recorded("succeeded").await;
    fence(db.url(), "history billing", 0).has(&["succeeded", "rerun", "rates"]);
    fence(db.url(), "status billing --check", 0).has(&["1 ok"]);
    scheduler.abort();
}
