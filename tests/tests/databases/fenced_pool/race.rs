//! ATTACH and DRAIN in every order. Once B's body has started, no session of A commits.

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_drain_ends_an_idle_session_and_warns_once,
    a_drain_rolls_back_an_open_transaction,
    a_drain_ends_a_statement_that_waits_for_a_lock,
    a_commit_in_the_network_does_not_arrive,
    commits_that_race_the_drain_are_final,
    an_attach_after_the_expiry_or_the_takeover_is_rejected,
    an_attach_waits_for_a_takeover,
    a_takeover_waits_until_an_attach_has_its_marker,
    a_frozen_drainer_blocks_no_takeover_and_harms_no_successor,
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: a_drainer_reads_the_lease_after_the_markers }
}

mod server {
    use super::*;

    conformance! { on postgres: a_commit_that_has_begun_is_final }
}

async fn a_drain_ends_an_idle_session_and_warns_once<D: TestDb>(db: D) {
    log::capture();
    let lease = &log::lease("it's \\ ü");
    let a = PoolOwner::start(&setup(&db).await, lease).await.unwrap();
    let mut first = attached(&db, &a).await;
    let mut second = attached(&db, &a).await;
    first.ok(WRITE).await;

    let b = take_over(&db, lease).await;
    first.run(WRITE).await.unwrap_err();
    second.run(WRITE).await.unwrap_err();
    attached(&db, &b).await.ok(WRITE).await;
    assert_eq!(db.int(READ).await, 2);
    let [warning] = &warnings(lease)[..] else { panic!("{:?}", warnings(lease)) };
    assert!(warning.contains(&format!("{}, {}", first.pid(), second.pid())), "{warning}");
}

async fn a_drain_rolls_back_an_open_transaction<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    stale.ok(format!("BEGIN; {WRITE}")).await;
    // InnoDB needs a while to undo these rows.
    for doubling in 1..15 {
        stale
            .ok(format!("INSERT INTO counters SELECT id + {}, 0 FROM counters", 1 << doubling))
            .await;
    }

    let _b = take_over(&db, LEASE).await;
    assert_eq!(db.int(format!("{READ} FOR UPDATE NOWAIT")).await, 0);
    stale.run("COMMIT").await.unwrap_err();
    assert_eq!(db.int("SELECT count(*) FROM counters").await, 2);
}

async fn a_drain_ends_a_statement_that_waits_for_a_lock<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    let mut handler = db.session("handler").await;
    handler.ok(format!("BEGIN; {WRITE}")).await;
    let mut write = stale.start(WRITE);
    write.blocked_by(&handler).await;

    let _b = take_over(&db, LEASE).await;
    handler.ok("COMMIT").await;
    write.answer().await.unwrap_err();
    assert_eq!(db.int(READ).await, 1);
}

async fn a_commit_in_the_network_does_not_arrive<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let (proxy, options) = Proxy::before(&db, "attached").await;
    let mut stale = sqlx::ConnectOptions::connect(&options).await.unwrap();
    D::run(&mut stale, &a.attach).await.unwrap();
    D::run(&mut stale, &format!("BEGIN; {WRITE}")).await.unwrap();
    proxy.set_at("COMMIT", Mode::Hold);

    let takeover = async {
        eventually("the COMMIT is sent", async || proxy.mode() == Mode::Hold).await;
        let b = take_over(&db, LEASE).await;
        proxy.set(Mode::Pass);
        b
    };
    let (committed, _b) = tokio::join!(D::run(&mut stale, "COMMIT"), takeover);
    committed.unwrap_err();
    assert_eq!(db.int(READ).await, 0);
}

/// A revocation drains without a grace period, so the rounds are short.
async fn commits_that_race_the_drain_are_final<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    for _ in 0..fence_tests::rounds() {
        let a = PoolOwner::start(&fence, LEASE).await.unwrap();
        let mut stale = attached(&db, &a).await;
        let before = db.int(READ).await;
        let writes = vec![format!("BEGIN; {WRITE}; COMMIT"); 100].join("; ");
        let writer = tokio::spawn(async move { while stale.run(&writes).await.is_ok() {} });
        eventually("the session writes", async || db.int(READ).await > before).await;

        fence.admin().revoke(&LEASE.parse().unwrap(), HOUR, "why").await.unwrap();
        let drained = db.int(READ).await;
        within("the writer fails", writer).await.unwrap();
        assert_eq!(db.int(format!("{READ} FOR UPDATE NOWAIT")).await, drained);
        assert!(a.end().await.unwrap_err().is_lost());
    }
}

async fn a_commit_that_has_begun_is_final(db: PostgresDb) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let (mut gate, pass) = closed_gate(&db).await;
    db.sql(format!(
        "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM {pass}; RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER wait AFTER UPDATE ON counters INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION wait()"
    ))
    .await;
    let mut stale = attached(&db, &a).await;
    stale.ok(format!("BEGIN; {WRITE}")).await;
    let commit = stale.start("COMMIT");
    at_gate(&db, &stale).await;

    let _b = take_over(&db, LEASE).await;
    open_gate::<PostgresDb>(&mut gate).await;
    commit.answer().await.unwrap_err();
    assert_eq!(db.int(READ).await, 0);
}

async fn an_attach_after_the_expiry_or_the_takeover_is_rejected<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let mut late = db.session("late").await;
    db.expire(LEASE).await;
    let error = late.run(&a.attach).await.unwrap_err();
    assert!(error.message.contains(REJECTED), "{error}");

    let _b = take_over(&db, LEASE).await;
    let error = late.run(&a.attach).await.unwrap_err();
    assert!(error.message.contains(REJECTED), "{error}");
    // A rejected ATTACH has kept neither a marker nor a lock.
    let _c = take_over(&db, LEASE).await;
    late.ok("SELECT 1").await;
}

/// The takeover is by hand, so that it can stay open.
async fn an_attach_waits_for_a_takeover<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        let a = PoolOwner::start(&fence, level).await.unwrap();
        let index = if D::NAME == "mysql" { "FORCE INDEX (uq_fence)" } else { "" };
        let mut takeover = db.session("takeover").await;
        for end in ["ROLLBACK", "COMMIT"] {
            let mut session = db.session("attached").await;
            let scope = if D::NAME == "mysql" { "" } else { "CHARACTERISTICS AS" };
            session.ok(format!("SET SESSION {scope} TRANSACTION ISOLATION LEVEL {level}")).await;
            takeover
                .ok(format!(
                    "BEGIN;
                     SELECT 1 FROM fenced_job_leases {index}
                     WHERE lease_name = '{level}' FOR UPDATE;
                     UPDATE fenced_job_leases SET owner_token = 'b', fence_token = fence_token + 1
                     WHERE lease_name = '{level}'"
                ))
                .await;
            let mut attach = session.start(&a.attach);
            attach.blocked_by(&takeover).await;
            takeover.ok(end).await;
            assert_eq!(attach.answer().await.is_ok(), end == "ROLLBACK", "{level}, {end}");
        }
    }
}

/// ATTACH pauses between its check and its marker.
async fn a_takeover_waits_until_an_attach_has_its_marker<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let (mut gate, pass) = closed_gate(&db).await;
    let marker = if D::NAME == "mysql" { "WHEN GET_LOCK" } else { "WHEN NOT pg_try" };
    let mut stale = db.session("attached").await;
    let pause = format!("WHEN NOT ({pass}) THEN NULL {marker}");
    let attach = stale.start(replaced(&a.attach, marker, &pause));
    at_gate(&db, &stale).await;

    let fence = db.fence_as("b").await;
    let index = if D::NAME == "mysql" { "FORCE INDEX (PRIMARY)" } else { "" };
    let expire = format!("SET leased_until = {} WHERE lease_name = '{LEASE}'", D::EXPIRED);
    db.sql(format!("UPDATE fenced_job_leases {index} {expire}")).await;
    assert!(PoolOwner::start(&fence, LEASE).await.unwrap_err().is_contended());
    open_gate::<D>(&mut gate).await;
    attach.ok().await;

    let _b = PoolOwner::start(&fence, LEASE).await.unwrap();
    stale.run(WRITE).await.unwrap_err();
}

/// B freezes before it looks for A's session, or before it ends that. C takes over meanwhile.
async fn a_frozen_drainer_blocks_no_takeover_and_harms_no_successor<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let fence = setup(&db).await;
    for (lease, request) in [("first", "fence_find_markers"), ("second", "fence_end_session")] {
        let a = PoolOwner::start(&fence, lease).await.unwrap();
        let mut stale = attached(&db, &a).await;
        let (proxy, builder) = Proxy::before_pool(&db, 2).await;
        let frozen = builder.build().await.unwrap();
        db.expire(lease).await;
        proxy.set_at(request, Mode::Hold);

        let successor = async {
            eventually("B freezes", async || proxy.mode() == Mode::Hold).await;
            let c = take_over(&db, lease).await;
            let session = attached(&db, &c).await;
            proxy.set(Mode::Pass);
            (c, session)
        };
        let (b, (c, mut session)) = tokio::join!(PoolOwner::start(&frozen, lease), successor);
        assert!(b.unwrap_err().is_lost(), "{request}");
        stale.run(WRITE).await.unwrap_err();
        session.ok(WRITE).await;
        c.end().await.unwrap();
    }
}

/// B's message pauses in the server, just before it looks for markers. C takes over meanwhile. A
/// KILL checks nothing, so only the order of B's two reads protects C's session.
async fn a_drainer_reads_the_lease_after_the_markers(db: InnoDb) {
    let _a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let operator = builder.build().await.unwrap();
    let (mut gate, pass) = closed_gate(&db).await;
    let pause = format!(
        "FROM (SELECT IF({}, 1, 0) AS paused) gate, (SELECT CONCAT(",
        pass.replace('\'', "\"")
    );
    proxy.rewrite("FROM (SELECT CONCAT(", &pause);

    let successor = async {
        db.view().at_user_lock().await;
        let c = PoolOwner::start(&db.fence_as("c").await, LEASE).await.unwrap();
        let session = attached(&db, &c).await;
        open_gate::<InnoDb>(&mut gate).await;
        (c, session)
    };
    let lease = LEASE.parse().unwrap();
    let (revoked, (c, mut session)) =
        tokio::join!(async { operator.admin().revoke(&lease, HOUR, "why").await }, successor);
    revoked.unwrap();
    session.ok(WRITE).await;
    c.end().await.unwrap();
}
