//! The database refuses the commit, or has already rolled the transaction back.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Error, ErrorKind, TxOptions};
use fence_tests::{
    app::{RUNS, count, eventually, insert, on},
    conformance,
    jobs::job,
    owner::{
        Act::{Begin, Commit, Sql},
        FOR_GOOD, Owner,
    },
    servers::{PostgresDb, SqliteFile, TestDb},
    witness::real_time,
};

use sqlx::{Executor, pool::PoolOptions};

use crate::tx::outcome::LEASE;

conformance! { a_statement_that_failed_is_never_half_committed }

mod deferred {
    fence_tests::conformance! { on postgres, sqlite, sqlite_rollback:
        a_constraint_that_is_checked_at_commit,
    }
    use super::a_constraint_that_is_checked_at_commit;
}

mod on_a_file {
    fence_tests::conformance! { on sqlite, sqlite_rollback:
        a_commit_that_is_broken_off_in_one_of_two_files,
    }
    use super::a_commit_that_is_broken_off_in_one_of_two_files;
}

// Windows does not let anybody delete an open journal.
#[cfg(unix)]
mod with_a_journal {
    fence_tests::conformance! { on sqlite_rollback: a_commit_that_is_broken_off_at_its_end }
    use super::a_commit_that_is_broken_off_at_its_end;
}

mod on_a_server {
    fence_tests::conformance! { on postgres:
        a_swallowed_error_is_not_committed,
        a_serialization_failure_at_commit,
    }
    use super::{a_serialization_failure_at_commit, a_swallowed_error_is_not_committed};
}

mod idle {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_transaction_left_idle_is_ended_by_the_server,
    }
    use super::a_transaction_left_idle_is_ended_by_the_server;
}

async fn a_statement_that_failed_is_never_half_committed<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    // The first of the two rows alone could be inserted.
    a.run(Sql("INSERT INTO runs VALUES (3, 'new', 0), (1, 'again', 0)".into())).await.unwrap_err();
    // PostgreSQL aborts the transaction, the others undo only the statement. The commit must report
    // which.
    let committed = a.run(Commit).await.is_ok();
    assert_eq!(committed, D::NAME != "postgres");
    assert_eq!((count(&db, 2).await, count(&db, 3).await), (i64::from(committed), 0));
    assert_eq!(a.end().await.is_ok(), committed);
}

async fn a_swallowed_error_is_not_committed(db: PostgresDb) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let error = fence
        .run(job(LEASE, |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<PostgresDb>(&mut tx, 2).await.unwrap();
                // The `commit` of sqlx returns Ok for a transaction in this state.
                assert_eq!(insert::<PostgresDb>(&mut tx, 1).await.unwrap_err().code, "23505");
                let refused = tx.commit().await.unwrap_err();
                assert_eq!(
                    (refused.kind(), refused.lease().unwrap()),
                    (ErrorKind::RolledBack, LEASE)
                );
                assert!(refused.to_string().contains("a statement in it had failed"), "{refused}");
                Ok::<_, Error>(())
            })
        }))
        .await
        .unwrap_err();
    assert!(error.is_uncommitted(), "{error}");
    assert_eq!(count(&db, 2).await, 0);
}

async fn a_constraint_that_is_checked_at_commit<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    db.sql(
        "CREATE TABLE parts (run_id bigint REFERENCES runs (run_id) DEFERRABLE INITIALLY DEFERRED)",
    )
    .await;
    let fence = db.fence().await;
    let error = fence
        .run(job(LEASE, |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                insert::<D>(&mut tx, 2).await.unwrap();
                // Every statement is fine. It is COMMIT that fails.
                on::<D>(tx.executor(), "INSERT INTO parts VALUES (77)").await.unwrap();
                tx.commit().await
            })
        }))
        .await
        .unwrap_err()
        .into_job()
        .unwrap();
    assert_eq!(error.kind(), ErrorKind::RolledBack);
    let cause = error.as_sqlx().unwrap().as_database_error().unwrap();
    assert!(cause.is_foreign_key_violation(), "{error}");
    assert_eq!((count(&db, 2).await, db.int("SELECT count(*) FROM parts").await), (0, 0));
    // And the same transaction with its reference in place.
    let run = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            ctx.transaction(async |tx| {
                on::<D>(tx.executor(), "INSERT INTO parts VALUES (2)").await.unwrap();
                insert::<D>(tx, 2).await.unwrap();
                Ok::<_, Error>(())
            })
            .await
        })
    }));
    run.await.unwrap();
    assert_eq!((count(&db, 2).await, db.int("SELECT count(*) FROM parts").await), (1, 1));
}

async fn a_transaction_left_idle_is_ended_by_the_server<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let limit = Duration::from_secs(1);
    real_time(&db, limit).await;
    // Without the transaction's own limit, the sessions of this fence may stand idle for an hour.
    let builder = db.builder(db.pool_as("a", 1)).default_ttl(Duration::from_secs(3600));
    let fence = builder.build().await.unwrap();
    let a = Owner::start_on::<D>(&fence, "a", LEASE, FOR_GOOD, db.view()).await;
    let mut a = a.unwrap();
    a.ok(Begin(TxOptions::new().idle_limit(limit))).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    let pid = a.pid();
    eventually("the server ends it", async || !db.view().pids("a").await.contains(&pid)).await;
    // The transaction no longer blocks a takeover.
    assert!(db.expire(LEASE).await);
    let b = Owner::start(&db, "b", LEASE).await.unwrap();
    let refused = a.run(Commit).await.unwrap_err();
    // On the other servers a COMMIT of the job's own may have come before.
    let is_known = D::NAME == "postgres";
    assert_eq!(refused.code, if is_known { "RolledBack" } else { "Unknown" });
    assert!(refused.message.contains("`idle_limit`, 1s here"), "{}", refused.message);
    let error = a.end().await.unwrap_err();
    assert!(if is_known { error.is_uncommitted() } else { error.is_unknown() }, "{error}");
    assert_eq!(count(&db, 2).await, 0);
    b.end().await.unwrap();
}

async fn a_serialization_failure_at_commit(db: PostgresDb) {
    db.sql(RUNS).await;
    let serializable = || TxOptions::new().isolation(fence_runtime::Isolation::Serializable);
    // Each reads what the other writes: one of them must not commit.
    let (mut a, mut b) = (
        Owner::start(&db, "a", "one").await.unwrap(),
        Owner::start(&db, "b", "two").await.unwrap(),
    );
    for owner in [&mut a, &mut b] {
        owner.ok(Begin(serializable())).await;
        owner.ok(Sql("SELECT sum(run_id) FROM runs".into())).await;
    }
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    b.ok(Sql("INSERT INTO runs VALUES (3, 'new', 0)".into())).await;
    a.ok(Commit).await;
    let refused = b.run(Commit).await.unwrap_err();
    assert!(refused.code == "RolledBack" && refused.message.contains("serialize"), "{refused}");
    a.end().await.unwrap();
    assert!(b.end().await.unwrap_err().is_uncommitted());
    assert_eq!((count(&db, 2).await, count(&db, 3).await), (1, 0));
}

/// With a rollback journal SQLite commits by deleting the journal. If that fails, SQLite reports
/// that COMMIT failed, although everything is written.
#[cfg(unix)]
async fn a_commit_that_is_broken_off_at_its_end(db: SqliteFile) {
    db.sql(RUNS).await;
    let journal = db.file().with_file_name("test.db-journal");
    for (run, receipts) in [(2, false), (3, true)] {
        let builder = db.builder(db.pool_as("a", 1));
        let builder = if receipts { builder.receipts() } else { builder };
        let fence = builder.build().await.unwrap();
        let mut a =
            Owner::start_on::<SqliteFile>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap();
        a.ok(Begin(TxOptions::new())).await;
        a.ok(Sql(format!("INSERT INTO runs VALUES ({run}, 'new', 0)"))).await;
        std::fs::remove_file(&journal).unwrap();
        let committed = a.run(Commit).await;
        assert_eq!(count(&db, run).await, 1);
        if receipts {
            committed.unwrap();
            a.end().await.unwrap();
        } else {
            let refused = committed.unwrap_err();
            assert!(
                refused.code == "Unknown" && refused.message.contains("SQLite aborted the COMMIT"),
                "{refused}"
            );
            assert!(a.end().await.unwrap_err().is_unknown());
        }
    }
}

/// The disk of the second file is full. In WAL mode the first file is committed on its own, so a
/// receipt in it tells nothing about the second.
async fn a_commit_that_is_broken_off_in_one_of_two_files(db: SqliteFile) {
    db.sql(RUNS).await;
    // The second file is attached only after the lease was acquired, because that is a transaction
    // in every attached file.
    let acquired = Arc::new(AtomicBool::new(false));
    let attaches = acquired.clone();
    let pool =
        PoolOptions::<sqlx::Sqlite>::new().max_connections(1).after_connect(move |conn, _| {
            let attaches = attaches.load(SeqCst);
            Box::pin(async move { if attaches { attach_full_file(conn).await } else { Ok(()) } })
        });
    let builder =
        db.builder(pool.connect_lazy_with(db.options("a"))).keeper_options(db.options("keeper"));
    let fence = builder.receipts().build().await.unwrap();
    let mut a =
        Owner::start_on::<SqliteFile>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap();
    acquired.store(true, SeqCst);
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0); CREATE TABLE full.notes (note text)".into()))
        .await;
    let refused = a.run(Commit).await.unwrap_err();
    assert!(
        refused.code == "Unknown" && refused.message.contains("one of the attached files"),
        "{refused}"
    );
    assert!(refused.message.contains("disk is full"), "{refused}");
    assert!(a.end().await.unwrap_err().is_unknown());
    assert_eq!(count(&db, 2).await, i64::from(db.is_wal()));
}

/// Attaches a file in memory that cannot grow. SQLite first writes to it during COMMIT.
async fn attach_full_file(conn: &mut sqlx::SqliteConnection) -> sqlx::Result<()> {
    use libsqlite3_sys::{SQLITE_FCNTL_SIZE_LIMIT, SQLITE_OK, sqlite3_file_control};

    conn.execute("ATTACH 'file:full?vfs=memdb' AS full").await?;
    let mut handle = conn.lock_handle().await?;
    let mut bytes: i64 = 0;
    // SAFETY: the handle is locked, and this operation takes a pointer to an `i64`.
    let code = unsafe {
        let db = handle.as_raw_handle().as_ptr();
        sqlite3_file_control(db, c"full".as_ptr(), SQLITE_FCNTL_SIZE_LIMIT, (&raw mut bytes).cast())
    };
    assert_eq!(code, SQLITE_OK);
    Ok(())
}
