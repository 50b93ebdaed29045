//! The `Admin` API. Most tests write state and history rows by SQL, so that no replica is running.

use std::time::{Duration, UNIX_EPOCH};

use fence_runtime::{
    Admin, Error, ErrorKind, Fence, LeaseName,
    admin::{HistoryEntry, HistoryQuery, LeaseReport, StatusQuery},
};
use fence_tests::servers::TestDb;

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

    /// Inserts a row from `column=value` pairs, of which later ones win. `PAST`, `NOW` and `FUTURE`
    /// are an hour apart.
    async fn insert(&self, table: &str, lease: &str, pairs: String) {
        let time = |hours: i64| match (D::NAME, table) {
            ("postgres", "leases" | "done") => format!("now() + interval '{hours} h'"),
            _ => (self.now + hours * HOUR).to_string(),
        };
        let pairs = pairs.replace("PAST", &time(-1)).replace("FUTURE", &time(1));
        let pairs = pairs.replace("NOW", &time(0));
        let row: std::collections::BTreeMap<_, _> =
            pairs.split(", ").filter_map(|pair| pair.split_once('=')).collect();
        let (columns, values): (Vec<_>, Vec<_>) = row.into_iter().unzip();
        let (columns, values, lease) = (columns.join(","), values.join(","), D::literal(lease));
        let sql = format!(
            "INSERT INTO fenced_job_{table} (lease_name, {columns}) VALUES ({lease}, {values})"
        );
        self.db.sql(sql).await;
    }

    /// By default, owner `o` has released it.
    async fn lease(&self, lease: &str, pairs: &str) {
        let released = if D::NAME == "postgres" { "'epoch'" } else { "0" };
        let row = "owner_token='o', fence_token=1, acquired_at=PAST";
        self.insert("leases", lease, format!("{row}, leased_until={released}, {pairs}")).await;
    }

    async fn state(&self, lease: &str, pairs: &str) {
        let row = "job='bill', unit='schedule', revision='r', updated_at=NOW, next_at=FUTURE, \
                   schedule='30 2 * * * Europe/Berlin', settled_at=NOW";
        self.insert("state", lease, format!("{row}, {pairs}")).await;
    }

    /// A state row whose first attempt belongs to owner `o`.
    async fn attempt(&self, lease: &str, pairs: &str) {
        let row = "owner_token='o', work_key='k', attempts=1, retry_at=FUTURE";
        self.state(lease, &format!("{row}, {pairs}")).await;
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

    async fn count(&self, table: &str) -> i64 {
        self.db.int(format!("SELECT COUNT(*) FROM fenced_job_{table}")).await
    }
}
