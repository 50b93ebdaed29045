//! Without one part of the protocol, A commits after B has started. If a control stops losing, the
//! steps in `race` prove nothing.

use fence_tests::owner::Owner;

use super::*;

conformance! { on postgres, mysql, mariadb:
    control_loses_without_the_drain,
    control_loses_without_the_check,
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: control_loses_with_a_flat_attach }
}

async fn control_loses_without_the_drain<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let mut stale = attached(&db, &a).await;
    db.expire(LEASE).await;
    let _without_the_option = Owner::start(&db, "b", LEASE).await.unwrap();
    stale.ok(WRITE).await;
    assert_eq!(db.int(READ).await, 1);
}

async fn control_loses_without_the_check<D: TestDb>(db: D) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let _b = take_over(&db, LEASE).await;
    let check = if D::NAME == "mysql" { "found = 0" } else { "count(*) = 0" };
    let mut stale = db.session("attached").await;
    stale.ok(replaced(&a.attach, check, "false")).await;
    stale.ok(WRITE).await;
    assert_eq!(db.int(READ).await, 1);
}

/// The steps of `a_takeover_waits_until_an_attach_has_its_marker`, without the derived table.
async fn control_loses_with_a_flat_attach(db: InnoDb) {
    let a = PoolOwner::start(&setup(&db).await, LEASE).await.unwrap();
    let (mut gate, pass) = closed_gate(&db).await;
    let (_, derived) = a.attach.split_once(" AS found, ").unwrap();
    let (marker, _) = derived.split_once(" AS marker").unwrap();
    let owner = db.text("SELECT CAST(owner_token AS CHAR) FROM fenced_job_leases").await.unwrap();
    let check = format!(
        "FROM fenced_job_leases FORCE INDEX (uq_fence)
         WHERE lease_name = '{LEASE}' AND fence_token = 1 AND owner_token = '{owner}'
         LOCK IN SHARE MODE"
    );
    let mut stale = db.session("attached").await;
    let attach = stale.start(format!("SELECT {pass} AND GET_LOCK(CONCAT({marker}, 0), 0) {check}"));
    at_gate(&db, &stale).await;

    let _b = take_over(&db, LEASE).await;
    open_gate::<InnoDb>(&mut gate).await;
    assert_eq!(attach.ok().await.int(), 1);
    stale.ok(WRITE).await;
    assert_eq!(db.int(READ).await, 1);
}
