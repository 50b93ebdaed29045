//! Writes the rows that a service has after a year.
//!
//! Each tenant has the hourly job `bill` and the daily job `report`, on a lease each. The daily job
//! `close` has one lease. The table `jobs` lists all those leases, and `periods` the past hours.

use fence_tests::servers::TestDb;
use jiff::Timestamp;

const HOUR: i64 = 3_600_000_000;
const WEEK_IN_HOURS: u32 = 168;
const OWNER: &str = "'00000000-0000-4000-8000-000000000000'";
const HOLDER: &str = "'billing-7c9d8f6b5-x2k4q:1'";
const ERROR: &str = "CONCAT('failed: the provider returned 503 for ', lease_name)";
const TABLES: [&str; 6] = ["leases", "done", "schedules", "names", "work", "history"];
/// The job `j` was due in the hour `p`.
const RUNS: &str = "periods p JOIN jobs j ON j.job = 'bill' OR p.is_midnight = 1";

pub struct Service {
    /// Another three tenths as many have left.
    pub tenants: u32,
    /// Finished `once` work, each on its own lease.
    pub orders: u32,
    pub hours_of_history: u32,
}

impl Service {
    pub async fn store<D: TestDb>(&self, db: &D) {
        db.fence().await;
        add_periods(db, self.hours_of_history.max(24)).await;
        self.list_jobs(db).await;
        for first in (0..self.orders / 1000).step_by(100) {
            let orders = format!(
                "(SELECT CONCAT('order:', 1000000 + a.n * 1000 + b.n) AS lease_name
                  FROM numbers a, numbers b WHERE a.n BETWEEN {first} AND {first} + 99) o"
            );
            add_leases(db, &orders).await;
            add_completions(db, "'pay'", &orders).await;
        }
        // So that the reports also look for the latest failure.
        db.sql(
            "UPDATE fenced_job_leases SET outcome = 'failed' WHERE lease_name = 'order:1000007'",
        )
        .await;
        add_leases(db, "jobs").await;
        add_schedules(db).await;
        let recent = self.hours_of_history.min(48);
        add_completions(db, "p.name", &format!("{RUNS} WHERE p.age < {recent}")).await;
        for age in (0..self.hours_of_history).step_by(48).rev() {
            add_history(db, age, self.hours_of_history.min(age + 48)).await;
        }
        analyze(db).await;
    }

    async fn list_jobs<D: TestDb>(&self, db: &D) {
        let numbers = Vec::from_iter((0..1000).map(|n| format!("({n})"))).join(", ");
        db.sql(format!(
            "CREATE TABLE numbers (n int PRIMARY KEY); INSERT INTO numbers VALUES {numbers};
             CREATE TABLE jobs (lease_name varchar(40), job varchar(9), state varchar(9), n int);
             INSERT INTO jobs VALUES ('ledger', 'close', 'active', 0)"
        ))
        .await;
        let active = self.tenants;
        for job in ["bill", "report"] {
            db.sql(format!(
                "INSERT INTO jobs SELECT CONCAT('tenant:', 100000 + n, ':{job}'), '{job}',
                    CASE WHEN n < {active} THEN 'active' ELSE 'left' END, n
                 FROM (SELECT a.n * 1000 + b.n AS n FROM numbers a, numbers b) t
                 WHERE n < {active} * 1.3"
            ))
            .await;
        }
    }
}

fn now() -> i64 {
    Timestamp::now().as_microsecond()
}

/// The time as a lease row or a completion record stores it.
fn timestamp<D: TestDb>() -> String {
    if D::NAME == "postgres" { "now()".to_owned() } else { now().to_string() }
}

async fn add_periods<D: TestDb>(db: &D, hours: u32) {
    let latest = now() / HOUR;
    let periods = (0..i64::from(hours)).map(|age| {
        let due = (latest - age) * HOUR;
        let key = Timestamp::from_microsecond(due).unwrap().strftime("%Y-%m-%dT%H:%M:%S");
        format!("({age}, '{key}', {due}, {})", u8::from(due % (24 * HOUR) == 0))
    });
    db.sql(format!(
        "CREATE TABLE periods (age int PRIMARY KEY, name varchar(20), due bigint, is_midnight int);
         INSERT INTO periods VALUES {}",
        Vec::from_iter(periods).join(", ")
    ))
    .await;
}

async fn add_leases<D: TestDb>(db: &D, names: &str) {
    let released = if D::NAME == "postgres" { "'epoch'" } else { "0" };
    let now = timestamp::<D>();
    db.sql(format!(
        "INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, holder, leased_until,
            acquired_at, renewed_at, ended_at, succeeded_at, outcome)
         SELECT lease_name, {OWNER}, 9000, {HOLDER}, {released},
            {now}, {now}, {now}, {now}, 'succeeded' FROM {names} ORDER BY 1"
    ))
    .await;
}

async fn add_completions<D: TestDb>(db: &D, key: &str, rows: &str) {
    db.sql(format!(
        "INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at)
         SELECT lease_name, {key}, 9000, {} FROM {rows} ORDER BY 1, 2",
        timestamp::<D>()
    ))
    .await;
}

/// Nothing is due for two hours, so that no job becomes overdue during the benchmark.
async fn add_schedules<D: TestDb>(db: &D) {
    let now = now();
    db.sql(format!(
        "INSERT INTO fenced_job_schedules (lease_name, schedule_id, job, state, state_since,
            schedule, required, allows_extra_runs, catch_up, has_max_runtime, has_scheduler,
            assigned_until, last_key, ordinal, next_due_at, on_track_at, succeeded_at, version,
            updated_at)
         SELECT lease_name, 1, job, state, 0,
            CASE job WHEN 'bill' THEN '0 * * * * UTC' ELSE '0 0 * * * UTC' END, 1, 0, 0, 0, 1,
            due, name, 9000, {now} + 2 * {HOUR}, {now}, due, 1, due
         FROM {RUNS} WHERE p.age < CASE job WHEN 'bill' THEN 1 ELSE 24 END;
         INSERT INTO fenced_job_names (lease_name, job, schedule_id, is_shared, bound_at)
         SELECT lease_name, job, 1, 0, 0 FROM jobs"
    ))
    .await;
}

async fn add_history<D: TestDb>(db: &D, from_age: u32, to_age: u32) {
    db.sql(format!(
        "INSERT INTO fenced_job_history (lease_name, fence_token, id, job, work_key, attempt,
            holder, previous_at, due_at, next_at, started_at, ended_at, outcome, kept_until)
         SELECT lease_name, 9000 - age, {OWNER}, job, name, 1,
            {HOLDER}, due - {HOUR}, due, due + {HOUR}, due + n, due + n + 200000, 'succeeded',
            due + 90 * 24 * {HOUR}
         FROM {RUNS} WHERE age >= {from_age} AND age < {to_age} ORDER BY due, n"
    ))
    .await;
}

/// Every hourly period of the last week was given up. The statistics are fresh, and the test
/// `cli::scale` covers stale ones.
pub async fn fail_for_a_week<D: TestDb>(db: &D) {
    let now = now();
    let week_ago = now - i64::from(WEEK_IN_HOURS) * HOUR;
    let is_failing = "lease_name LIKE 'tenant:100%:bill'";
    db.sql(format!(
        "DELETE FROM fenced_job_done WHERE {is_failing};
         UPDATE fenced_job_leases SET outcome = {ERROR} WHERE {is_failing};
         UPDATE fenced_job_schedules
         SET succeeded_at = {week_ago}, overdue_at = {week_ago}, updated_at = {now}
         WHERE {is_failing};
         UPDATE fenced_job_history SET outcome = 'failed', detail = 'the provider returned 503'
         WHERE started_at > {week_ago} AND {is_failing}"
    ))
    .await;
    db.sql(format!(
        "INSERT INTO fenced_job_work (lease_name, work_key, job, kind, schedule_id, state, cause,
            required, has_steps, has_scheduler, completion_key, schedule, period_start, period_end,
            first_due_at, next_due_at, last_key, units, ordinal, attempts, forgiven_attempts,
            backoff, retry_at, owner_token, outcome, version, updated_at)
         SELECT lease_name, name, job, 'occurrence', 1, 'unfinished', 'given_up',
            1, 0, 1, name, '0 * * * * UTC', due - {HOUR}, due,
            due, due + {HOUR}, name, 1, 9000 - age, 1, 0,
            30000000, due, CASE age WHEN 0 THEN {OWNER} ELSE name END, {ERROR}, 1, due + n
         FROM {RUNS} WHERE age < {WEEK_IN_HOURS} AND {is_failing} ORDER BY due, n"
    ))
    .await;
    analyze(db).await;
}

/// SQLite gets no statistics, because nothing collects them by default.
async fn analyze<D: TestDb>(db: &D) {
    let analyze = match D::NAME {
        "postgres" => "VACUUM ANALYZE",
        "mysql" => "ANALYZE TABLE",
        _ => return,
    };
    for table in TABLES {
        db.sql(format!("{analyze} fenced_job_{table}")).await;
    }
}

/// With indexes.
pub async fn print_row_sizes<D: TestDb>(db: &D) {
    for table in ["leases", "done", "history"].map(|name| format!("fenced_job_{name}")) {
        let bytes = match D::NAME {
            "postgres" => format!("SELECT pg_total_relation_size('{table}')"),
            "mysql" => format!(
                "SELECT CAST(data_length + index_length AS SIGNED) FROM information_schema.tables
                 WHERE table_schema = DATABASE() AND table_name = '{table}'"
            ),
            _ => format!(
                "SELECT sum(pgsize) FROM dbstat
                 WHERE name IN (SELECT name FROM sqlite_schema WHERE tbl_name = '{table}')"
            ),
        };
        let rows = db.int(format!("SELECT count(*) FROM {table}")).await;
        println!("{}, {table}: {rows} rows of {} bytes", db.product(), db.int(bytes).await / rows);
    }
}
