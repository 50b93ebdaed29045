//! Results stay true when PostgreSQL crashes or its standby is promoted.

use fence_runtime::{Error, ErrorKind, Fence, LeaseName, RunError, TxOptions, Work};
use fence_tests::{
    ReadLeases,
    app::{RUNS, eventually},
    conformance,
    jobs::{job, token_of},
    owner::{
        Act::{Begin, Check, Commit, Execute, Progress, Sql},
        FOR_GOOD, Owner,
    },
    parked::HOUR,
    servers::{Cluster, Node, PostgresDb, TestDb},
    stepper::Gate,
};

use super::LEASE;

conformance! { on postgres:
    a_receipt_counts_only_once_it_is_replicated,
    a_retried_lease_query_waits_for_replication,
    a_superseded_run_begins_nothing_on_a_lagging_standby,
    success_and_pause_survive_a_crash,
    doctor_hints_at_asynchronous_standbys,
}

const INSERT: &str = "INSERT INTO runs SELECT max(run_id) + 1, 'new', 0 FROM runs";
const WAITING: &str = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Terminates the backend that waits for the standby, which leaves its commit on the primary only.
/// Returns whether the client then waits for the standby again, instead of reporting a result.
async fn waits_again(primary: &Node, mut is_finished: impl FnMut() -> bool) -> bool {
    primary.until(&format!("EXISTS (SELECT {WAITING})")).await;
    let pid = primary.sql(&format!("SELECT pid {WAITING}")).await.int();
    primary.sql(&format!("SELECT pg_terminate_backend({pid})::text")).await;
    let others = &format!("SELECT count(*) {WAITING} AND pid <> {pid}");
    eventually("a result or another wait", || {
        let is_finished = is_finished();
        async move { is_finished || primary.sql(others).await.int() > 0 }
    })
    .await;
    !is_finished()
}

async fn a_receipt_counts_only_once_it_is_replicated(db: PostgresDb) {
    let Cluster { primary, standby, .. } = &Cluster::start().await;
    primary.set_synchronous(true).await;
    primary.sql(RUNS).await;
    let pool = primary.pool("a");
    let fence = Fence::builder(pool.clone()).receipts().migrate().build().await.unwrap();
    let a = Owner::start_on::<PostgresDb>(&fence, "a", LEASE, FOR_GOOD, db.view());
    let mut a = a.await.unwrap();
    for fails_over in [false, true] {
        standby.stop().await;
        a.ok(Begin(TxOptions::new())).await;
        a.ok(Sql(INSERT.into())).await;
        let mut commit = a.start_act(Commit);
        assert!(waits_again(primary, || commit.is_finished()).await, "{:?}", commit.answer().await);
        if fails_over {
            pool.set_connect_options(standby.options("a"));
            primary.crash().await;
            standby.start().await;
            standby.promote().await;
            assert_eq!(commit.answer().await.unwrap_err().code, "RolledBack");
        } else {
            standby.start().await;
            commit.ok().await;
        }
    }
    assert_eq!(standby.sql("SELECT max(run_id) FROM runs").await.int(), 2);
}

/// The retry finds its work done, so it would write nothing and wait for nothing.
async fn a_retried_lease_query_waits_for_replication(_: PostgresDb) {
    let Cluster { primary, .. } = &Cluster::start_primary().await;
    let fence = Fence::builder(primary.pool("a")).migrate().build().await.unwrap();
    let (gate, (start, started)) = (Gate::new("the job"), tokio::sync::watch::channel(false));
    let inside = gate.clone();
    let once = job(LEASE, move |_| {
        Box::pin(async move {
            start.send_replace(true);
            inside.stop().await;
            Ok::<_, Error>(())
        })
    });

    primary.set_synchronous(true).await;
    let run = tokio::spawn(fence.run(once.work(Work::once("may")).ttl(HOUR)));
    let acquire = waits_again(primary, || *started.borrow()).await;
    primary.set_synchronous(false).await;
    gate.reached().await;

    primary.set_synchronous(true).await;
    gate.open();
    let record = waits_again(primary, || run.is_finished()).await;
    primary.set_synchronous(false).await;
    run.await.unwrap().unwrap();

    primary.set_synchronous(true).await;
    let lease = LeaseName::new(LEASE).unwrap();
    let revoking = tokio::spawn(async move { fence.admin().revoke(&lease, HOUR, "why").await });
    let revoke = waits_again(primary, || revoking.is_finished()).await;
    primary.set_synchronous(false).await;
    revoking.await.unwrap().unwrap();
    assert_eq!((acquire, record, revoke), (true, true, true));
}

async fn a_superseded_run_begins_nothing_on_a_lagging_standby(db: PostgresDb) {
    let Cluster { primary, standby, .. } = &Cluster::start().await;
    primary.sql(RUNS).await;
    let pool = primary.pool("a");
    let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
    let start = |lease| Owner::start_on::<PostgresDb>(&fence, "a", lease, FOR_GOOD, db.view());
    let mut revoked = start("revoked").await.unwrap();
    let mut expired = start("expired").await.unwrap();
    // Only another run of its process sees the higher token.
    let unaware = start("unaware").await.unwrap();
    standby.catch_up(primary).await;
    standby.stop().await;

    let operator = Fence::builder(primary.pool("operator")).build().await.unwrap();
    operator.admin().revoke(&"revoked".parse().unwrap(), HOUR, "why").await.unwrap();
    let expire = "UPDATE fenced_job_leases SET leased_until = 'epoch'";
    primary.sql(expire).await;
    for owner in [&mut revoked, &mut expired] {
        assert_eq!(owner.run(Check).await.unwrap_err().code, "Lost");
    }
    assert_eq!(fence.run(token_of("unaware")).await.unwrap(), 2);

    primary.crash().await;
    standby.start().await;
    standby.promote().await;
    pool.set_connect_options(standby.options("a"));
    for mut owner in [revoked, expired, unaware] {
        for act in [Execute(INSERT.into()), Check, Progress("on".into())] {
            assert_eq!(owner.run(act).await.unwrap_err().code, "Lost");
        }
        assert!(owner.end().await.unwrap_err().is_lost());
    }
    assert_eq!(standby.sql("SELECT count(*) FROM runs").await.int(), 1);
    // The token that ended a run is not used again either.
    standby.sql(expire).await;
    let next = fence.run(token_of("revoked")).await;
    assert!(matches!(&next, Err(RunError::Fence(e)) if e.kind() == ErrorKind::TokenSetBack));
}

async fn success_and_pause_survive_a_crash(_: PostgresDb) {
    let Cluster { primary, .. } = &Cluster::start_primary().await;
    primary.sql("ALTER DATABASE postgres SET synchronous_commit = off").await;
    let fence = Fence::builder(primary.pool("a")).migrate().build().await.unwrap();
    let lease = LeaseName::new(LEASE).unwrap();
    let after_a_crash = async || {
        primary.crash().await;
        primary.start().await;
        fence.lease_status(&lease).await.unwrap().unwrap()
    };
    fence.run(token_of(LEASE).work(Work::once("may")).ttl(HOUR)).await.unwrap();
    let run = after_a_crash().await;
    fence.admin().pause_unknown_lease(&lease, "audit").await.unwrap();
    let paused = after_a_crash().await.paused;
    assert_eq!(
        (run.outcome.as_deref(), run.remaining, paused.as_deref()),
        (Some("succeeded"), None, Some("audit"))
    );
    fence.admin().resume(&lease, "why").await.unwrap();
    assert_eq!(after_a_crash().await.paused, None);
}

async fn doctor_hints_at_asynchronous_standbys(_: PostgresDb) {
    let Cluster { primary, standby, .. } = &Cluster::start().await;
    let has_hint = async || {
        let found = Fence::builder(primary.pool("doctor")).doctor().await.unwrap();
        found.hints.iter().any(|hint| hint.contains("asynchronous"))
    };
    primary.until("EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')").await;
    assert!(has_hint().await);
    primary.set_synchronous(true).await;
    primary.until("EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')").await;
    assert!(!has_hint().await);
    primary.set_synchronous(false).await;
    standby.stop().await;
    primary.until("NOT EXISTS (SELECT FROM pg_stat_replication)").await;
    assert!(!has_hint().await);
}
