//! The `Admin` API. Most tests write their rows by SQL, so that no replica is running.

use std::time::{Duration, UNIX_EPOCH};

use fence_runtime::{
    Admin, Error, ErrorKind, Fence, LeaseName,
    admin::{HistoryEntry, HistoryQuery, LeaseReport, StatusQuery},
};
use fence_tests::{
    rows::{self, DROPPED, ONCE, UNFINISHED},
    servers::TestDb,
};

#[cfg(feature = "servers")]
mod access;
mod actions;
mod history;
mod requests;
mod status;

const HOUR: i64 = 3_600_000_000;
const WAIT: Duration = Duration::from_secs(5);

fn name(lease: &str) -> LeaseName {
    LeaseName::new(lease.to_owned()).unwrap()
}

#[track_caller]
fn assert_fails<T>(result: Result<T, Error>, kind: ErrorKind, words: &str) {
    let error = result.err().unwrap_or_else(|| panic!("no error with {words:?}"));
    assert!(error.kind() == kind && error.to_string().contains(words), "{error:?}");
}

struct Rig<D: TestDb> {
    fence: Fence<D::Db>,
    admin: Admin<D::Db>,
    now: i64,
    db: D,
}

impl<D: TestDb> Rig<D> {
    async fn new(db: D) -> Self {
        let fence = db.fence().await;
        let admin = Admin::builder(db.pool().clone()).actor("on-call").build().await.unwrap();
        let now = admin.status(&StatusQuery::new()).await.unwrap().now;
        let now = now.duration_since(UNIX_EPOCH).unwrap().as_micros() as i64;
        Self { fence, admin, now, db }
    }

    /// Replaces `PAST`, `NOW` and `FUTURE`, which are an hour apart.
    fn with_times(&self, table: &str, pairs: &str) -> String {
        let time = |hours: i64| match (D::NAME, table) {
            ("postgres", "leases" | "done") => format!("now() + interval '{hours} h'"),
            _ => (self.now + hours * HOUR).to_string(),
        };
        pairs.replace("PAST", &time(-1)).replace("FUTURE", &time(1)).replace("NOW", &time(0))
    }

    /// Inserts a row from `column=value` pairs, of which later ones win.
    async fn insert(&self, table: &str, lease: &str, pairs: String) {
        self.db.sql(rows::insert(table, lease, &self.with_times(table, &pairs))).await;
    }

    /// By default, owner `o` has released it.
    async fn lease(&self, lease: &str, pairs: &str) {
        let released = if D::NAME == "postgres" { "'epoch'" } else { "0" };
        let row = "owner_token='o', fence_token=1, acquired_at=PAST";
        self.insert("leases", lease, format!("{row}, leased_until={released}, {pairs}")).await;
    }

    async fn schedule(&self, lease: &str, pairs: &str) {
        let row = "schedule='30 2 * * * Europe/Berlin', assigned_until=NOW, next_due_at=FUTURE, \
                   due_after=NOW, on_track_at=NOW, updated_at=NOW";
        let pairs = self.with_times("schedules", &format!("{row}, {pairs}"));
        self.db.sql(rows::schedule(lease, &pairs)).await;
    }

    /// A work row whose first attempt belongs to owner `o`.
    async fn attempt(&self, lease: &str, pairs: &str) {
        let row = "owner_token='o', attempts=1, started_at=PAST, retry_at=FUTURE, updated_at=NOW";
        self.db.sql(rows::work(lease, &self.with_times("work", &format!("{row}, {pairs}")))).await;
    }

    async fn run(&self, lease: &str, pairs: &str) {
        let row = "fence_token=1, id='o', job='bill', holder='a', started_at=PAST, attempt=1";
        self.insert("history", lease, format!("{row}, kept_until=FUTURE, {pairs}")).await;
    }

    async fn report(&self, lease: &str) -> LeaseReport {
        self.admin.lease(&name(lease)).await.unwrap().unwrap()
    }

    /// All pages.
    async fn entries(&self, mut query: HistoryQuery) -> Vec<HistoryEntry> {
        let mut all = Vec::new();
        for _ in 0..50 {
            let page = self.admin.history(&query).await.unwrap();
            all.extend(page.entries);
            let Some(next) = page.next else { return all };
            query = query.after(next);
        }
        panic!("the pages do not end");
    }

    async fn pending(&self) -> i64 {
        self.count("work WHERE request_id IS NOT NULL").await
    }

    async fn count(&self, table: &str) -> i64 {
        self.db.int(format!("SELECT COUNT(*) FROM fenced_job_{table}")).await
    }
}
