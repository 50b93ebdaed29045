//! MySQL and MariaDB, at every isolation level.
//!
//! Two gates stop a session at points that the test cannot reach between two statements. One is
//! inserted into the message that opens a fenced transaction, between the read of the expiry and
//! the lock on the token. The other is in a trigger that stops a session after it has written a
//! lease row and before it can commit. Both are user locks (`GET_LOCK`); the list of sessions of
//! the server shows who waits for them.

use std::time::Duration;

use fence_runtime::{Isolation, TxOptions};
use fence_tests::{
    app::eventually,
    jobs::token_of,
    owner::{Act, FOR_GOOD, Owner},
    proxy::Proxy,
    servers::{InnoDb, TestDb},
    stepper::{Session, Step, Task, within},
};

use crate::tx::race::{
    server::holds,
    stage::{LEASE, Last, Stage, Write},
};

/// I1upd, and C commits. An UPDATE or DELETE goes on with the new version of the row. An INSERT
/// finds its key taken, and only this statement is undone: the guard holds until A ends its
/// transaction. MariaDB at SERIALIZABLE rolls back the whole transaction.
pub async fn waits_on_target_that_changes(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    let mut c = holds(&stage, "c", write.change_target()).await;
    stage.begin().await;
    let mut waiting = stage.start_write();
    waiting.blocked_by(&c).await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    c.ok("COMMIT").await;
    let answer = waiting.answer().await;
    if stage.db.is_mariadb()
        && level == Isolation::Serializable
        && stage.db.int("SELECT @@innodb_snapshot_isolation + 0").await == 1
    {
        assert_eq!(
            answer.unwrap_err().code,
            "1020",
            "the row has changed since A's transaction began"
        );
        c.ok("DELETE FROM results").await;
        let mut after = stage.takeover().await;
        let refused = after.stage.a.run(Act::Commit).await.unwrap_err();
        // The server has rolled everything back, but after a COMMIT of the job's own it would look
        // the same.
        assert_eq!(refused.code, "Unknown", "{refused}");
        return after.nothing_of_a_lands(Last::Unknown).await;
    }
    stage.takeover_is_refused().await;
    if write == Write::Insert {
        assert_eq!(answer.unwrap_err().code, "1062");
        let refused = stage.a.run(Act::Commit).await.unwrap_err();
        assert_eq!(refused.code, "RolledBack", "{refused}");
        // Otherwise this row, and not the fence, would refuse A's later INSERTs.
        c.ok("DELETE FROM results").await;
        stage.takeover().await.nothing_of_a_lands(Last::Refused).await;
    } else {
        assert_eq!(answer.unwrap().rows, 1);
        stage.commit().await;
        stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
    }
}

/// I5. B takes over between the guard's read of the live lease and its lock.
pub async fn takeover_while_guard_looks(db: InnoDb, level: Isolation, write: Write) {
    let (stage, mut gate, looking) = looks(db, level, write).await;
    stage.expire().await;
    let mut after = stage.takeover().await;
    gate.ok(OPEN_GATE).await;
    match looking.answer().await {
        Err(refused) => assert_eq!(refused.code, "Lost", "{refused}"),
        Ok(_) => {
            // The guard must not pass. The failure also shows whether A's write gets through.
            let write = after.stage.write_act();
            let tried = (after.stage.a.run(write).await, after.stage.a.run(Act::Commit).await);
            after.unchanged().await;
            panic!("a's guard has passed after the takeover; then {tried:?}");
        }
    }
    after.nothing_of_a_lands(Last::Refused).await;
}

pub async fn killed_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    assert!(stage.db.view().terminate(stage.a.pid()).await);
    let mut after = stage.takeover().await;
    let write = after.stage.write_act();
    after.stage.a.run(write).await.unwrap_err();
    let refused = after.stage.a.run(Act::Commit).await.unwrap_err();
    assert_eq!(refused.code, "RolledBack", "{refused}");
    after.nothing_of_a_lands(Last::Refused).await;
}

pub async fn killed_between_write_and_commit(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    stage.write().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    assert!(stage.db.view().terminate(stage.a.pid()).await);
    let mut after = stage.takeover().await;
    let refused = after.stage.a.run(Act::Commit).await.unwrap_err();
    assert_eq!(refused.code, "Unknown", "{refused}");
    after.nothing_of_a_lands(Last::Unknown).await;
}

/// The job's own COMMIT has released the guard's lock: the server refuses what follows.
pub async fn left_by_commit_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    left_between_guard_and_write(db, level, write, "COMMIT", Some("1792")).await;
}

pub async fn left_by_rollback_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    left_between_guard_and_write(db, level, write, "ROLLBACK", Some("1792")).await;
}

/// The server accepts writes after START TRANSACTION READ WRITE, but this is not the transaction
/// that fence has opened.
pub async fn left_by_start_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    left_between_guard_and_write(db, level, write, "START TRANSACTION READ WRITE", None).await;
}

pub async fn left_by_chain_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    left_between_guard_and_write(db, level, write, "COMMIT AND CHAIN", None).await;
}

async fn left_between_guard_and_write(
    db: InnoDb,
    level: Isolation,
    write: Write,
    leave: &str,
    refused_with: Option<&str>,
) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    stage.a.ok(Act::Raw(leave.into())).await;
    let mut after = stage.takeover().await;
    let write = after.stage.write_act();
    match (after.stage.a.run(write).await, refused_with) {
        (Err(refused), Some(code)) => {
            assert_eq!(refused.code, code, "{refused}");
            let refused = after.stage.a.run(Act::Commit).await.unwrap_err();
            // The server does not tell whether the part before was committed.
            assert_eq!(refused.code, "Unknown", "{refused}");
            after.nothing_of_a_lands(Last::Unknown).await;
        }
        // Nobody else has locked the row, so the write itself succeeds.
        (Ok(_), None) => is_not_committed(after).await,
        (written, _) => panic!("{leave}: {written:?}"),
    }
}

/// ROLLBACK undoes the write. The transaction that AND CHAIN opens is empty, and not the one that
/// fence has opened.
pub async fn left_by_chain_between_write_and_commit(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    stage.write().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    stage.a.ok(Act::Raw("ROLLBACK AND CHAIN".into())).await;
    is_not_committed(stage.takeover().await).await;
}

/// A deadlock rolls back the whole transaction of A and releases the guard's lock. The job goes on
/// as if only a statement had failed.
pub async fn left_by_deadlock_between_guard_and_write(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    a_is_the_victim(&mut stage).await;
    let mut after = stage.takeover().await;
    let write = after.stage.write_act();
    _ = after.stage.a.run(write).await;
    is_not_committed(after).await;
}

pub async fn left_by_deadlock_between_write_and_commit(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.begin().await;
    stage.write().await;
    a_is_the_victim(&mut stage).await;
    is_not_committed(stage.takeover().await).await;
}

/// A commits after the takeover, but in another transaction than the one that fence has opened. The
/// outcome is unknown, because the job itself may have committed something before.
async fn is_not_committed(mut after: crate::tx::race::stage::After<InnoDb>) {
    let refused = after.stage.a.run(Act::Commit).await.unwrap_err();
    assert_eq!(refused.code, "Unknown", "{refused}");
    after.nothing_of_a_lands(Last::Unknown).await;
}

/// C changes more rows than A, so that the server chooses A's transaction as the victim of the
/// deadlock.
async fn a_is_the_victim(stage: &mut Stage<InnoDb>) {
    let many = (10..60).map(|n| format!("({n}, '')")).collect::<Vec<_>>().join(", ");
    let mut c = holds(stage, "c", &format!("INSERT INTO drafts VALUES {many}")).await;
    stage.a.ok(Act::Sql("INSERT INTO drafts VALUES (2, 'a')".into())).await;
    let mut waiting =
        stage.a.start_act(Act::Sql("UPDATE drafts SET note = 'a' WHERE run_id = 10".into()));
    waiting.blocked_by(&c).await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    c.ok("UPDATE drafts SET note = 'c' WHERE run_id = 2").await;
    assert_eq!(waiting.answer().await.unwrap_err().code, "1213");
    c.ok("ROLLBACK").await;
}

/// The lease expires between the guard's read and its lock. The guard may still pass, because
/// nobody has taken over. From then on nobody can until A's transaction has ended.
pub async fn guard_waits_past_expiry(db: InnoDb, level: Isolation, write: Write) {
    let (mut stage, mut gate, looking) = looks(db, level, write).await;
    stage.expire().await;
    gate.ok(OPEN_GATE).await;
    looking.ok().await;
    stage.takeover_is_refused().await;
    stage.write().await;
    stage.takeover_is_refused().await;
    stage.commit().await;
    stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
}

/// A takeover that is not committed yet. Others still see a live lease, so the guard waits for the
/// lock on the token.
const RAW_TAKEOVER: &str =
    "UPDATE fenced_job_leases SET owner_token = 'c', fence_token = 2, leased_until = 0";

/// The takeover is committed: A's guard finds another token than its own.
pub async fn guard_waits_behind_a_takeover(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    let mut c = holds(&stage, "c", RAW_TAKEOVER).await;
    let begin = stage.begin_act();
    let mut guard = stage.a.start_act(begin);
    guard.blocked_by(&c).await;
    c.ok("COMMIT").await;
    let refused = guard.answer().await.unwrap_err();
    assert_eq!(refused.code, "Lost", "{refused}");
    stage.takeover_with(3).await.nothing_of_a_lands(Last::Refused).await;
}

/// The takeover is rolled back: A's guard passes, and keeps others from taking over.
pub async fn guard_waits_behind_a_takeover_that_is_rolled_back(
    db: InnoDb,
    level: Isolation,
    write: Write,
) {
    let mut stage = Stage::set(db, level, write).await;
    let mut c = holds(&stage, "c", RAW_TAKEOVER).await;
    let begin = stage.begin_act();
    let mut guard = stage.a.start_act(begin);
    guard.blocked_by(&c).await;
    c.ok("ROLLBACK").await;
    guard.ok().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    stage.write().await;
    stage.commit().await;
    stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
}

/// B's takeover is not committed yet: A's guard is refused at once, and a third contender does not
/// queue.
pub async fn guard_beside_an_uncommitted_takeover(db: InnoDb, level: Isolation, write: Write) {
    let mut stage = Stage::set(db, level, write).await;
    stage.db.sql(pause_lease_writes_of("b")).await;
    let mut gate = stage.db.session("gate").await;
    gate.ok(CLOSE_GATE).await;
    stage.expire().await;
    let (fence, third) = (stage.b.clone(), stage.db.fence_as("third").await);
    let b = Task::start("b", stage.db.view(), {
        let view = stage.db.view().clone();
        async move { Owner::start_on::<InnoDb>(&fence, "b", LEASE, FOR_GOOD, &view).await }
    });
    stage.db.view().at_user_lock().await;
    let begin = stage.begin_act();
    let refused = stage.a.run(begin).await.unwrap_err();
    assert_eq!(refused.code, "Lost", "{refused}");
    let refused = within("a third contender asks", third.run(token_of(LEASE))).await.unwrap_err();
    assert!(refused.is_contended(), "{refused}");
    assert!(!b.is_finished());
    gate.ok(OPEN_GATE).await;
    let b = b.done().await.unwrap();
    assert_eq!(b.token(), 2);
    stage.work_of(b).await.nothing_of_a_lands(Last::Refused).await;
}

/// A renewal by A's keeper is not committed yet: the guard does not wait for it.
pub async fn guard_beside_an_uncommitted_renewal(db: InnoDb, level: Isolation, write: Write) {
    let soon = FOR_GOOD.renew(Duration::from_millis(100));
    let mut stage = Stage::set_with(db, level, write, soon).await;
    let mut gate = stage.db.session("gate").await;
    gate.ok(CLOSE_GATE).await;
    stage.db.sql(pause_lease_writes_of("a keeper")).await;
    stage.db.view().at_user_lock().await;
    stage.begin().await;
    stage.write().await;
    // The renewal is still open.
    stage.db.view().at_user_lock().await;
    stage.commit().await;
    gate.ok(OPEN_GATE).await;
    stage.db.sql("DROP TRIGGER pause").await;
    stage.expire().await;
    stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
}

/// The lease is renewed between the guard's read and its lock: the lease is not lost, at any
/// isolation level.
pub async fn guard_looks_while_renewed(db: InnoDb, level: Isolation, write: Write) {
    let (mut stage, mut gate, looking) = looks(db, level, write).await;
    stage
        .db
        .sql(
            "UPDATE fenced_job_leases FORCE INDEX (PRIMARY) \
             SET leased_until = leased_until + 1000000",
        )
        .await;
    gate.ok(OPEN_GATE).await;
    looking.ok().await;
    stage.expire().await;
    stage.takeover_is_refused().await;
    stage.write().await;
    stage.commit().await;
    stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
}

/// Jobs of one service, each with an open fenced transaction: one statement renews all their
/// leases, and waits for none of the guards.
pub async fn a_batch_is_renewed_under_its_guards(db: InnoDb, level: Isolation, write: Write) {
    let (fence, often) = (db.fence_as("a").await, FOR_GOOD.renew(Duration::from_millis(50)));
    let mut others = Vec::new();
    for n in 0..4 {
        let mut other =
            Owner::start_on::<InnoDb>(&fence, "a", &format!("other {n}"), often, db.view())
                .await
                .unwrap();
        other.ok(Act::Begin(TxOptions::new().isolation(level))).await;
        others.push(other);
    }
    let mut stage = Stage::set_on(db, &fence, level, write, often).await;
    stage.begin().await;
    stage.write().await;
    for _ in 0..3 {
        let newest = stage.db.int("SELECT MAX(renewed_at) FROM fenced_job_leases").await;
        let oldest = "SELECT MIN(renewed_at) FROM fenced_job_leases";
        eventually("all are renewed under their guards", async || {
            stage.db.int(oldest).await > newest
        })
        .await;
    }
    stage.commit().await;
    for mut other in others {
        other.ok(Act::Commit).await;
        other.end().await.unwrap();
    }
    stage.expire().await;
    stage.takeover().await.nothing_of_a_lands(Last::Committed).await;
}

const CLOSE_GATE: &str = "SELECT GET_LOCK(CONCAT('gate ', DATABASE()), 0)";
const OPEN_GATE: &str = "SELECT RELEASE_LOCK(CONCAT('gate ', DATABASE()))";

/// SQL that makes the sessions of `who` wait while the gate is closed.
fn gate_for(who: &str) -> String {
    format!(
        "IF SUBSTRING_INDEX(USER(), '@', 1) LIKE '%:{who}' THEN
           DO GET_LOCK(CONCAT('gate ', DATABASE()), 60), RELEASE_LOCK(CONCAT('gate ', DATABASE()));
         END IF"
    )
}

/// Makes the sessions of `who` wait after they have written a lease row and before they can commit.
fn pause_lease_writes_of(who: &str) -> String {
    format!("CREATE TRIGGER pause AFTER UPDATE ON fenced_job_leases FOR EACH ROW {}", gate_for(who))
}

/// Returns when A's guard has read a live lease and waits at the gate before it locks the row.
async fn looks(db: InnoDb, level: Isolation, write: Write) -> (Stage<InnoDb>, Session, Step) {
    let (proxy, mut stage) = through_proxy(db, level, write).await;
    let gate =
        "DO GET_LOCK(CONCAT('gate ', DATABASE()), 60), RELEASE_LOCK(CONCAT('gate ', DATABASE()))";
    if level == Isolation::ReadCommitted {
        // One statement reads the expiry and locks the token. Here they are two.
        let lock = format!(
            "SELECT CONNECTION_ID() AS session \
             FROM `{}`.fenced_job_leases FORCE INDEX (uq_fence) WHERE lease_name =",
            stage.db.name()
        );
        proxy.rewrite(
            &format!("/* fence_guard */ {lock} (SELECT lease_name FROM"),
            "SELECT lease_name INTO @fence_lease FROM",
        );
        proxy.rewrite(
            ") AND fence_token =",
            &format!("; {gate}; {lock} @fence_lease AND fence_token ="),
        );
    } else {
        proxy.rewrite("/* fence_guard_found */", &format!("{gate};"));
    }
    let mut gate = stage.db.session("gate").await;
    gate.ok(CLOSE_GATE).await;
    let begin = stage.begin_act();
    let looking = stage.a.start_act(begin);
    stage.db.view().at_user_lock().await;
    // The proxy has already passed on the changed message.
    proxy.rewrite_nothing();
    stage.proxy = Some(proxy);
    (stage, gate, looking)
}

/// With a proxy between A's connections and the server.
pub async fn through_proxy(db: InnoDb, level: Isolation, write: Write) -> (Proxy, Stage<InnoDb>) {
    db.use_routines(false).await;
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let fence = builder.holder("a").build().await.unwrap();
    let stage = Stage::set_on(db, &fence, level, write, FOR_GOOD).await;
    (proxy, stage)
}
