//! A limit ends what takes too long, and nothing else.

use std::time::Duration;

use fence_runtime::{OnLost, TxOptions};
use fence_tests::{
    app::{RUNS, count, on, status},
    jobs::{job, token_of},
    owner::{
        Act::{Begin, Commit, Rollback, Sql},
        Owner,
    },
    servers::{InnoDb, PostgresDb, TestDb},
    stepper::{self, Gate, Task},
    witness::real_time,
};
use futures_util::TryStreamExt;
use sqlx::Executor;

use super::LEASE;

/// The limit for a statement: long enough for those that have nothing to wait for.
const LIMIT: Duration = Duration::from_millis(500);

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_lock_that_does_not_come_ends_the_statement,
    }
    use super::a_lock_that_does_not_come_ends_the_statement;
}

mod on_postgres {
    fence_tests::conformance! { on postgres, pgbouncer:
        a_statement_that_takes_too_long_is_ended,
        a_holder_that_stops_reading_keeps_nobody_waiting,
    }
    use super::{
        a_holder_that_stops_reading_keeps_nobody_waiting, a_statement_that_takes_too_long_is_ended,
    };
}

mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb: a_select_that_takes_too_long_is_ended }
    use super::a_select_that_takes_too_long_is_ended;
}

async fn a_lock_that_does_not_come_ends_the_statement<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let mut other = db.session("other").await;
    other.ok("BEGIN").await;
    other.ok("UPDATE runs SET status = 'locked' WHERE run_id = 1").await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new().lock_limit(Duration::from_millis(300)))).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    let refused =
        a.run(Sql("UPDATE runs SET status = 'ours' WHERE run_id = 1".into())).await.unwrap_err();
    let (code, goes_on) = if D::NAME == "postgres" { ("55P03", false) } else { ("1205", true) };
    assert_eq!(refused.code, code, "{refused}");
    match goes_on {
        true => drop(a.ok(Commit).await),
        false => assert_eq!(a.run(Commit).await.unwrap_err().code, "RolledBack"),
    }
    assert_eq!(count(&db, 2).await, i64::from(goes_on));
    other.ok("ROLLBACK").await;
    // The limit does not apply to the next transaction of the same job.
    other.ok("BEGIN").await;
    other.ok("UPDATE runs SET status = 'locked' WHERE run_id = 1").await;
    a.ok(Begin(TxOptions::new())).await;
    let mut waiting = a.start_act(Sql("UPDATE runs SET status = 'ours' WHERE run_id = 1".into()));
    waiting.blocked_by(&other).await;
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(!waiting.is_finished());
    other.ok("ROLLBACK").await;
    waiting.ok().await;
    a.ok(Commit).await;
    a.end().await.unwrap();
    assert_eq!(status(&db).await, "ours");
}

async fn a_statement_that_takes_too_long_is_ended(db: PostgresDb) {
    db.sql(RUNS).await;
    real_time(&db, LIMIT).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new().statement_limit(LIMIT))).await;
    let refused =
        a.run(Sql("UPDATE runs SET status = pg_sleep(60)::text".into())).await.unwrap_err();
    assert_eq!(refused.code, "57014", "{refused}");
    a.ok(Rollback).await;
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Sql("SELECT pg_sleep(0.8)".into())).await;
    a.ok(Rollback).await;
    a.end().await.unwrap();
}

/// Without a limit the server would wait until the client takes the rows, and meanwhile the
/// transaction would keep the lease locked.
async fn a_holder_that_stops_reading_keeps_nobody_waiting(db: PostgresDb) {
    let (a, b) = (db.fence_as("a").await, db.fence_as("b").await);
    let (reads, goes_on) = (Gate::new("it reads no more"), Gate::new("it goes on"));
    let (stops, wakes) = (reads.clone(), goes_on.clone());
    let frozen = job(LEASE, move |ctx| {
        Box::pin(async move {
            let mut tx =
                ctx.begin_with(TxOptions::new().idle_limit(Duration::from_secs(1))).await?;
            let limit = on::<PostgresDb>(tx.executor(), "SHOW tcp_user_timeout").await;
            assert_eq!(limit.unwrap().text().as_deref(), Some("1000"));
            // Much more than the buffers between server and client can hold.
            let rows = sqlx::raw_sql("SELECT repeat('x', 10000) FROM generate_series(1, 10000)");
            let mut rows = tx.executor().fetch(rows);
            rows.try_next().await?;
            stops.stop().await;
            wakes.stop().await;
            drop(rows);
            tx.commit().await
        })
    });
    let frozen = Task::start("a", db.view(), a.run(frozen.on_lost(OnLost::Signal)));
    reads.reached().await;
    assert!(db.expire(LEASE).await);
    reads.open();
    assert_eq!(b.run(token_of(LEASE).wait(stepper::LIMIT)).await.unwrap(), 2);
    goes_on.reached().await;
    goes_on.open();
    frozen.done().await.unwrap_err();
}

async fn a_select_that_takes_too_long_is_ended(db: InnoDb) {
    db.sql(RUNS).await;
    real_time(&db, LIMIT).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new().statement_limit(LIMIT))).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    // MySQL may end SLEEP with the result 1 instead of an error.
    match a.run(Sql("SELECT SLEEP(60) FROM runs WHERE run_id = 1".into())).await {
        Ok(done) => assert!(!db.is_mariadb() && done.int() == 1),
        Err(refused) => {
            assert_eq!(refused.code, if db.is_mariadb() { "1969" } else { "3024" }, "{refused}")
        }
    }
    // Only the statement was ended, not the transaction.
    a.ok(Commit).await;
    a.ok(Begin(TxOptions::new())).await;
    assert_eq!(a.ok(Sql("SELECT SLEEP(0.8)".into())).await.int(), 0);
    a.ok(Rollback).await;
    a.end().await.unwrap();
    assert_eq!(count(&db, 2).await, 1);
}
