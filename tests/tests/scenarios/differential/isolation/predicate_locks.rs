//! At SERIALIZABLE on PostgreSQL, deleting the records of steps locks no page of their table.

use fence_tests::{app::eventually, servers::PostgresDb, stepper::Gate};

use super::*;

conformance! { on postgres, pgbouncer: overlapping_completions_do_not_conflict }

/// A transaction that inserts 1 waits at its COMMIT, after fence's own writes.
const SCHEMA: &str = "
    CREATE TABLE bills (n int);
    CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON bills INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.n = 1) EXECUTE FUNCTION wait()";
const WAITING: &str = "
    SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event = 'advisory'";

/// PostgreSQL replaces a transaction's locks on three rows of a page with one on the page.
async fn three_steps(ctx: &Ctx<PostgresDb>, before_end: Gate, last: i32) -> anyhow::Result<()> {
    let insert = |n: i32| sqlx::query("INSERT INTO bills VALUES ($1)").bind(n);
    for name in ["a", "b", "c"] {
        ctx.step(name, async |tx| tx.terminal(insert(0)).await.map(drop)).await?;
    }
    before_end.stop().await;
    Ok(ctx.complete(async |tx| tx.terminal(insert(last)).await.map(drop)).await?)
}

/// With page locks, the second completion would both follow the first and precede the third.
async fn overlapping_completions_do_not_conflict(db: PostgresDb) {
    db.sql(SCHEMA).await;
    let fence = fence_at(&db, Isolation::Serializable).await;
    let mut lock = db.session("lock").await;
    lock.ok("BEGIN; SELECT pg_advisory_xact_lock(1)").await;
    let mut runs = Vec::new();
    for (lease, last) in [("first", 1), ("second", 1), ("third", 0)] {
        let gate = Gate::new("before the completion");
        let before_end = gate.clone();
        let bills = job(lease, move |ctx| Box::pin(three_steps(ctx, before_end, last)));
        let run = fence.start(bills.ttl(HOUR).work(Work::once("bill"))).await.unwrap();
        gate.reached().await;
        runs.push((gate, run));
    }

    let (third_gate, third) = runs.pop().unwrap();
    for (waiting, (gate, _)) in (1..).zip(&runs) {
        gate.open();
        eventually("its COMMIT waits", async || db.int(WAITING).await == waiting).await;
    }
    third_gate.open();
    third.await.unwrap();
    lock.ok("COMMIT").await;
    for (_, run) in runs {
        run.await.unwrap();
    }
}
