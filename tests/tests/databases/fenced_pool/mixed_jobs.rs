//! A job without a pool follows one that has a pool, as on a shared lease or after a deploy.

use fence_tests::{
    jobs::token_of,
    users::{drop_user, login, new_user},
};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_takeover_drains_without_a_pool,
    a_run_that_follows_a_dropped_one_drains,
    a_scheduled_run_drains_too,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres: a_login_that_may_not_look_for_sessions_takes_over }
}

/// `db.expire` would look like a release.
const LAPSE: &str = "UPDATE fenced_job_leases SET leased_until = acquired_at";

async fn a_takeover_drains_without_a_pool<D: PoolDb>(db: D) {
    let a = service(&db).await.owner(LEASE).await.unwrap();
    let mut stale = a.pool().acquire().await.unwrap();
    db.sql(LAPSE).await;

    db.fence_as("b").await.run(token_of(LEASE)).await.unwrap();
    D::send(&mut stale, WRITE).await.unwrap_err();
    assert_eq!(db.int(READ).await, 0);
}

async fn a_run_that_follows_a_dropped_one_drains<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let a = PoolOwner::start(&fence, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    a.abort().await;
    fence.released().await;

    fence.run(token_of(LEASE)).await.unwrap();
    stale.run(WRITE).await.unwrap_err();
}

/// A scheduler acquires a released lease in a batch, which does not read the lease's row.
async fn a_scheduled_run_drains_too<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let a = PoolOwner::start(&fence, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    a.abort().await;
    fence.released().await;

    fence.scheduler().job(|| token_of(LEASE).work(Work::every(HOUR, Duration::ZERO))).spawn();
    let done = "SELECT count(*) FROM fenced_job_done";
    eventually("the job has run", async || db.int(done).await == 1).await;
    stale.run(WRITE).await.unwrap_err();
    fence.shutdown(HOUR).await;
}

async fn a_login_that_may_not_look_for_sessions_takes_over(db: PostgresDb) {
    let _a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let user = new_user(&db, 20).await;
    db.sql(format!(
        "GRANT ALL ON ALL TABLES IN SCHEMA public TO {user};
         REVOKE SELECT ON pg_locks FROM PUBLIC;
         REVOKE EXECUTE ON FUNCTION pg_lock_status FROM PUBLIC"
    ))
    .await;
    let pool = PoolOptions::new().connect_lazy_with(login(&db, &user, "first"));
    let fence = db.verifier(pool).build().await.unwrap();
    db.sql(LAPSE).await;

    assert_eq!(fence.run(token_of(LEASE)).await.unwrap(), 2);
    drop_user(&db, &user).await;
}
