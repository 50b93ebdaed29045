//! A job that is turned off passes the check, but never looks like a running one.

use std::time::Duration;

use fence_runtime::{Error, Work};
use fence_tests::{
    jobs::job,
    servers::{TestDb, sqlite},
};

use crate::support::fence;

#[tokio::test]
async fn every_report_says_that_it_is_disabled() {
    let db = sqlite().await;
    let work = Work::every(Duration::from_hours(6), Duration::ZERO).name("mail").required(true);
    let mailing = || {
        job("mailing", |_| Box::pin(async { Ok::<_, Error>(()) })).work(work.clone().enabled(false))
    };
    db.fence().await.scheduler().job(mailing).run_due().await.unwrap();

    for command in ["jobs", "status", "status mailing"] {
        fence(db.url(), command, 0).has(&["disabled"]).lacks("retired");
    }
    fence(db.url(), "status --check", 0).has(&["1 with a disabled job"]);
    fence(db.url(), "jobs --json", 0).has(&[r#""disabled":1"#]);
    fence(db.url(), "status --json", 0).has(&[r#""disabled":true"#]);
}
