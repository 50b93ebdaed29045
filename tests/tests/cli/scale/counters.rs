//! Counts the rows that a pool's reports read. A server's counters belong to a session, so a proxy
//! records the queries, and the test runs them again. SQLite counts instructions instead of rows.

use std::{
    ffi::{c_int, c_uint, c_void},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use fence_tests::{
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, SqliteDb, TestDb},
};
use libsqlite3_sys as sqlite;
use sqlx::{Pool, pool::PoolOptions};

pub(super) trait Counted: TestDb {
    type Counter;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Self::Counter);
    /// The work since the previous call.
    async fn take_count(&self, counter: &Self::Counter) -> u64;
    /// The same, with only the rows that were read from stored tables.
    async fn take_stored_rows(&self, counter: &Self::Counter) -> u64;
}

async fn recording_pool<D: TestDb>(db: &D) -> (Pool<D::Db>, Proxy)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, options) = Proxy::before(db, "operator").await;
    proxy.record();
    (PoolOptions::new().connect_lazy_with(options), proxy)
}

/// A report's query is the first one after this text, which sets its timeout. On PostgreSQL 12, it
/// is in the next message.
fn take_queries(proxy: &Proxy, after: &str) -> Vec<String> {
    let sent = proxy.recorded().concat();
    proxy.record();
    let starts = sent.split(after).skip(1).map(|rest| &rest[rest.find("SELECT").unwrap()..]);
    starts.map(|rest| rest.split(';').next().unwrap().to_owned()).collect()
}

impl Counted for PostgresDb {
    type Counter = Proxy;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Proxy) {
        self.sql("SET jit = off").await;
        recording_pool(self).await
    }

    async fn take_count(&self, proxy: &Proxy) -> u64 {
        rows_of_nodes(self, proxy, "").await
    }

    async fn take_stored_rows(&self, proxy: &Proxy) -> u64 {
        rows_of_nodes(self, proxy, " on fenced_job_").await
    }
}

/// The rows that the nodes of the plans have returned or removed, if their title has this text.
async fn rows_of_nodes(db: &PostgresDb, proxy: &Proxy, title: &str) -> u64 {
    let mut rows = 0.0;
    for query in take_queries(proxy, "set_config('statement_timeout'") {
        let plan = db.sql(format!("EXPLAIN (ANALYZE, COSTS off, TIMING off) {query}")).await;
        let mut loops = 0.0;
        for line in plan.values.into_iter().flatten().flatten() {
            if let Some((node, counts)) = line.split_once("(actual rows=") {
                let (each, times) = counts.trim_end_matches(')').split_once(" loops=").unwrap();
                // The node above a bitmap has the same rows.
                let is_counted = node.contains(title) && !node.contains("Bitmap Index Scan");
                loops = if is_counted { times.parse().unwrap() } else { 0.0 };
                rows += each.parse::<f64>().unwrap().max(1.0) * loops;
            } else if line.contains("Rows Removed by") {
                rows += line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap() * loops;
            }
        }
    }
    rows as u64
}

impl Counted for InnoDb {
    type Counter = Proxy;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Proxy) {
        recording_pool(self).await
    }

    async fn take_count(&self, proxy: &Proxy) -> u64 {
        handler_reads(self, proxy, "Handler_read%").await
    }

    /// The counter of lookups by key includes temporary tables, so this counts only scans.
    async fn take_stored_rows(&self, proxy: &Proxy) -> u64 {
        handler_reads(self, proxy, "Handler_read%next").await
    }
}

async fn handler_reads(db: &InnoDb, proxy: &Proxy, pattern: &str) -> u64 {
    let read = async || -> u64 {
        let counters = db.sql(format!("SHOW SESSION STATUS LIKE '{pattern}'")).await.values;
        counters.iter().map(|row| row[1].as_ref().unwrap().parse::<u64>().unwrap()).sum()
    };
    let queries = take_queries(proxy, "IF(@fence_before_report");
    assert!(!queries.is_empty());
    let before = read().await;
    for query in queries {
        db.sql(query).await;
    }
    read().await - before
}

#[derive(Default)]
pub(super) struct Steps {
    instructions: AtomicU64,
    scanned_rows: AtomicU64,
}

impl Counted for SqliteDb {
    type Counter = &'static Steps;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Self::Counter) {
        let counter: Self::Counter = Box::leak(Box::default());
        let options = PoolOptions::<Self::Db>::new().after_connect(move |conn, _| {
            Box::pin(async move {
                let mut handle = conn.lock_handle().await?;
                let db = handle.as_raw_handle().as_ptr();
                let event = sqlite::SQLITE_TRACE_PROFILE as c_uint;
                let counter = std::ptr::from_ref(counter).cast_mut().cast();
                // SAFETY: the connection is locked, and the counter is never freed.
                unsafe { sqlite::sqlite3_trace_v2(db, event, Some(add_steps), counter) };
                Ok(())
            })
        });
        (options.connect_lazy_with(self.options("operator")), counter)
    }

    async fn take_count(&self, counter: &Self::Counter) -> u64 {
        counter.instructions.swap(0, SeqCst)
    }

    async fn take_stored_rows(&self, counter: &Self::Counter) -> u64 {
        counter.scanned_rows.swap(0, SeqCst)
    }
}

unsafe extern "C" fn add_steps(
    _event: c_uint,
    counter: *mut c_void,
    statement: *mut c_void,
    _time: *mut c_void,
) -> c_int {
    // SAFETY: SQLite passes the counter from `counting_pool`, and a statement that has just ended.
    unsafe {
        let steps = &*counter.cast::<Steps>();
        let take = |kind| sqlite::sqlite3_stmt_status(statement.cast(), kind, 1) as u64;
        steps.instructions.fetch_add(take(sqlite::SQLITE_STMTSTATUS_VM_STEP), SeqCst);
        steps.scanned_rows.fetch_add(take(sqlite::SQLITE_STMTSTATUS_FULLSCAN_STEP), SeqCst);
    }
    0
}
