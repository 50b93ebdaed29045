//! A batch leaves out a lease that another replica has locked, and starts its other jobs.

use fence_runtime::{Fence, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::token_of,
    log,
    parked::HOUR,
    servers::{InnoDb, TestDb},
};
use sqlx::MySql;

use crate::schema::upgrade::pool_with;

conformance! { on mysql, mariadb:
    a_batch_skips_a_locked_lease_without_an_error,
    a_locked_lease_is_skipped_if_the_pool_waits_for_no_lock,
}

mod gaps {
    use super::*;

    conformance! { on mariadb: a_gap_lock_holds_up_no_later_occurrence }
}

const LOCK_ROW: &str = "
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED; BEGIN;
    SELECT 1 FROM fenced_job_leases FORCE INDEX (uq_fence) WHERE lease_name = 'locked' FOR UPDATE";

/// Locks the end of the index, where the next token of the lease `locked` belongs.
const LOCK_GAP: &str = "
    SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; BEGIN;
    SELECT 1 FROM fenced_job_leases FORCE INDEX (uq_fence) WHERE lease_name = 'z' FOR UPDATE";

async fn assert_skipped(db: &InnoDb, fence: &Fence<MySql>, lock: &str) {
    log::capture();
    let every_second =
        |name| move || token_of(name).ttl(HOUR).work(Work::cron("* * * * * *", "UTC"));
    let scheduler = || fence.scheduler().job(every_second("free")).job(every_second("locked"));
    // Only a job's later occurrences can start in a stored procedure.
    eventually("both jobs have run", async || {
        scheduler().run_due().await.unwrap();
        db.int("SELECT COUNT(DISTINCT lease_name) FROM fenced_job_done").await == 2
    })
    .await;
    fence.released().await;

    let mut replica = db.session("other replica").await;
    replica.ok(lock).await;
    let free = db.fence_token("free").await;
    let locked = db.fence_token("locked").await;
    let both_run = async {
        eventually("the free job runs", async || db.fence_token("free").await > free).await;
        assert_eq!(db.fence_token("locked").await, locked);
        replica.ok("ROLLBACK").await;
        eventually("the other job runs", async || db.fence_token("locked").await > locked).await;
    };
    tokio::select! {
        () = scheduler().run() => unreachable!(),
        () = both_run => {}
    }
    for line in log::here() {
        assert!(!line.message.contains("error returned from database"), "{line:?}");
    }
}

async fn a_batch_skips_a_locked_lease_without_an_error(db: InnoDb) {
    db.use_routines(true).await;
    assert_skipped(&db, &db.fence().await, LOCK_ROW).await;
}

async fn a_locked_lease_is_skipped_if_the_pool_waits_for_no_lock(db: InnoDb) {
    db.use_routines(false).await;
    db.fence().await;
    let pool = pool_with(&db, "SET innodb_lock_wait_timeout = 0");
    assert_skipped(&db, &db.verifier(pool).build().await.unwrap(), LOCK_ROW).await;
}

async fn a_gap_lock_holds_up_no_later_occurrence(db: InnoDb) {
    db.use_routines(true).await;
    let pool = pool_with(&db, "SET innodb_lock_wait_timeout = 3600");
    assert_skipped(&db, &db.builder(pool).build().await.unwrap(), LOCK_GAP).await;
}
