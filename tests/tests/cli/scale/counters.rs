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
    /// The count since the previous call.
    async fn take_count(&self, counter: &Self::Counter) -> u64;
}

async fn recording_pool<D: TestDb>(db: &D) -> (Pool<D::Db>, Proxy)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, options) = Proxy::before(db, "operator").await;
    proxy.record();
    (PoolOptions::new().connect_lazy_with(options), proxy)
}

/// A report's query follows the statement with this text, which sets its timeout.
fn take_queries(proxy: &Proxy, after: &str) -> Vec<String> {
    let sent = proxy.recorded().concat();
    proxy.record();
    sent.split(after).skip(1).map(|rest| rest.split(';').nth(1).unwrap().to_owned()).collect()
}

impl Counted for PostgresDb {
    type Counter = Proxy;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Proxy) {
        self.sql("SET jit = off").await;
        recording_pool(self).await
    }

    /// The rows that each node of a plan has returned or removed.
    async fn take_count(&self, proxy: &Proxy) -> u64 {
        let mut rows = 0.0;
        for query in take_queries(proxy, "fence_limit_report") {
            let plan = self.sql(format!("EXPLAIN (ANALYZE, COSTS off, TIMING off) {query}")).await;
            let mut loops = 0.0;
            for line in plan.values.into_iter().flatten().flatten() {
                if let Some((_, counts)) = line.split_once("(actual rows=") {
                    let (each, times) = counts.trim_end_matches(')').split_once(" loops=").unwrap();
                    loops = times.parse().unwrap();
                    rows += each.parse::<f64>().unwrap().max(1.0) * loops;
                } else if line.contains("Rows Removed by") {
                    rows += line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap() * loops;
                }
            }
        }
        rows as u64
    }
}

impl Counted for InnoDb {
    type Counter = Proxy;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Proxy) {
        recording_pool(self).await
    }

    async fn take_count(&self, proxy: &Proxy) -> u64 {
        let read = async || -> u64 {
            let counters = self.sql("SHOW SESSION STATUS LIKE 'Handler_read%'").await.values;
            counters.iter().map(|row| row[1].as_ref().unwrap().parse::<u64>().unwrap()).sum()
        };
        let queries = take_queries(proxy, "IF(@fence_before_report");
        assert!(!queries.is_empty());
        let before = read().await;
        for query in queries {
            self.sql(query).await;
        }
        read().await - before
    }
}

impl Counted for SqliteDb {
    type Counter = &'static AtomicU64;

    async fn counting_pool(&self) -> (Pool<Self::Db>, Self::Counter) {
        let counter: Self::Counter = Box::leak(Box::default());
        let options = PoolOptions::<Self::Db>::new().after_connect(move |conn, _| {
            Box::pin(async move {
                let mut handle = conn.lock_handle().await?;
                let db = handle.as_raw_handle().as_ptr();
                let event = sqlite::SQLITE_TRACE_PROFILE as c_uint;
                let counter = std::ptr::from_ref(counter).cast_mut().cast();
                // SAFETY: the connection is locked, and the counter is never freed.
                unsafe { sqlite::sqlite3_trace_v2(db, event, Some(add_instructions), counter) };
                Ok(())
            })
        });
        (options.connect_lazy_with(self.options("operator")), counter)
    }

    async fn take_count(&self, counter: &Self::Counter) -> u64 {
        counter.swap(0, SeqCst)
    }
}

unsafe extern "C" fn add_instructions(
    _event: c_uint,
    counter: *mut c_void,
    statement: *mut c_void,
    _time: *mut c_void,
) -> c_int {
    // SAFETY: SQLite passes the counter from `counting_pool`, and a statement that has just ended.
    unsafe {
        let steps =
            sqlite::sqlite3_stmt_status(statement.cast(), sqlite::SQLITE_STMTSTATUS_VM_STEP, 1);
        (*counter.cast::<AtomicU64>()).fetch_add(steps.unsigned_abs().into(), SeqCst);
    }
    0
}
