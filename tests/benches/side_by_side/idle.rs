//! What schedules cost that are not due, and how soon a job starts beside them.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use fence_tests::{
    proxy::Mode,
    servers::{PostgresDb, TestDb},
};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    runner::sorted,
    variant::{Variant, program},
};

const OBSERVED: Duration = Duration::from_secs(20);
const TIMED_RUNS: usize = 200;

pub async fn compare(db: PostgresDb, releases: &[String]) {
    let programs = Vec::from_iter(releases.iter().map(|release| program(release, false)));
    for tenants in [10_000, 100_000] {
        let lines = join_all(programs.iter().map(|program| idle(&db, program, tenants))).await;
        for (release, line) in releases.iter().zip(lines) {
            println!("{release}, {tenants} schedules: {line}");
        }
    }
    let lines = join_all(programs.iter().map(|program| start_delay(&db, program))).await;
    for (release, line) in releases.iter().zip(lines) {
        println!("{release}: {line}");
    }
}

async fn idle(db: &PostgresDb, program: &Path, tenants: usize) -> String {
    let small = Variant::start(db.another().await, program, ("idle", 10), None).await;
    let large = Variant::start(db.another().await, program, ("idle", tenants), Some(Mode::Pass));
    let large = large.await;
    let took = registration(&large, tenants).await;
    sleep(Duration::from_secs(2)).await;
    let before = large.statements();
    sleep(OBSERVED).await;
    let rate = (large.statements() - before) as f64 / OBSERVED.as_secs_f64();
    let bytes = large.resident_bytes().saturating_sub(small.resident_bytes()) / tenants;
    format!("registered in {took:.0?}, {rate:.1} statements/s, {bytes} bytes each")
}

async fn start_delay(db: &PostgresDb, program: &Path) -> String {
    let mut variant = Variant::start(db.another().await, program, ("timed", 10_000), None).await;
    let took = registration(&variant, 10_000).await;
    // Five jobs run each second. Those during any variant's registration do not count.
    for _ in 0..5 * (took.as_secs() + 5) {
        variant.next_figure().await;
    }
    let mut millis = Vec::new();
    for _ in 0..TIMED_RUNS {
        millis.push(variant.next_figure().await / 1e3);
    }
    let millis = sorted(millis.into_iter());
    let [median, p99] = [50, 99].map(|percent| millis[TIMED_RUNS * percent / 100 - 1]);
    format!("start after the due time: median {median:.1} ms, p99 {p99:.1} ms")
}

async fn registration(variant: &Variant<PostgresDb>, tenants: usize) -> Duration {
    let start = Instant::now();
    while variant.db.int("SELECT count(*) FROM fenced_job_schedules").await < tenants as i64 {
        sleep(Duration::from_millis(500)).await;
    }
    start.elapsed()
}
