//! The fence of MySQL and MariaDB with one part removed, on the same stage as the race matrix. Each
//! test shows what that part is for, and that the matrix would notice if it were missing.

use fence_runtime::Isolation;
use fence_tests::{
    jobs::token_of,
    owner::Act,
    proxy::Proxy,
    servers::{InnoDb, TestDb},
};

use crate::tx::race::{
    innodb::through_proxy,
    stage::{After, LEASE, Stage, Write},
};

/// A holds the lease. In the message that opens its transactions, `part` is replaced by `by`.
async fn stage(db: InnoDb, level: Isolation, part: &str, by: &str) -> (Proxy, Stage<InnoDb>) {
    let (proxy, stage) = through_proxy(db, level, Write::Insert).await;
    proxy.rewrite(part, by);
    (proxy, stage)
}

/// A writes and commits after the takeover, and the broken fence does not stop it.
async fn loses(mut after: After<InnoDb>, commit: Act) {
    let write = after.stage.write_act();
    after.stage.a.ok(write).await;
    after.stage.a.ok(commit).await;
    after.stage.has_landed(after.b.token()).await;
}

/// A guard that only reads the row does not stop a takeover. B does no work here: at REPEATABLE
/// READ the read begins A's snapshot, and MariaDB would then refuse a write of A after one of B's.
pub async fn without_the_lock(db: InnoDb, level: Isolation, _: Write) {
    let (_proxy, mut stage) = stage(db, level, " LOCK IN SHARE MODE", "").await;
    stage.begin().await;
    stage.expire().await;
    assert_eq!(stage.b.run(token_of(LEASE)).await.unwrap(), 2);
    stage.write().await;
    stage.a.ok(Act::Commit).await;
    stage.has_landed(2).await;
}

/// A guard that also accepts a lease with another token.
pub async fn without_the_token(db: InnoDb, level: Isolation, _: Write) {
    let (_proxy, stage) = stage(db, level, " AND fence_token =", " OR fence_token =").await;
    stage.expire().await;
    let mut after = stage.takeover().await;
    let begin = after.stage.begin_act();
    after.stage.a.ok(begin).await;
    loses(after, Act::Commit).await;
}

/// After the job's own COMMIT the server accepts the job's next writes, and its next COMMIT.
pub async fn without_the_read_only_session(db: InnoDb, level: Isolation, _: Write) {
    let (_proxy, mut stage) = stage(db, level, "SET SESSION TRANSACTION READ ONLY;", "").await;
    stage.begin().await;
    stage.a.ok(Act::Raw("COMMIT".into())).await;
    stage.expire().await;
    loses(stage.takeover().await, Act::Raw("COMMIT".into())).await;
}

/// A guard through PRIMARY is safe, but it locks the row itself, so renewals wait until the
/// transaction ends.
pub async fn without_the_index(db: InnoDb, level: Isolation, _: Write) {
    let (proxy, mut stage) =
        stage(db, level, "FORCE INDEX (uq_fence)", "FORCE INDEX (PRIMARY)").await;
    stage.begin().await;
    let mut heartbeat = stage.db.session("heartbeat").await;
    let renew =
        "UPDATE fenced_job_leases FORCE INDEX (PRIMARY) SET leased_until = leased_until + 1";
    let mut waiting = heartbeat.start(renew);
    waiting.blocked_by(&stage.a).await;
    stage.a.ok(Act::Commit).await;
    assert_eq!(waiting.ok().await.rows, 1);
    // With `uq_fence` the renewal does not wait.
    proxy.rewrite_nothing();
    stage.begin().await;
    assert_eq!(heartbeat.ok(renew).await.rows, 1);
    stage.a.ok(Act::Commit).await;
    stage.a.end().await.unwrap();
}
