//! `revoke`, `raise_floor` and `cancel` end the pool's sessions, although no successor starts.

use fence_runtime::{
    Revocation,
    admin::{CancelOutcome, Selector},
};
use fence_tests::{
    owner::{Act, FOR_GOOD, Owner},
    users::{drop_user, login, new_user},
};

use super::*;

conformance! { on postgres, mysql, mariadb:
    revoke_and_cancel_drain,
    a_revocation_without_a_wait_drains,
    raise_floor_drains,
    the_command_drains,
    cancel_spares_the_run_of_other_work,
    a_revocation_stops_after_a_takeover,
    a_revocation_that_is_draining_ends_no_session,
    a_slow_query_does_not_fail_a_revocation,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        a_role_that_cannot_read_the_locks_still_revokes,
        a_bulk_cancellation_looks_for_the_locks_once,
        raising_all_floors_reports_that_it_does_not_drain,
    }
}

/// A run of the `once` work `key`, and its session.
async fn importing<D: TestDb>(
    db: &D,
    fence: &Fence<D::Db>,
    key: &str,
) -> (PoolOwner<D::Db>, Session) {
    let work = Work::once(key.to_owned()).max_attempts(3);
    let owner = PoolOwner::start_with(fence, LEASE, work, false).await.unwrap();
    let session = attached(db, &owner).await;
    (owner, session)
}

async fn revoke_and_cancel_drain<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let admin = fence_runtime::Admin::builder(db.pool().clone()).build().await.unwrap();
    let lease = &LEASE.parse().unwrap();
    for action in ["revoke", "admin revoke", "cancel"] {
        let (a, mut stale) = importing(&db, &fence, action).await;
        match action {
            "revoke" => _ = fence.admin().revoke(lease, HOUR, "why").await.unwrap(),
            "admin revoke" => _ = admin.revoke(lease, HOUR, "test").await.unwrap(),
            _ => {
                let unit = Selector::all().lease(lease).key(action);
                let cancelled = admin.cancel(&unit, HOUR, "test").await.unwrap();
                assert_eq!(cancelled[0].outcome, CancelOutcome::Revoked);
            }
        }
        assert!(stale.run(WRITE).await.is_err(), "{action}");
        assert!(a.end().await.unwrap_err().is_lost());
    }
}

async fn a_revocation_without_a_wait_drains<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let (_a, mut stale) = importing(&db, &fence, "first").await;
    let lease = &LEASE.parse().unwrap();
    // A busy server can make the result `Draining`, and the caller then repeats the call.
    eventually("the revocation is complete", async || {
        matches!(
            fence.admin().revoke(lease, Duration::ZERO, "why").await.unwrap(),
            Revocation::Complete { .. }
        )
    })
    .await;
    stale.run(WRITE).await.unwrap_err();
}

async fn raise_floor_drains<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let lease = &LEASE.parse().unwrap();
    let (_a, mut stale) = importing(&db, &fence, "first").await;
    fence.admin().create_with_floor(lease, 10, HOUR, "why").await.unwrap();
    stale.run(WRITE).await.unwrap_err();

    let (_b, mut stale) = importing(&db, &fence, "second").await;
    fence.admin().raise_floor(lease, 20, HOUR, "test").await.unwrap();
    stale.run(WRITE).await.unwrap_err();
}

async fn fence_command<D: TestDb>(db: &D, arguments: &[&str]) -> String {
    let mut command = tokio::process::Command::new(fence_tests::fence_program());
    command.args(arguments).args(["--yes", "--reason", "test"]).env("DATABASE_URL", db.url());
    let output = command.output().await.unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{log}");
    log
}

async fn raising_all_floors_reports_that_it_does_not_drain(db: PostgresDb) {
    let (_a, mut stale) = importing(&db, &setup(&db).await, "first").await;
    // The lease of a frozen run has no holder any more, but its sessions can still write.
    db.expire(LEASE).await;
    let log = fence_command(&db, &["raise-floor", "--all", "10"]).await;
    assert!(log.contains("fenced pool") && log.contains("`fence revoke"), "{log}");
    stale.ok(WRITE).await;
    fence_command(&db, &["revoke", LEASE]).await;
    stale.run(WRITE).await.unwrap_err();
}

async fn the_command_drains<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let commands: [&[&str]; 3] =
        [&["revoke", LEASE], &["cancel", LEASE, "--key", "cancel"], &["raise-floor", LEASE, "10"]];
    for arguments in commands {
        let (_a, mut stale) = importing(&db, &fence, arguments[0]).await;
        fence_command(&db, arguments).await;
        assert!(stale.run(WRITE).await.is_err(), "{arguments:?}");
    }
}

async fn cancel_spares_the_run_of_other_work<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let failing = job(LEASE, |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("no network")) }));
    fence.run(failing.work(Work::once("first").max_attempts(3))).await.unwrap_err();
    let (a, mut session) = importing(&db, &fence, "second").await;

    let unit = Selector::all().lease(&LEASE.parse().unwrap()).key("first");
    let cancelled = fence.admin().cancel(&unit, HOUR, "test").await.unwrap();
    assert_eq!(cancelled[0].outcome, CancelOutcome::NotRunning);
    session.ok(WRITE).await;
    a.end().await.unwrap();
}

async fn a_revocation_stops_after_a_takeover<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let fence = setup(&db).await;
    let (_a, mut stale) = importing(&db, &fence, "first").await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let operator = builder.build().await.unwrap();
    proxy.set_at("fence_find_markers", Mode::Hold);
    let successor = async {
        eventually("the token is raised", async || proxy.mode() == Mode::Hold).await;
        let successor = importing(&db, &fence, "second").await;
        proxy.set(Mode::Pass);
        successor
    };
    let lease = LEASE.parse().unwrap();
    let (revoked, (_b, mut session)) =
        tokio::join!(async { operator.admin().revoke(&lease, HOUR, "why").await }, successor);
    assert!(matches!(revoked, Ok(Revocation::Complete { .. })), "{revoked:?}");
    stale.run(WRITE).await.unwrap_err();
    session.ok(WRITE).await;
}

async fn a_revocation_that_is_draining_ends_no_session<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    let (a, mut stale) = importing(&db, &fence, "first").await;
    a.end().await.unwrap();
    let mut open = Owner::start_on::<D>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap();
    open.ok(Act::Begin(Default::default())).await;

    let lease = LEASE.parse().unwrap();
    let revoked = fence.admin().revoke(&lease, Duration::ZERO, "why").await.unwrap();
    assert!(matches!(revoked, Revocation::Draining { .. }));
    stale.ok(WRITE).await;
    open.ok(Act::Rollback).await;
    assert!(matches!(
        fence.admin().revoke(&lease, HOUR, "why").await,
        Ok(Revocation::Complete { .. })
    ));
    stale.run(WRITE).await.unwrap_err();
}

/// As in a full pooler, the query takes longer than the 5 s that the sessions get.
async fn a_slow_query_does_not_fail_a_revocation<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.fence().await.run(fence_tests::jobs::token_of(LEASE)).await.unwrap();
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let operator = builder.build().await.unwrap();
    proxy.set_at("fence_find_markers", Mode::Hold);
    let recover = async {
        eventually("the query waits", async || proxy.mode() == Mode::Hold).await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        proxy.set(Mode::Pass);
    };
    let lease = LEASE.parse().unwrap();
    let (revoked, ()) =
        tokio::join!(async { operator.admin().revoke(&lease, SHORT_WAIT, "why").await }, recover);
    assert_eq!(revoked.unwrap(), Revocation::Complete { fence_token: 2 });
}

async fn a_role_that_cannot_read_the_locks_still_revokes(db: PostgresDb) {
    log::capture();
    let lease = log::lease(LEASE);
    let _a = Owner::start(&db, "a", &lease).await.unwrap();
    let user = new_user(&db, 20).await;
    db.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {user}")).await;
    db.sql("REVOKE SELECT ON pg_locks FROM PUBLIC").await;
    let pool = PoolOptions::new().connect_lazy_with(login(&db, &user, "first"));
    let operator = db.verifier(pool).build().await.unwrap();

    let revoked = operator.admin().revoke(&lease.parse().unwrap(), HOUR, "why").await.unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 2 });
    assert!(warnings(&lease).iter().any(|line| line.contains("pg_locks")));
    drop_user(&db, &user).await;
}

async fn a_bulk_cancellation_looks_for_the_locks_once(db: PostgresDb) {
    log::capture();
    let fence = db.fence().await;
    let leases = [(); 5].map(|()| log::lease(LEASE));
    for lease in &leases {
        let fails = job(lease, |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("no network")) }));
        fence.run(fails.work(Work::once("import").max_attempts(3))).await.unwrap_err();
    }
    let user = new_user(&db, 20).await;
    db.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {user}")).await;
    db.sql("REVOKE SELECT ON pg_locks FROM PUBLIC").await;
    let pool = PoolOptions::new().connect_lazy_with(login(&db, &user, "first"));
    let operator = db.verifier(pool).build().await.unwrap().admin();

    let cancelled = operator.cancel(&Selector::all(), HOUR, "test").await.unwrap();
    assert_eq!(cancelled.len(), leases.len());
    let logged = leases.iter().flat_map(|lease| warnings(lease));
    assert_eq!(logged.filter(|line| line.contains("pg_locks")).count(), 1);
    drop_user(&db, &user).await;
}
