//! What an operator can do: see who holds which lease, and revoke a lease.

use std::{
    cell::Cell,
    time::{Duration, SystemTime},
};

use fence_runtime::{ErrorKind, LeaseName, Revocation, RunError, TxOptions};
use fence_tests::{
    ReadLeases,
    alone::assert_idle,
    app::{COMPLETE, RUNS, status},
    conformance,
    jobs::token_of,
    log::release_after,
    owner::{
        Act::{Begin, Commit, Execute, Sql, Terminal},
        Owner,
    },
    parked::{HOUR, Parked},
    servers::TestDb,
    stepper::{Task, within},
};
use sqlx::{AssertSqlSafe, Sqlite, pool::PoolOptions, sqlite::SqlitePoolOptions};

conformance! { on postgres, sqlite, mysql, mariadb:
    leases_are_listed_with_who_holds_them,
    a_lease_that_was_never_acquired_is_not_there,
    revoking_ends_the_holders_term,
    revoking_what_nobody_holds_raises_the_token,
    revoking_an_unknown_lease_is_an_error,
    a_revocation_waits_for_an_open_fenced_transaction,
    nobody_starts_while_a_lease_is_paused,
}

mod with_a_rollback_journal {
    use super::*;

    conformance! { on sqlite_rollback:
        a_revocation_waits_for_an_open_fenced_transaction,
        revoking_ends_the_holders_term,
    }
}

mod draining {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_revocation_says_that_a_fenced_transaction_is_open,
    }
    use super::a_revocation_says_that_a_fenced_transaction_is_open;
}

mod on_a_file {
    fence_tests::conformance! { on sqlite, sqlite_rollback:
        a_revocation_waits_as_long_as_it_is_told_to,
    }
    use super::a_revocation_waits_as_long_as_it_is_told_to;
}

mod beside_a_reader {
    fence_tests::conformance! { on sqlite_rollback:
        a_revocation_that_meets_a_reader_leaves_no_transaction_open,
    }
    use super::a_revocation_that_meets_a_reader_leaves_no_transaction_open;
}

const LEASE: &str = "admin:reconciliation";

fn name(name: &'static str) -> LeaseName {
    LeaseName::new(name).unwrap()
}

async fn leases_are_listed_with_who_holds_them<D: TestDb>(db: D) {
    let fence = db.fence().await;
    assert!(fence.lease_statuses().await.unwrap().is_empty());
    let started = SystemTime::now();
    let held = Owner::start(&db, "worker b", "b:held").await.unwrap();
    for lease in ["c:free", "A:free", "a:free", "c:free"] {
        fence.run(token_of(lease)).await.unwrap();
    }
    let leases = fence.lease_statuses().await.unwrap();
    // Ordered by the bytes of their names.
    let names: Vec<_> = leases.iter().map(|lease| (&*lease.lease, lease.fence_token)).collect();
    assert_eq!(names, [("A:free", 1), ("a:free", 1), ("b:held", 1), ("c:free", 2)]);
    for lease in &leases {
        let here = fence
            .lease_status(&LeaseName::new(lease.lease.clone()).unwrap())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            (here.fence_token, here.acquired_at, &here.holder),
            (lease.fence_token, lease.acquired_at, &lease.holder)
        );
        assert!(lease.acquired_at <= lease.renewed_at && lease.progress.is_none());
        // The clocks of this machine and of the server may differ a little, but the units may not.
        let off =
            lease.acquired_at.duration_since(started).unwrap_or_else(|early| early.duration());
        assert!(off < Duration::from_secs(300), "{lease:?}");
        match &*lease.lease {
            "b:held" => {
                assert_eq!(lease.holder, "worker b");
                let left = lease.remaining.unwrap();
                assert!(
                    left > Duration::from_secs(3500) && left <= Duration::from_secs(3600),
                    "{left:?}"
                );
            }
            _ => assert_eq!(lease.remaining, None),
        }
    }
    held.end().await.unwrap();
    assert_eq!(fence.lease_status(&name("b:held")).await.unwrap().unwrap().remaining, None);
}

async fn a_lease_that_was_never_acquired_is_not_there<D: TestDb>(db: D) {
    assert!(db.fence().await.lease_status(&name("nobody's")).await.unwrap().is_none());
}

async fn revoking_ends_the_holders_term<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    let revoked = fence.admin().revoke(&name(LEASE), Duration::from_secs(5), "why").await.unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 2 });
    let refused = a.run(Begin(TxOptions::new())).await.unwrap_err();
    assert!(
        refused.code == "Lost" && refused.message.contains("fencing token 2 (revoked)"),
        "{refused}"
    );
    assert_eq!(a.run(Execute(COMPLETE.replace("$1", "{token}"))).await.unwrap_err().code, "Lost");
    assert!(a.end().await.unwrap_err().is_lost());
    assert_eq!(status(&db).await, "new");
    let seen = fence.lease_status(&name(LEASE)).await.unwrap().unwrap();
    assert_eq!((seen.fence_token, seen.remaining), (2, None));
    assert_eq!(fence.run(token_of(LEASE)).await.unwrap(), 3);
}

async fn revoking_what_nobody_holds_raises_the_token<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(token_of(LEASE)).await.unwrap();
    for fence_token in 2..5 {
        let revoked =
            fence.admin().revoke(&name(LEASE), Duration::from_secs(5), "why").await.unwrap();
        assert_eq!(revoked, Revocation::Complete { fence_token });
    }
    assert_eq!(fence.run(token_of(LEASE)).await.unwrap(), 5);
}

async fn revoking_an_unknown_lease_is_an_error<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let error = fence.admin().revoke(&name("nobody's"), Duration::ZERO, "why").await.unwrap_err();
    assert_eq!((error.kind(), error.lease().unwrap()), (ErrorKind::Config, "nobody's"));
    assert!(fence.lease_statuses().await.unwrap().is_empty());
}

async fn a_revocation_waits_for_an_open_fenced_transaction<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    // Otherwise the revocation waits inside SQLite, where the test cannot see it.
    let pool = PoolOptions::<D::Db>::new().after_connect(|conn, _| {
        Box::pin(async move {
            if D::NAME == "sqlite" {
                D::run(conn, "PRAGMA busy_timeout = 500").await.unwrap();
            }
            Ok(())
        })
    });
    let fence = db.builder(pool.connect_lazy_with(db.options("operator"))).build().await.unwrap();
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Terminal(COMPLETE.replace("$1", "{token}"))).await;
    let lease = name(LEASE);
    let admin = fence.admin();
    let revoke = admin.revoke(&lease, Duration::from_secs(20), "why");
    // The open transaction may still commit: the revocation promises nothing before it returns
    // `Complete`.
    let revoked = release_after("waiting for an open transaction", revoke, a.ok(Commit)).await;
    assert_eq!(revoked.unwrap(), Revocation::Complete { fence_token: 2 });
    assert_eq!(
        (
            status(&db).await.as_str(),
            a.run(Begin(TxOptions::new())).await.unwrap_err().code.as_str()
        ),
        ("done", "Lost")
    );
    // Not `Ok`: the job's next transaction was refused.
    assert!(a.end().await.unwrap_err().is_lost());
}

async fn a_revocation_says_that_a_fenced_transaction_is_open<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let fence = db.fence_as("operator").await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    for _ in 0..2 {
        let revoked =
            fence.admin().revoke(&name(LEASE), Duration::from_millis(100), "why").await.unwrap();
        assert_eq!(revoked, Revocation::Draining { fence_token: 1 });
    }
    // Nobody else gets the lease, no new fenced transaction begins, but the open one may commit.
    assert!(Owner::start(&db, "b", LEASE).await.unwrap_err().is_contended());
    a.ok(Sql("UPDATE runs SET status = 'in time'".into())).await;
    a.ok(Commit).await;
    assert_eq!(a.run(Begin(TxOptions::new())).await.unwrap_err().code, "Lost");
    let revoked = fence.admin().revoke(&name(LEASE), Duration::from_secs(5), "why").await.unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 2 });
    assert_eq!(status(&db).await, "in time");
    assert!(a.end().await.unwrap_err().is_lost());
}

/// An open fenced transaction keeps all others from writing, a revocation too. A single try of the
/// revocation ends long before its `wait` is over, so it must try again.
async fn a_revocation_waits_as_long_as_it_is_told_to<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    let fence = db.fence().await;
    let asked = fence.clone();
    let patient = Task::start("patient", db.view(), async move {
        asked.admin().revoke(&name(LEASE), Duration::from_secs(20), "why").await
    });
    let error = fence.admin().revoke(&name(LEASE), Duration::ZERO, "why").await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Database
            && error.to_string().contains("the revocation was not confirmed"),
        "{error}"
    );
    assert!(!patient.is_finished());
    a.ok(Terminal(COMPLETE.replace("$1", "{token}"))).await;
    a.ok(Commit).await;
    assert_eq!(patient.done().await.unwrap(), Revocation::Complete { fence_token: 2 });
    assert_eq!(status(&db).await, "done");
    assert_eq!(a.run(Begin(TxOptions::new())).await.unwrap_err().code, "Lost");
    assert!(a.end().await.unwrap_err().is_lost());
}

/// A reader begins between the two steps of a revocation. With a rollback journal, the reader keeps
/// the second step from committing.
async fn a_revocation_that_meets_a_reader_leaves_no_transaction_open<D: TestDb<Db = Sqlite>>(
    db: D,
) {
    db.sql(RUNS).await;
    let pool = SqlitePoolOptions::new()
        .max_connections(1)
        .connect_lazy_with(db.options("a").busy_timeout(Duration::from_millis(100)));
    let fence =
        db.builder(pool.clone()).keeper_options(db.options("keeper")).build().await.unwrap();
    let mut reader = db.connect("reader").await;
    // Several rounds, because the second step is sometimes faster than the reader.
    for round in 0..100 {
        let lease = format!("round {round}");
        fence.run(token_of(lease.clone())).await.unwrap();
        db.sql(format!(
            "UPDATE fenced_job_leases SET leased_until = 1 WHERE lease_name = '{lease}'"
        ))
        .await;
        let sql =
            format!("SELECT leased_until FROM fenced_job_leases WHERE lease_name = '{lease}'");
        let over = Cell::new(false);
        let read = async {
            while !over.get() {
                D::run(&mut reader, "BEGIN").await.unwrap();
                if sqlx::query_scalar::<_, i64>(AssertSqlSafe(sql.clone()))
                    .fetch_one(&mut reader)
                    .await
                    .unwrap()
                    == 0
                {
                    return;
                }
                D::run(&mut reader, "ROLLBACK").await.unwrap();
            }
        };
        let name = LeaseName::new(lease.clone()).unwrap();
        let revoke = async {
            let revoked = fence.admin().revoke(&name, Duration::ZERO, "why").await;
            over.set(true);
            revoked
        };
        let (revoked, ()) = within("both", async { tokio::join!(revoke, read) }).await;
        // This fails, without harm, if the reader came too late and has no open transaction.
        _ = D::run(&mut reader, "ROLLBACK").await;
        assert_idle(&db, &pool, &lease).await;
        if db.fence_token(&lease).await == 1 {
            // The reader also blocks the history entry.
            return assert!(revoked.unwrap_err().to_string().contains("history entry"));
        }
    }
    panic!("the reader was never between the two steps");
}

async fn nobody_starts_while_a_lease_is_paused<D: TestDb>(db: D) {
    let (fence, other) = (db.fence_as("a").await, db.fence_as("b").await);
    let lease = name(LEASE);
    let paused = async || other.lease_status(&lease).await.unwrap().unwrap().paused;
    assert_eq!(fence.admin().resume(&lease, "why").await.unwrap_err().kind(), ErrorKind::Config);
    assert_eq!(fence.admin().pause(&lease, "why").await.unwrap_err().kind(), ErrorKind::Config);
    // Also one that was never held.
    for reason in ["the ledger is being repaired: 'ask' \\ me", "still"] {
        fence.admin().pause_unknown_lease(&lease, reason).await.unwrap();
        assert_eq!(paused().await.as_deref(), Some(reason));
        assert_eq!(other.lease_statuses().await.unwrap()[0].paused.as_deref(), Some(reason));
        let refused = other.run(token_of(LEASE).wait(HOUR)).await.unwrap_err();
        assert!(matches!(refused, RunError::Paused(_)) && refused.is_skipped(), "{refused}");
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    other.admin().resume(&lease, "why").await.unwrap();
    let token = other.run(token_of(LEASE)).await.unwrap();

    // Another replica may have asked for the lease at the same time, and left its row there.
    if db.view().is_there() && D::NAME != "postgres" {
        db.sql("INSERT INTO fenced_job_leases (lease_name) VALUES ('asked for')").await;
        fence.admin().pause_unknown_lease(&name("asked for"), "why").await.unwrap();
        assert_eq!(other.lease_statuses().await.unwrap()[1].paused.as_deref(), Some("why"));
    }

    // One that runs goes on, and is not followed.
    let parked = Parked::for_good(&fence, LEASE).await;
    fence.admin().pause_unknown_lease(&lease, "no more").await.unwrap();
    assert!(matches!(other.run(token_of(LEASE)).await, Err(RunError::Paused(_))));
    parked.end().await;
    assert!(matches!(other.run(token_of(LEASE)).await, Err(RunError::Paused(_))));
    fence.admin().resume(&lease, "why").await.unwrap();
    assert_eq!(other.run(token_of(LEASE)).await.unwrap(), token + 2);

    for reason in ["", "two\nlines", &"x".repeat(501)] {
        fence.admin().pause_unknown_lease(&lease, reason).await.unwrap_err();
    }
}
