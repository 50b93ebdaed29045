//! What fence relies on in each call of `db/hidden_sqlx.rs`. `.ci/release` runs these tests
//! against the newest sqlx.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use fence_tests::{
    conformance,
    servers::{TestDb, sqlite},
    stepper::within,
};
use sqlx::{
    Connection, Database, Executor, SqlStr, pool::PoolOptions, sqlite::SqliteTransactionManager,
};
use sqlx_core::transaction::TransactionManager;

type Manager<D> = <<D as TestDb>::Db as Database>::TransactionManager;

conformance! { on postgres, sqlite, mysql, mariadb:
    each_call_ends_only_the_innermost_level,
    a_flush_keeps_the_transaction_usable,
    a_new_parent_replaces_the_old_one,
    returning_a_connection_awaits_its_hook,
}

async fn each_call_ends_only_the_innermost_level<D: TestDb>(db: D) {
    db.sql("CREATE TABLE t (n int)").await;
    let conn = &mut db.connect("a").await;
    Manager::<D>::begin(conn, Some(SqlStr::from_static("BEGIN"))).await.unwrap();
    for depth in 1..=3 {
        assert_eq!(Manager::<D>::get_transaction_depth(conn), depth);
        D::run(conn, &format!("INSERT INTO t VALUES ({depth})")).await.unwrap();
        Manager::<D>::begin(conn, None).await.unwrap();
    }
    Manager::<D>::commit(conn).await.unwrap();
    Manager::<D>::rollback(conn).await.unwrap();
    assert_eq!(D::run(conn, "SELECT count(*) FROM t").await.unwrap().int(), 2);
    Manager::<D>::start_rollback(conn);
    assert_eq!(D::run(conn, "SELECT count(*) FROM t").await.unwrap().int(), 1);
    Manager::<D>::commit(conn).await.unwrap();
    assert!(!conn.is_in_transaction());
    assert_eq!(db.int("SELECT count(*) FROM t").await, 1);
}

async fn a_flush_keeps_the_transaction_usable<D: TestDb>(db: D) {
    db.sql("CREATE TABLE t (n int)").await;
    let conn = &mut db.connect("a").await;
    for _ in 0..2 {
        Manager::<D>::begin(conn, None).await.unwrap();
        D::run(conn, "INSERT INTO t VALUES (1)").await.unwrap();
    }
    Manager::<D>::start_rollback(conn);
    within("the queued rollback", conn.flush()).await.unwrap();
    assert!(!conn.should_flush());
    within("a flush with nothing to do", conn.flush()).await.unwrap();
    assert_eq!(D::run(conn, "SELECT count(*) FROM t").await.unwrap().int(), 1);
}

async fn a_new_parent_replaces_the_old_one<D: TestDb>(db: D) {
    let of_one =
        |options: PoolOptions<D::Db>| options.max_connections(1).connect_lazy_with(db.options("a"));
    let exhausted = of_one(PoolOptions::new());
    let _only_connection = exhausted.acquire().await.unwrap();
    let child = of_one(PoolOptions::new().parent(exhausted).parent(of_one(PoolOptions::new())));
    assert!(within("a connection", child.acquire()).await.is_ok());
}

async fn returning_a_connection_awaits_its_hook<D: TestDb>(db: D) {
    let keeps = Arc::new(AtomicBool::new(true));
    let options = PoolOptions::<D::Db>::new().after_release(move |_, _| {
        let keeps = keeps.swap(false, SeqCst);
        Box::pin(async move { Ok(keeps) })
    });
    let pool = options.connect_lazy_with(db.options("a"));
    for kept in [1, 0] {
        let returned = pool.acquire().await.unwrap().return_to_pool();
        returned.await;
        assert_eq!((pool.size() as usize, pool.num_idle()), (kept, kept));
    }
}

#[tokio::test]
async fn a_failed_commit_on_sqlite_can_be_repeated() {
    let db = sqlite().await;
    db.sql("CREATE TABLE t (id int UNIQUE, up REFERENCES t (id) DEFERRABLE INITIALLY DEFERRED)")
        .await;
    let conn = &mut db.connect("a").await;
    SqliteTransactionManager::begin(conn, None).await.unwrap();
    conn.execute("INSERT INTO t VALUES (1, 2)").await.unwrap();
    SqliteTransactionManager::commit(conn).await.unwrap_err();
    conn.execute("INSERT INTO t VALUES (2, 1)").await.unwrap();
    SqliteTransactionManager::commit(conn).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM t").await, 2);
}

#[cfg(feature = "servers")]
mod servers {
    use fence_tests::{
        jobs::job,
        servers::{PostgresDb, postgres},
    };
    use futures_util::FutureExt;

    use super::*;

    conformance! { on postgres, mysql, mariadb:
        the_depth_ignores_raw_transaction_control,
        a_fenced_executor_describes_a_query,
    }

    async fn the_depth_ignores_raw_transaction_control<D: TestDb>(db: D) {
        let conn = &mut db.connect("a").await;
        std::mem::forget(conn.begin().await.unwrap());
        for sql in ["COMMIT", "BEGIN", "ROLLBACK"] {
            D::run(conn, sql).await.unwrap();
            assert_eq!(Manager::<D>::get_transaction_depth(conn), 1, "{sql}");
        }
    }

    async fn a_fenced_executor_describes_a_query<D: TestDb>(db: D) {
        let describe = job("a", |ctx| {
            Box::pin(async {
                let sql = SqlStr::from_static("SELECT 1, 2");
                anyhow::Ok(ctx.read().await?.executor().describe(sql).await?.columns().len())
            })
        });
        assert_eq!(db.fence().await.run(describe).await.unwrap(), 2);
    }

    #[tokio::test]
    async fn the_first_poll_of_begin_queues_its_statement() {
        let db = postgres().await;
        let conn = &mut db.connect("a").await;
        let read_only = Some(SqlStr::from_static("BEGIN READ ONLY"));
        let mut begin = Box::pin(Manager::<PostgresDb>::begin(conn, read_only));
        let _ = begin.as_mut().now_or_never();
        std::mem::forget(begin);
        assert!(conn.is_in_transaction());
        let error = conn.execute("CREATE TABLE t ()").await.unwrap_err();
        assert!(error.to_string().contains("read-only"), "{error}");
    }
}
