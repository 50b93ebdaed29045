//! Higher, equal and lower generations, alone and with other features.

use fence_runtime::{ErrorKind, RunError, Work};
use fence_tests::{
    conformance,
    jobs::token_of,
    owner::Act,
    parked::{HOUR, row},
    servers::TestDb,
};

use super::{LEASE, assert_lost, assert_superseded, holder, lease, plan, writer};

conformance! { on postgres, sqlite, mysql, mariadb:
    only_a_higher_generation_takes_over,
    done_work_supersedes_once,
    a_paused_lease_records_the_generation,
    an_operator_resets_a_huge_generation,
}

/// Only PostgreSQL's `xmax` shows that a waiting run has tried to acquire.
mod waiting {
    fence_tests::conformance! { on postgres:
        an_equal_generation_obeys_wait,
    }
    use super::an_equal_generation_obeys_wait;
}

async fn only_a_higher_generation_takes_over<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    assert_eq!(fence.run(plan(i64::MIN)).await.unwrap(), 1);
    let mut old = writer(&db, &fence, 0).await;
    assert_superseded(other.run(plan(-1)).await, 0);
    old.ok(Act::Commit).await;
    assert!(other.run(plan(0)).await.unwrap_err().is_contended());
    assert!(other.run(token_of(LEASE)).await.unwrap_err().is_contended());
    old.ok(Act::Check).await;

    assert_eq!(other.run(plan(5)).await.unwrap(), 3);
    assert_lost(old).await;
    assert_superseded(fence.run(plan(4).wait(HOUR)).await, 5);
    assert_eq!(fence.run(plan(5)).await.unwrap(), 4);

    let plain = holder(&db, &fence, None).await;
    assert!(other.run(plan(5)).await.unwrap_err().is_contended());
    assert_eq!(other.run(plan(6)).await.unwrap(), 6);
    assert_lost(plain).await;
}

async fn done_work_supersedes_once<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let once = |generation, key| fence.run(plan(generation).work(Work::once(key)));
    once(1, "a").await.unwrap();
    let old = holder(&db, &fence, Some(1)).await;
    assert!(once(2, "a").await.unwrap_err().is_done());
    assert_lost(old).await;
    assert_superseded(once(1, "a").await, 2);

    let mut plain = holder(&db, &fence, None).await;
    assert!(once(2, "a").await.unwrap_err().is_done());
    plain.ok(Act::Check).await;
    once(3, "b").await.unwrap();
}

async fn a_paused_lease_records_the_generation<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    let old = holder(&db, &other, Some(1)).await;
    fence.admin().pause_unknown_lease(&lease(), "audit").await.unwrap();
    assert!(matches!(fence.run(plan(2)).await, Err(RunError::Paused(_))));
    assert_lost(old).await;
    assert_eq!(row(&fence, LEASE).await.outcome.as_deref(), Some("superseded"));
    fence.admin().resume(&lease(), "why").await.unwrap();
    assert_superseded(fence.run(plan(1)).await, 2);
    // Generation 2 has not started, so it still displaces a job that got in first.
    let plain = holder(&db, &other, None).await;
    assert_eq!(fence.run(plan(2)).await.unwrap(), 3);
    assert_lost(plain).await;
}

async fn an_operator_resets_a_huge_generation<D: TestDb>(db: D) {
    let (fence, operator, lease) = (db.fence().await, db.fence_as("other").await, lease());
    let rejected = async || operator.reset_generation(&lease, 9, 7).await.unwrap_err().kind();
    assert_eq!(rejected().await, ErrorKind::Config);
    assert_eq!(operator.generation(&lease).await.unwrap(), None);
    let huge = holder(&db, &fence, Some(i64::MAX)).await;
    assert_eq!(rejected().await, ErrorKind::Config);
    assert_eq!(operator.generation(&lease).await.unwrap(), Some(i64::MAX));

    operator.reset_generation(&lease, i64::MAX, 7).await.unwrap();
    assert_lost(huge).await;
    assert_superseded(fence.run(plan(6)).await, 7);
    let mut current = holder(&db, &fence, Some(7)).await;
    operator.reset_generation(&lease, i64::MAX, 7).await.unwrap();
    current.ok(Act::Check).await;
}

async fn an_equal_generation_obeys_wait<D: TestDb>(db: D) {
    let fence = db.fence().await;
    // Each attempt locks the row, which leaves its transaction ID there.
    let locker = async || db.text("SELECT xmax::text FROM fenced_job_generations").await;
    let waiting = async || {
        let owner = holder(&db, &fence, Some(1)).await;
        let before = locker().await;
        let run = tokio::spawn(fence.run(plan(1).wait(HOUR)));
        fence_tests::app::eventually("it tries", async || locker().await != before).await;
        (owner, run)
    };
    let (first, run) = waiting().await;
    first.end().await.unwrap();
    assert_eq!(run.await.unwrap().unwrap(), 2);
    let (_second, run) = waiting().await;
    fence.run(plan(2)).await.unwrap();
    assert_superseded(run.await.unwrap(), 2);
}
