//! Pool hooks that reject a session which is read-only or inside a transaction.

use fence_runtime::{Error, TxOptions};
use fence_tests::{
    app::{RUNS, count, insert, on},
    conformance,
    jobs::job,
    parked::HOUR,
    servers::{PostgresDb, TestDb},
    stepper::within,
};
use futures_util::future::BoxFuture;
use sqlx::{Connection, Database, pool::PoolOptions};

use super::write;

conformance! { on postgres, mysql, mariadb:
    a_hook_that_checks_the_session_costs_no_login_for_each_transaction,
}

mod on_postgres {
    fence_tests::conformance! { on postgres:
        after_connect_that_rejects_a_read_only_session_gets_a_check_that_works,
    }
    use super::*;
}

mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb:
        a_transactions_timeout_does_not_outlast_a_checking_hook,
    }
    use super::*;
}

type Conn<D> = <<D as TestDb>::Db as Database>::Connection;
type Check<D> = fn(&mut Conn<D>) -> BoxFuture<'_, sqlx::Result<bool>>;

fn is_writable<D: TestDb>(conn: &mut Conn<D>) -> BoxFuture<'_, sqlx::Result<bool>> {
    let sql = match D::NAME {
        "postgres" => "SELECT current_setting('transaction_read_only')::bool::int",
        _ => "SELECT /*!80000 @@transaction_read_only*//*M!100600 @@tx_read_only*/ + 0",
    };
    Box::pin(async move { Ok(D::run(conn, sql).await.unwrap().int() == 0) })
}

fn is_outside<D: TestDb>(conn: &mut Conn<D>) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move { Ok(!conn.is_in_transaction()) })
}

fn can_begin<D: TestDb>(conn: &mut Conn<D>) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move { conn.begin_with("BEGIN").await?.commit().await.map(|()| true) })
}

async fn a_hook_that_checks_the_session_costs_no_login_for_each_transaction<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let checks: [Check<D>; 3] = [is_writable::<D>, is_outside::<D>, can_begin::<D>];
    let session = match D::NAME {
        "postgres" => "SELECT pg_backend_pid()",
        _ => "SELECT CONNECTION_ID()",
    };
    let mut logins = Vec::new();
    for (check, is_on_release) in checks.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let pool = PoolOptions::<D::Db>::new();
        let pool = if is_on_release {
            pool.after_release(move |conn, _| check(conn))
        } else {
            pool.before_acquire(move |conn, _| check(conn))
        };
        let builder = db.builder(pool.connect_lazy_with(db.options("a")));
        let fence = builder.fenced_connections(1).build().await.unwrap();
        let mut sessions = Vec::new();
        for _ in 0..20 {
            sessions.push(write::<D>(&fence, session).await.unwrap());
        }
        sessions.dedup();
        logins.push(sessions.len());

        // The session is read-only again whenever a job has it.
        let escapes = job("job", |ctx| {
            Box::pin(async move {
                ctx.read().await?.close().await?;
                let mut tx = ctx.begin().await?;
                D::run(tx.connection(), "ROLLBACK").await.unwrap();
                _ = insert::<D>(&mut tx, 2).await;
                tx.commit().await
            })
        });
        fence.run(escapes).await.unwrap_err();
        assert_eq!(count(&db, 2).await, 0);
    }
    // It takes two, and two more whenever a stall lets the idle connection expire.
    assert!(logins.iter().all(|count| *count <= 6), "{logins:?}");
}

async fn a_transactions_timeout_does_not_outlast_a_checking_hook<D: TestDb>(db: D) {
    const TIMEOUT: &str = "SELECT @@innodb_lock_wait_timeout";
    let pool = PoolOptions::<D::Db>::new().before_acquire(|conn, _| is_writable::<D>(conn));
    let builder = db.builder(pool.connect_lazy_with(db.options("a")));
    let fence = builder.fenced_connections(1).build().await.unwrap();
    let usual = db.int(TIMEOUT).await;
    let alternates = job("job", move |ctx| {
        Box::pin(async move {
            let patient = (TxOptions::new().lock_limit(HOUR), 3600);
            for (options, expected) in [patient, (TxOptions::new(), usual)].repeat(3) {
                let mut tx = ctx.begin_with(options).await?;
                assert_eq!(on::<D>(tx.executor(), TIMEOUT).await.unwrap().int(), expected);
                tx.commit().await?;
            }
            Ok::<_, Error>(())
        })
    });
    fence.run(alternates).await.unwrap();
}

async fn after_connect_that_rejects_a_read_only_session_gets_a_check_that_works(db: PostgresDb) {
    let build = |is_rejected: &'static str| {
        let pool = PoolOptions::new().acquire_timeout(HOUR).after_connect(move |conn, _| {
            Box::pin(async move {
                match PostgresDb::run(conn, is_rejected).await.unwrap().int() {
                    0 => Ok(()),
                    _ => Err(sqlx::Error::Protocol("this is a standby".into())),
                }
            })
        });
        within("`build` ends", db.builder(pool.connect_lazy_with(db.options("a"))).build())
    };
    let error = build("SELECT current_setting('transaction_read_only')::bool::int").await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("`pg_is_in_recovery()`"), "{error}");
    let fence = build("SELECT pg_is_in_recovery()::int").await.unwrap();
    write::<PostgresDb>(&fence, "SELECT 1").await.unwrap();
}
