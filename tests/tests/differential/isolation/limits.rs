//! The documented effects of the fencing check above READ COMMITTED.

use fence_runtime::TxOptions;
use fence_tests::{
    jobs::token_of,
    owner::{Act, Owner},
    stepper::Task,
};

use super::*;

conformance! { on mariadb: the_preceding_lease_is_acquired_after_the_commit }

mod snapshot {
    use super::*;
    conformance! { on postgres: it_is_older_than_a_table_lock }
}

const BEGIN: Act = Act::Begin(TxOptions::new().isolation(Isolation::RepeatableRead));

async fn the_preceding_lease_is_acquired_after_the_commit<D: TestDb>(db: D) {
    let fence = db.fence_as("a").await;
    fence.run(token_of("tenant:1")).await.unwrap();
    let mut owner = Owner::start(&db, "b", "tenant:2").await.unwrap();
    // Removes the index entries of former tokens, which divide the gap until InnoDB purges them.
    db.sql("ALTER TABLE fenced_job_leases FORCE").await;
    owner.ok(BEGIN).await;
    let acquire = Task::start("a", db.view(), fence.run(token_of("tenant:1")));
    acquire.blocked().await;
    owner.ok(Act::Commit).await;
    assert_eq!(acquire.done().await.unwrap(), 2);
    owner.end().await.unwrap();
}

async fn it_is_older_than_a_table_lock<D: TestDb>(db: D) {
    db.sql("CREATE TABLE bills (n int)").await;
    let mut plain = db.session("plain").await;
    let mut owner = Owner::start(&db, "a", "job").await.unwrap();
    plain.ok("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    owner.ok(BEGIN).await;
    db.sql("INSERT INTO bills VALUES (1)").await;
    let count = "LOCK TABLE bills IN SHARE MODE; SELECT count(*) FROM bills";
    assert_eq!(plain.ok(count).await.int(), 1);
    assert_eq!(owner.ok(Act::Sql(count.into())).await.int(), 0);
    owner.ok(Act::Commit).await;
    owner.end().await.unwrap();
}
