//! The rows of a service whose hourly billing has failed for every tenant, for many periods.

use fence_tests::{rows, servers::TestDb};
use jiff::Timestamp;

use crate::support::{HOUR, now};

const TABLES: [&str; 5] = ["leases", "done", "schedules", "names", "work"];
const HOURLY: &str = "'0 * * * * UTC'";

pub(super) struct Incident {
    pub(super) tenants: u64,
    pub(super) periods: u64,
    /// Finished `once` work, each on its own lease.
    pub(super) orders: u64,
}

impl Incident {
    /// Leaves the statistics as they were before the first failure.
    pub(super) async fn store<D: TestDb>(&self, db: &D) {
        db.fence().await;
        match D::NAME {
            "postgres" => alter_tables(db, "SET (autovacuum_enabled = off)").await,
            "mysql" => alter_tables(db, "STATS_AUTO_RECALC = 0").await,
            _ => {}
        }
        add_leases(db, "order", self.orders, "succeeded").await;
        db.sql(
            "INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at)
             SELECT lease_name, 'pay', 1, leased_until FROM fenced_job_leases",
        )
        .await;
        add_leases(db, "tenant", self.tenants, "failed: 503").await;
        let next = now() + HOUR;
        let job = format!("schedule={HOURLY}, required=1, next_due_at={next}, updated_at={next}");
        for tenant in 0..self.tenants {
            db.sql(rows::schedule(&format!("tenant:{tenant}"), &job)).await;
        }
        analyze(db).await;
        self.add_failed_periods(db).await;
        // An operator has retried some tenants long ago, but another job holds their leases.
        let retried = "lease_name IN ('tenant:0', 'tenant:1', 'tenant:10', 'tenant:11')";
        let held = if D::NAME == "postgres" { "'2100-01-01'" } else { "4000000000000000" };
        db.sql(format!(
            "UPDATE fenced_job_work SET state = 'waiting' WHERE {retried};
             UPDATE fenced_job_leases SET leased_until = {held} WHERE {retried}"
        ))
        .await;
    }

    async fn add_failed_periods<D: TestDb>(&self, db: &D) {
        let latest = now() / HOUR * HOUR;
        let periods = (0..self.periods.cast_signed()).map(|age| {
            let due = latest - age * HOUR;
            let key = Timestamp::from_microsecond(due).unwrap().strftime("%Y-%m-%dT%H:%M:%S");
            format!("({age}, '{key}', {due})")
        });
        db.sql("CREATE TABLE periods (age int, name varchar(20), due bigint)").await;
        db.sql(format!("INSERT INTO periods VALUES {}", Vec::from_iter(periods).join(", "))).await;
        db.sql(format!(
            "INSERT INTO fenced_job_work (lease_name, work_key, job, kind, schedule_id, state,
                cause, required, has_steps, has_scheduler, completion_key, schedule, period_start,
                period_end, first_due_at, next_due_at, last_key, units, ordinal, attempts,
                forgiven_attempts, backoff, retry_at, owner_token, outcome, version, updated_at)
             SELECT lease_name, name, 'bill', 'occurrence', 1, 'unfinished',
                'given_up', 1, 0, 1, name, {HOURLY}, due - {HOUR},
                due, due, due + {HOUR}, name, 1, 1000 - age, 3,
                0, 1, due, name, 'failed: 503', 1, due
             FROM fenced_job_schedules, periods"
        ))
        .await;
    }
}

async fn add_leases<D: TestDb>(db: &D, prefix: &str, count: u64, outcome: &str) {
    let row = |id| format!("('{prefix}:{id}', 'old', 1, {0}, {0}, '{outcome}')", D::EXPIRED);
    let rows = Vec::from_iter((0..count).map(row)).join(", ");
    let columns = "lease_name, owner_token, fence_token, leased_until, ended_at, outcome";
    db.sql(format!("INSERT INTO fenced_job_leases ({columns}) VALUES {rows}")).await;
}

async fn alter_tables<D: TestDb>(db: &D, change: &str) {
    for table in TABLES {
        db.sql(format!("ALTER TABLE fenced_job_{table} {change}")).await;
    }
}

pub(super) async fn analyze<D: TestDb>(db: &D) {
    let analyze = if D::NAME == "mysql" { "ANALYZE TABLE" } else { "ANALYZE" };
    for table in TABLES {
        db.sql(format!("{analyze} fenced_job_{table}")).await;
    }
}
