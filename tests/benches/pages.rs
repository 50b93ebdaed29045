//! Does a page of leases or runs get slower as the tables grow tenfold?
//!
//! `cargo bench -p fence-tests --features servers --bench pages`, against the servers of the tests.

mod runner;

use std::time::{Duration, Instant, UNIX_EPOCH};

use fence_runtime::{
    LeaseName,
    admin::{HistoryOutcome, HistoryQuery, Selector, StatusQuery},
};
use fence_tests::servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb};

/// Each has a schedule and five runs. One lease in 1,000 is failing, and one run in 199 failed.
const LEASES: usize = 100_000;
/// Leases in one statement.
const BATCH: usize = 2000;
const FAR: &str = "4000000000000000";

enum Query {
    Status(StatusQuery),
    Counts,
    Jobs,
    History(HistoryQuery),
}

fn main() {
    runner::main(all());
}

async fn all() {
    measure("PostgreSQL", PostgresDb::open().await).await;
    measure("MySQL", MySqlDb::open().await).await;
    measure("MariaDB", MariaDb::open().await).await;
    measure("SQLite", SqliteDb::open().await).await;
}

fn queries(leases: usize) -> [(&'static str, Query); 13] {
    use Query::{Counts, History, Jobs, Status};
    let (status, history) = (StatusQuery::new, HistoryQuery::new);
    let middle = format!("tenant:{}", 1_000_000 + leases / 2);
    let halfway = UNIX_EPOCH + Duration::from_micros(leases as u64 * 5 / 2);
    [
        ("leases, first page", Status(status())),
        ("leases, middle page", Status(status().after(&middle))),
        ("leases, prefix", Status(status().prefix(&middle[..12]))),
        ("leases, search", Status(status().search("77"))),
        ("runs, first page", History(history())),
        ("runs, middle page", History(history().until(halfway))),
        ("runs, one lease", History(history().lease(&LeaseName::new(middle).unwrap()))),
        ("runs, failures", History(history().outcomes(HistoryOutcome::FAILURES))),
        ("full scan: attention", Status(status().attention())),
        ("full scan: counts", Counts),
        ("full scan: jobs", Jobs),
        ("full scan: no such name", Status(status().search("none"))),
        ("full scan: no such job", History(history().job("none"))),
    ]
}

async fn measure<D: TestDb>(name: &str, small: D) {
    let (large, started) = (small.another().await, Instant::now());
    let admins = [small.fence().await.admin(), large.fence().await.admin()];
    tokio::join!(fill(&small, LEASES / 10), fill(&large, LEASES));
    println!("\n{name}, filled in {:.0?}\n", started.elapsed());
    println!("| median, ms | a tenth | {LEASES} leases | ratio |\n|---|---|---|---|");
    for ((title, few), (_, many)) in queries(LEASES / 10).into_iter().zip(queries(LEASES)) {
        let (mut times, started) = ([Vec::new(), Vec::new()], Instant::now());
        while times[0].len() < 5 || started.elapsed() < Duration::from_millis(400) {
            for ((admin, query), times) in admins.iter().zip([&few, &many]).zip(&mut times) {
                let started = Instant::now();
                match query {
                    Query::Status(query) => _ = admin.status(query).await.unwrap(),
                    Query::Counts => _ = admin.counts(&StatusQuery::new()).await.unwrap(),
                    Query::Jobs => _ = admin.jobs(&Selector::all()).await.unwrap(),
                    Query::History(query) => _ = admin.history(query).await.unwrap(),
                }
                times.push(started.elapsed().as_secs_f64() * 1000.0);
            }
        }
        let [few, many] = times.map(|it| runner::sorted(it.iter().copied())[it.len() / 2]);
        println!("| {title} | {few:.1} | {many:.1} | {:.1} |", many / few);
    }
}

async fn fill<D: TestDb>(db: &D, leases: usize) {
    let numbers = (0..BATCH * 5).map(|n| format!("({n}, {})", n / 5)).collect::<Vec<_>>().join(",");
    db.sql("CREATE TABLE numbers (n int PRIMARY KEY, lease int)").await;
    db.sql(format!("INSERT INTO numbers VALUES {numbers}")).await;
    let released = if D::NAME == "postgres" { "'epoch'" } else { "0" };
    let owner = "'00000000-0000-4000-8000-000000000000'";
    let outcome = |every| format!("CASE WHEN n % {every} = 0 THEN 'failed' ELSE 'succeeded' END");
    let (latest, each, key) = (outcome(5000), outcome(199), "'2027-03-02T02:30:00'");
    for first in (0..leases).step_by(BATCH) {
        let name = format!("CONCAT('tenant:', 1000000 + {first} + lease)");
        let sql = format!(
            "INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, leased_until, \
                outcome) \
             SELECT {name}, {owner}, 5, {released}, {latest} FROM numbers WHERE n % 5 = 0; \
             INSERT INTO fenced_job_schedules (lease_name, schedule_id, job, state, state_since, \
                schedule, required, allows_extra_runs, catch_up, has_max_runtime, has_scheduler, \
                assigned_until, last_key, ordinal, next_due_at, on_track_at, version, updated_at) \
             SELECT {name}, 1, 'bill', 'active', 0, 'every 1d', 0, 1, 0, 0, 1, 2, {key}, 5, {FAR}, \
                {FAR}, 1, {FAR} FROM numbers WHERE n % 5 = 0; \
             INSERT INTO fenced_job_names (lease_name, job, schedule_id, is_shared, bound_at) \
             SELECT {name}, 'bill', 1, 0, 0 FROM numbers WHERE n % 5 = 0; \
             INSERT INTO fenced_job_work (lease_name, work_key, job, kind, schedule_id, state, \
                required, has_steps, has_scheduler, completion_key, schedule, period_start, \
                period_end, first_due_at, next_due_at, last_key, units, ordinal, attempts, \
                forgiven_attempts, backoff, retry_at, owner_token, outcome, version, updated_at) \
             SELECT {name}, {key}, 'bill', 'occurrence', 1, 'waiting', 0, 0, 1, {key}, 'every 1d', \
                1, 2, 2, {FAR}, {key}, 1, 5, 1, 0, 0, {FAR}, {owner}, 'failed', 1, {FAR} \
                FROM numbers WHERE n % 5000 = 0; \
             INSERT INTO fenced_job_history (lease_name, fence_token, id, job, work_key, attempt, \
                holder, started_at, outcome, kept_until) \
             SELECT {name}, n % 5 + 1, {owner}, 'bill', {key}, 1, 'replica-1', \
                n % 5 * {leases} + {first} + lease, {each}, {FAR} FROM numbers"
        );
        db.sql(sql).await;
    }
    match D::NAME {
        "postgres" => _ = db.sql("VACUUM ANALYZE").await,
        "mysql" => {
            for table in ["leases", "schedules", "names", "work", "history"] {
                db.sql(format!("ANALYZE TABLE fenced_job_{table}")).await;
            }
        }
        _ => {}
    }
}
