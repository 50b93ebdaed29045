//! The common setup of these tests: a fence with one connection for jobs, and a check that this
//! connection is as it was made.

use fence_runtime::{Fence, TxOptions};
use fence_tests::{
    app::{RUNS, count},
    owner::{Act, FOR_GOOD, Owner},
    servers::TestDb,
    stepper::{Answer, Refused},
};
use sqlx::Pool;

pub(crate) const LEASE: &str = "admin:reconciliation";

pub(crate) struct Stage<D: TestDb> {
    pub(crate) db: D,
    pub(crate) fence: Fence<D::Db>,
}

pub(crate) fn insert(run: i64) -> String {
    format!("INSERT INTO runs VALUES ({run}, 'new', 0)")
}

impl<D: TestDb> Stage<D> {
    pub(crate) async fn new(db: D) -> Self {
        let pool = db.pool_as("a", 1);
        Self::over(db, pool).await
    }

    /// As [`new`](Self::new), over this pool.
    pub(crate) async fn over(db: D, pool: Pool<D::Db>) -> Self {
        db.sql(RUNS).await;
        let builder = fence_tests::builder(pool).keeper_options(db.options("keeper"));
        let fence = builder.fenced_connections(1).migrate().build().await.unwrap();
        Self { db, fence }
    }

    pub(crate) async fn owner(&self) -> Owner {
        Owner::start_on::<D>(&self.fence, "a", LEASE, FOR_GOOD, self.db.view()).await.unwrap()
    }

    /// Leaves the transaction by these statements, one after the other, and writes. Returns the
    /// answers to the write and to the commit.
    pub(crate) async fn leaves_by(&self, way: &[&str]) -> (Answer, Refused) {
        let mut a = self.owner().await;
        a.ok(Act::Begin(TxOptions::new())).await;
        a.ok(Act::Sql(insert(2))).await;
        for sql in way {
            // On MySQL, the executor would not send this statement. The server may refuse it too.
            let act = if D::NAME == "mysql" { Act::Raw } else { Act::Sql };
            _ = a.run(act((*sql).to_owned())).await;
        }
        let write = a.run(Act::Sql(insert(3))).await;
        assert_eq!(count(&self.db, 3).await, 0, "{way:?}: written before the commit, {write:?}");
        let refused = match a.run(Act::Commit).await {
            Err(refused) => refused,
            Ok(_) => panic!("{way:?}: commit said Ok, the write {write:?}"),
        };
        assert!(["RolledBack", "Unknown"].contains(&&*refused.code), "{way:?}: {refused}");
        assert_eq!(count(&self.db, 3).await, 0, "{way:?}: written by the commit, {write:?}");
        let part = count(&self.db, 2).await;
        assert!(
            part == 0 || refused.code == "Unknown",
            "{way:?}: a part is committed, and {refused}"
        );
        let error = a.end().await.unwrap_err();
        assert!(error.is_unknown() || error.is_uncommitted(), "{way:?}: {error}");
        self.is_clean(&format!("{way:?}")).await;
        (write, refused)
    }

    /// As [`leaves_by`](Self::leaves_by), where the server must refuse the write itself, with this
    /// code.
    pub(crate) async fn is_refused(db: D, way: &[&str], code: &str) {
        let (write, _) = Self::new(db).await.leaves_by(way).await;
        assert_eq!(write.unwrap_err().code, code, "{way:?}");
    }

    /// As [`leaves_by`](Self::leaves_by), where the write succeeds, but in a transaction that
    /// nobody commits.
    pub(crate) async fn is_discarded(db: D, way: &[&str]) {
        let (write, _) = Self::new(db).await.leaves_by(way).await;
        assert_eq!(write.unwrap().rows, 1, "{way:?}");
    }

    /// Checks the connection that the next job gets: it cannot write outside its transaction, and
    /// is not inside another one.
    pub(crate) async fn is_clean(&self, after: &str) {
        let settings = match D::NAME {
            "postgres" => "SHOW default_transaction_read_only",
            "sqlite" => "SELECT query_only FROM pragma_query_only",
            _ => {
                "SELECT CONCAT(\
                 @@SESSION./*!80000 transaction_read_only*//*M!100600 tx_read_only*/ + 0, \
                 @@autocommit + 0)"
            }
        };
        let mut next = self.owner().await;
        next.ok(Act::Begin(TxOptions::new())).await;
        let said = next
            .run(Act::Sql(settings.into()))
            .await
            .unwrap_or_else(|error| panic!("after {after}: {error}"));
        match D::NAME {
            "sqlite" => assert_eq!(said.int(), 0, "after {after}"),
            "postgres" => assert_eq!(said.text().as_deref(), Some("on"), "after {after}"),
            _ => assert_eq!(said.text().as_deref(), Some("10"), "after {after}"),
        }
        next.ok(Act::Sql("INSERT INTO runs VALUES (99, 'next', 0)".into())).await;
        assert_eq!(count(&self.db, 99).await, 0, "after {after}: it commits by itself");
        next.ok(Act::Commit).await;
        next.end().await.unwrap_or_else(|error| panic!("after {after}: {error}"));
        assert_eq!(
            count(&self.db, 99).await,
            1,
            "after {after}: not visible to others, so inside a transaction"
        );
        self.db.sql("DELETE FROM runs WHERE run_id > 1").await;
    }
}
