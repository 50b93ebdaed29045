pub(super) use std::time::Duration;

pub(super) use fence_runtime::{Error, ErrorKind, Fence, OnLost, RunError, Work};
pub(super) use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job},
    log,
    parked::{HOUR, OFTEN},
    pool_owner::PoolOwner,
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, TestDb},
    stepper::{Gate, Session, within},
    witness::real_time,
};
pub(super) use sqlx::{Pool, pool::PoolOptions};

pub(super) const LEASE: &str = "sync";
pub(super) const WRITE: &str = "UPDATE counters SET n = n + 1 WHERE id = 1";
pub(super) const READ: &str = "SELECT n FROM counters WHERE id = 1";
pub(super) const REJECTED: &str = "this job has lost its lease";
/// A revocation's `wait` that leaves its drain the least timeout, 5 s. With zero, a server that is
/// busy for 200 ms would make the result `Draining`, and no drain would follow.
pub(super) const SHORT_WAIT: Duration = Duration::from_secs(4);

/// Creates the table of [`WRITE`], and returns A's fence.
pub(super) async fn setup<D: TestDb>(db: &D) -> Fence<D::Db> {
    create_table(db).await;
    db.fence_as("a").await
}

pub(super) async fn create_table<D: TestDb>(db: &D) {
    db.sql("CREATE TABLE counters (id int PRIMARY KEY, n bigint)").await;
    db.sql("INSERT INTO counters VALUES (1, 0), (2, 0)").await;
}

/// A new session that has run the owner's ATTACH.
pub(super) async fn attached<D: TestDb>(db: &D, owner: &PoolOwner<D::Db>) -> Session {
    let mut session = db.session("attached").await;
    session.ok(&owner.attach).await;
    session
}

/// Expires the lease, and returns when B's body has started.
pub(super) async fn take_over<D: TestDb>(db: &D, lease: &str) -> PoolOwner<D::Db> {
    let fence = db.fence_as("b").await;
    db.expire(lease).await;
    PoolOwner::start(&fence, lease).await.unwrap()
}

/// The messages and fields of the lease's warnings and errors.
pub(super) fn warnings(lease: &str) -> Vec<String> {
    let lines = log::about(lease).into_iter().filter(|line| line.level <= tracing::Level::WARN);
    lines.map(|line| format!("{}: {:?}", line.message, line.fields)).collect()
}

/// Whether the server still has this session.
pub(super) async fn exists<D: TestDb>(db: &D, session: i64) -> bool {
    let sessions = match D::NAME {
        "postgres" => "pg_stat_activity WHERE pid".to_owned(),
        _ => format!("{} WHERE ID", fence_tests::stepper::processes(db.is_mariadb())),
    };
    db.int(format!("SELECT count(*) FROM {sessions} = {session}")).await > 0
}

/// A lock at which a statement waits until [`open_gate`]. Returns its holder, and an SQL condition
/// that is true once it has got the lock.
pub(super) async fn closed_gate<D: TestDb>(db: &D) -> (Session, String) {
    let key = fastrand::u32(..);
    let pass = match D::NAME {
        "postgres" => format!("pg_advisory_lock({key}) IS NOT NULL"),
        _ => format!("GET_LOCK('gate {key}', 60) = 1"),
    };
    let mut gate = db.session("gate").await;
    gate.ok(format!("SELECT {pass}")).await;
    (gate, pass)
}

pub(super) async fn at_gate<D: TestDb>(db: &D, session: &Session) {
    match D::NAME {
        "postgres" => _ = db.view().blocked(session.pid()).await,
        _ => db.view().at_user_lock().await,
    }
}

pub(super) async fn open_gate<D: TestDb>(gate: &mut Session) {
    gate.ok(release_locks::<D>()).await;
}

pub(super) fn release_locks<D: TestDb>() -> &'static str {
    match D::NAME {
        "postgres" => "SELECT pg_advisory_unlock_all()",
        _ => "DO RELEASE_ALL_LOCKS()",
    }
}

/// Replaces a part that must exist.
pub(super) fn replaced(sql: &str, part: &str, by: &str) -> String {
    assert!(sql.contains(part), "{sql} lacks {part}");
    sql.replacen(part, by, 1)
}
