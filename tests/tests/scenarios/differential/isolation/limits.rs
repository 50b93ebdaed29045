//! The documented effects of the fencing check above READ COMMITTED.

use fence_runtime::TxOptions;
use fence_tests::owner::{Act, Owner};

use super::*;

conformance! { on postgres: the_snapshot_is_older_than_a_table_lock }

pub(super) const BEGIN: Act = Act::Begin(TxOptions::new().isolation(Isolation::RepeatableRead));

async fn the_snapshot_is_older_than_a_table_lock<D: TestDb>(db: D) {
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
