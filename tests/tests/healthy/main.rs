//! An ordinary service stays undisturbed: its data is right, no handler fails, its log is quiet.
//!
//! Three processes run the jobs of `jobs.rs` beside request handlers, with the advised settings.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod data;
mod deployment;
mod jobs;
mod replica;
mod service;

use std::time::Duration;

use fence_tests::{
    app::eventually,
    conformance,
    servers::{PostgresDb, TestDb},
    witness,
};
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use self::{deployment::Deployment, replica::Replica, service::Route};

const REPLICAS: u32 = 3;
/// More services at once would overload a machine with two cores.
static SERVICES: Semaphore = Semaphore::const_new(3);

conformance! { on postgres, mysql, mariadb, sqlite: a_healthy_service_is_quiet }

mod pooled {
    use super::*;

    conformance! { on postgres:
        a_healthy_service_is_quiet_in_session_mode,
        a_healthy_service_is_quiet_in_transaction_mode,
    }
}

async fn a_healthy_service_is_quiet<D: TestDb>(db: D) {
    assert_healthy(&db, Deployment::direct(&db).await).await;
}

async fn a_healthy_service_is_quiet_in_session_mode(db: PostgresDb) {
    assert_healthy(&db, Deployment::behind_pgbouncer(&db, Route::SessionPooler).await).await;
}

async fn a_healthy_service_is_quiet_in_transaction_mode(db: PostgresDb) {
    assert_healthy(&db, Deployment::behind_pgbouncer(&db, Route::TransactionPooler).await).await;
}

async fn assert_healthy<D: TestDb>(db: &D, deployment: Deployment) {
    let _turn = SERVICES.acquire().await.unwrap();
    // The shortest time that the service relies on is the closing's delay of three seconds.
    witness::real_time(db, Duration::from_secs(10)).await;
    let mut replicas = join_all((0..REPLICAS).map(|_| Replica::start(&deployment.settings))).await;
    let scenario = async {
        data::await_periods(db, 1).await;
        compete_for_a_payout(&mut replicas).await;
        if D::NAME != "sqlite" {
            compete_with_the_schedulers(db).await;
        }
        data::await_periods(db, 1).await;
    };
    let mut problems = deployment.count_connections_during(db, scenario).await;
    problems.extend(join_all(replicas.into_iter().map(Replica::stop)).await.concat());
    problems.extend(data::problems(db).await);
    let has_pool = D::NAME != "sqlite" && deployment.settings.route != Route::TransactionPooler;
    assert_eq!(db.int("SELECT count(*) FROM syncs").await > 0, has_pool);
    deployment.remove(db).await;
    assert!(problems.is_empty(), "{problems:#?}");
}

/// All replicas start the same payout at once. The winner keeps the lease until all have tried.
async fn compete_for_a_payout(replicas: &mut [Replica]) {
    let mut outcomes = join_all(replicas.iter_mut().map(|it| it.request("start payout"))).await;
    outcomes.sort();
    assert_eq!(outcomes, ["contended", "contended", "started"]);
    join_all(replicas.iter_mut().map(|it| it.request("finish payout"))).await;
}

/// Locks a free lease as another replica's acquire does, but until the next period is due, so that
/// every scheduler meets the lock. The other tenants must be billed meanwhile.
async fn compete_with_the_schedulers<D: TestDb>(db: &D) {
    let lock = "SELECT CASE WHEN leased_until < acquired_at THEN 1 ELSE 0 END
                FROM fenced_job_leases WHERE lease_name = 'tenant:101:billing' FOR UPDATE";
    let mut rival = db.session("rival").await;
    rival.ok("BEGIN").await;
    while rival.ok(lock).await.int() == 0 {
        rival.ok("ROLLBACK; BEGIN").await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let later = db.int(format!("SELECT {} + 2", data::now::<D>())).await;
    let billed = format!("SELECT count(DISTINCT tenant) FROM invoices WHERE till >= {later}");
    let others = jobs::TENANTS.len() as i64 - 1;
    eventually("the other tenants are billed", async || db.int(&billed).await == others).await;
    rival.ok("ROLLBACK").await;
}
