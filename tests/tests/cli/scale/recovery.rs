//! The runs that make up for an outage read a number of rows that is proportional to their own.

use std::time::{Duration, SystemTime};

use fence_runtime::{Fence, Work, admin::Selector};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::job,
    parked::HOUR,
    servers::{InnoDb, PostgresDb, SqliteDb, TestDb},
};

use super::counters::Counted;

conformance! { on postgres, sqlite, mysql, mariadb: recovery_grows_linearly }

trait Observed: Counted {
    /// A database whose counters nothing else changes.
    async fn apart(self) -> Self {
        self
    }

    /// The rows that a new fence examines for this action.
    async fn cost(&self, action: impl AsyncFnOnce(&Fence<Self::Db>)) -> u64;
}

impl Observed for SqliteDb {
    async fn cost(&self, action: impl AsyncFnOnce(&Fence<Self::Db>)) -> u64 {
        let (pool, counter) = self.counting_pool().await;
        let fence = self.builder(pool).build().await.unwrap();
        self.take_count(&counter).await;
        action(&fence).await;
        self.take_count(&counter).await
    }
}

impl Observed for InnoDb {
    async fn apart(self) -> Self {
        self.started_with(&[]).await
    }

    async fn cost(&self, action: impl AsyncFnOnce(&Fence<Self::Db>)) -> u64 {
        let reads = async || -> u64 {
            let counters = self.sql("SHOW GLOBAL STATUS LIKE 'Handler_read%'").await.values;
            counters.iter().map(|row| row[1].as_ref().unwrap().parse::<u64>().unwrap()).sum()
        };
        let fence = self.fence().await;
        let before = reads().await;
        action(&fence).await;
        reads().await - before
    }
}

impl Observed for PostgresDb {
    async fn cost(&self, action: impl AsyncFnOnce(&Fence<Self::Db>)) -> u64 {
        // A session reports its counts when it ends.
        let reads = async || {
            let end = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                WHERE datname = current_database() AND backend_type = 'client backend' \
                    AND pid <> pg_backend_pid()";
            eventually("the sessions end", async || self.int(end).await == 0).await;
            let sql = "SELECT ((SELECT sum(seq_tup_read) FROM pg_stat_user_tables) \
                + (SELECT sum(idx_scan + idx_tup_fetch) FROM pg_stat_user_indexes))::bigint";
            self.int(sql).await.unsigned_abs()
        };
        self.builder(self.pool_as("setup", 2)).build().await.unwrap().shutdown(HOUR).await;
        // Once a table of a few pages is analyzed, the server rightly reads all of it.
        for table in ["done", "history", "leases", "schedules", "work"] {
            self.sql(format!("ALTER TABLE fenced_job_{table} SET (autovacuum_enabled = off)"))
                .await;
        }
        let before = reads().await;
        let fence = self.builder(self.pool_as("counted", 2)).build().await.unwrap();
        action(&fence).await;
        fence.shutdown(HOUR).await;
        reads().await - before
    }
}

/// Runs all that is due of a job whose first period was due so many days ago.
async fn run_due<D: Counted>(fence: &Fence<D::Db>, lease: &str, days: u32, catch_up: u32) -> u64 {
    const DAY: Duration = Duration::from_hours(24);
    // No period ends during the test.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let hour = (now.as_secs() / 3600 + 12) % 24;
    static OFFSET: std::sync::OnceLock<Duration> = std::sync::OnceLock::new();
    let work = Work::every(DAY, *OFFSET.get_or_init(|| Duration::from_hours(hour)));
    let work = work.starts(SystemTime::now() - DAY * days).required(true).catch_up(catch_up);
    let bill = || job(lease, |ctx| Box::pin(ctx.complete(async |_| anyhow::Ok(()))));
    // The number of polls would depend on the machine's speed.
    let scheduler = fence.scheduler().poll_interval(HOUR).job(|| bill().work(work.clone()));
    let runs = scheduler.run_due().await.unwrap();
    fence.released().await;
    runs.succeeded
}

/// The costs of catching up, and of requesting several batches of retries.
async fn costs<D: Observed>(db: &D, periods: u32) -> [u64; 2] {
    let catch_up = db.cost(async |fence| {
        assert_eq!(run_due::<D>(fence, "a", periods, periods).await, u64::from(periods));
    });
    let catch_up = catch_up.await;
    let missed = 30 * periods;
    db.cost(async |fence| assert_eq!(run_due::<D>(fence, "b", missed + 1, 0).await, 1)).await;
    let request = db.cost(async |fence| {
        let retried = fence.admin().retry(&Selector::all(), "why", |_| ()).await.unwrap();
        assert_eq!(retried.requested, u64::from(missed));
    });
    [catch_up, request.await]
}

async fn recovery_grows_linearly<D: Observed>(db: D) {
    let db = db.apart().await;
    let few = costs(&db, 10).await;
    let many = costs(&db.another().await, 100).await;
    println!("{}: {few:?} and {many:?}", D::NAME);
    let is_linear = |(few, many): (u64, u64)| few > 0 && many <= 12 * few;
    assert!(few.into_iter().zip(many).all(is_linear), "{few:?} and {many:?}");
}
