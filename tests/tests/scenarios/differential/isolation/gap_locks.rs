//! On MariaDB above READ COMMITTED, a fenced transaction also locks the gap before its lease.
//!
//! No test here runs on both MySQL and MariaDB, so each turns the stored procedures on itself.

use std::time::Duration;

use fence_runtime::{Revocation, RunError};
use fence_tests::{
    jobs::token_of,
    owner::{Act, Owner},
    servers::InnoDb,
    stepper::within,
};

use super::{limits::BEGIN, *};

conformance! { on mariadb:
    only_leases_in_the_gap_are_contended,
    a_lease_in_the_gap_holds_up_no_batch,
    an_action_in_the_gap_names_the_transaction,
}

mod elsewhere {
    use super::*;

    conformance! { on postgres, mysql: a_transaction_locks_no_gap }
}

/// Creates these leases, and then opens a transaction on the lease `m`.
async fn lock_m<D: TestDb>(db: &D, fence: &Fence<D::Db>, leases: &[&str]) -> Owner {
    for &lease in leases {
        fence.run(token_of(lease)).await.unwrap();
    }
    let mut owner = Owner::start(db, "slow replica", "m").await.unwrap();
    if D::NAME == "mysql" {
        // Removes the index entries of former tokens, which divide the gap until they are purged.
        db.sql("ALTER TABLE fenced_job_leases FORCE").await;
    }
    owner.ok(BEGIN).await;
    owner
}

async fn a_transaction_locks_no_gap<D: TestDb>(db: D) {
    db.use_routines(true).await;
    let fence = db.fence().await;
    let _owner = lock_m(&db, &fence, &["k"]).await;
    assert_eq!(fence.run(token_of("k")).await.unwrap(), 2);
    assert_eq!(fence.run(token_of("l")).await.unwrap(), 1);
}

async fn only_leases_in_the_gap_are_contended(db: InnoDb) {
    db.use_routines(true).await;
    let fence = db.fence().await;
    let mut owner = lock_m(&db, &fence, &["j", "k", "n"]).await;
    for lease in ["k", "l"] {
        let error = fence.run(token_of(lease)).await.unwrap_err();
        assert!(error.is_contended(), "{error}");
        assert!(error.to_string().contains(r#"lease "m", held by "slow replica""#), "{error}");
    }
    for lease in ["j", "n"] {
        assert_eq!(fence.run(token_of(lease)).await.unwrap(), 2);
    }
    owner.ok(Act::Commit).await;
    assert_eq!(fence.run(token_of("k")).await.unwrap(), 2);
    assert_eq!(fence.run(token_of("l")).await.unwrap(), 1);
}

async fn a_lease_in_the_gap_holds_up_no_batch(first: InnoDb) {
    for uses_routines in [true, false] {
        let db = first.another().await;
        db.use_routines(uses_routines).await;
        let fence = db.fence().await;
        let mut owner = lock_m(&db, &fence, &["i", "j", "k", "n"]).await;
        let run_due = async || {
            let mut scheduler = fence.scheduler().concurrency(8);
            for lease in ["i", "j", "k", "l", "n"] {
                scheduler = scheduler.job(move || token_of(lease).work(Work::once("it")));
            }
            // A job that is not due yet gets its lease's row when its schedule is stored.
            for lease in ["later", "z"] {
                let work = || Work::every(HOUR, Duration::ZERO).starts("2100-01-01T00:00:00Z");
                scheduler = scheduler.job(move || token_of(lease).work(work()));
            }
            within("the pass", scheduler.run_due()).await.unwrap();
            let done = "SELECT GROUP_CONCAT(lease_name ORDER BY lease_name) FROM fenced_job_done";
            db.text(done).await.unwrap()
        };
        assert_eq!(run_due().await, "i,j,n");
        assert_eq!(db.int("SELECT COUNT(*) FROM fenced_job_schedules").await, 2);
        owner.ok(Act::Commit).await;
        assert_eq!(run_due().await, "i,j,k,l,n");
    }
}

async fn an_action_in_the_gap_names_the_transaction(db: InnoDb) {
    db.use_routines(true).await;
    let timeout = Duration::from_secs(6);
    fence_tests::witness::real_time(&db, timeout / 2).await;
    let fence = db.builder(db.pool().clone()).response_timeout(timeout).build().await.unwrap();
    let mut owner = lock_m(&db, &fence, &["a"]).await;
    let error = fence.admin().pause_all("incident").await.unwrap_err().to_string();
    assert!(error.contains(r#"lease "m", held by "slow replica""#), "{error}");
    let revocation =
        fence.admin().revoke(&"a".parse().unwrap(), Duration::ZERO, "why").await.unwrap();
    assert_eq!(revocation, Revocation::Draining { fence_token: 1 });
    owner.ok(Act::Commit).await;
    fence.admin().pause_all("incident").await.unwrap();
    assert!(matches!(fence.run(token_of("a")).await, Err(RunError::Paused(_))));
}
