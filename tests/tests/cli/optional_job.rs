//! An incident of a job that is not required, from its status to its repair.

use std::{process::Command, time::Duration};

use anyhow::anyhow;
use fence_runtime::Work;
use fence_tests::{
    conformance, fence_program,
    jobs::job,
    rows,
    servers::{TestDb, sqlite},
};

use crate::support::{HOUR, fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb: the_status_shows_the_next_run }

const CAUSE: &str = "Field `reason` does not have a default value";

/// One period is given up, and the latest waits for a retry after the next one's start.
async fn add_failing_job<D: TestDb>(db: &D) {
    db.fence().await;
    db.sql(schedule("billing", now() + 5 * HOUR / 2)).await;
    db.sql(rows::work("billing", &format!("{}, work_key='j'", rows::DROPPED))).await;
    let context = "could not expire the bans: error returned from database: 1364 (HY000)";
    let attempt = format!("attempts=1, owner_token='o', outcome='failed: {context}: {CAUSE}'");
    db.sql(rows::work("billing", &format!("{attempt}, retry_at={}", now() + 9 * HOUR))).await;
}

async fn the_status_shows_the_next_run<D: TestDb>(db: D) {
    add_failing_job(&db).await;
    fence(db.url(), "jobs", 0).has(&["given up", "; next run in 2h"]).lacks("retry");
}

#[tokio::test]
async fn a_retry_in_the_past_is_due() {
    let db = sqlite().await;
    add_failing_job(&db).await;
    db.sql(format!("UPDATE fenced_job_work SET retry_at = {}", now() - HOUR)).await;
    for command in ["jobs", "status", "status billing"] {
        let shown = fence(db.url(), command, 0);
        assert_eq!(shown.has(&["due 1h"]).count("due 1h"), shown.count(" ago"));
    }
}

#[tokio::test]
async fn the_status_shows_the_cause_of_a_long_error() {
    let db = sqlite().await;
    add_failing_job(&db).await;
    for context in [String::new(), "é".repeat(300)] {
        db.sql(format!("UPDATE fenced_job_work SET outcome = '{context}' || outcome")).await;
        for command in ["jobs", "status --check"] {
            fence(db.url(), command, i32::from(command != "jobs")).has(&[CAUSE]);
        }
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_shell_can_run_the_advice() {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let long = "x".repeat(190);
    for name in ["billing", "Ann's $shop; *", "-7", &long] {
        for work in [Work::every(YEAR, Duration::ZERO), Work::once(name).max_attempts(3)] {
            let db = sqlite().await;
            let service = db.fence().await;
            let failing = |work: Work| {
                job(name, |_| Box::pin(async { Err::<(), _>(anyhow!("no rates")) }))
                    .work(work.backoff(YEAR, YEAR))
            };
            let replica = service.scheduler().job(|| failing(work.clone().name("bill")));
            let other = || failing(Work::every(YEAR / 5, Duration::ZERO).name("other"));
            replica.job(other).run_due().await.unwrap();

            let shown = fence(db.url(), "retry --job bill -y -m fixed", 0);
            let advice = shown.lacks("LEASE").lacks("KEY").advice();
            let script = format!("fence() {{ c=$1; shift; \"$0\" $c -y \"$@\"; }}; {advice}");
            let mut shell = Command::new("sh");
            shell.args(["-c", &script]).arg(fence_program()).env("DATABASE_URL", db.url());
            let output = shell.output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success() && text.contains("Requested a"), "{output:?}");
        }
    }
}
