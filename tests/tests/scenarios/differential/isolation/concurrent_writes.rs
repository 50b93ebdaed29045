//! Another connection writes during a transaction. SQLite has only one writer and one level.

use std::time::Duration;

use fence_runtime::{Admin, ErrorKind, Protect, TxOptions};
use fence_tests::{log, parked::renewals, stepper::Answer};
use sqlx::{Connection, Database, Pool, pool::PoolOptions};

use super::*;

conformance! { on postgres, mysql, mariadb:
    each_level_gives_the_result_of_plain_sqlx,
    build_asks_for_a_level_instead_of_lowering_it,
    a_sum_at_the_pools_level_sees_no_half_of_a_transfer,
    a_completion_outlasts_renewals,
    a_step_makes_earlier_failures_stop_counting,
}

/// A handler makes its write between the transaction's two statements.
struct Race {
    first: &'static str,
    handler: &'static str,
    second: &'static str,
}

const RACES: [Race; 2] = [
    Race {
        first: "INSERT INTO archive SELECT * FROM events",
        handler: "INSERT INTO events VALUES (2, 0)",
        second: "DELETE FROM events",
    },
    Race {
        first: "SELECT n FROM events",
        handler: "UPDATE events SET n = n + 10",
        second: "UPDATE events SET n = 1",
    },
];

const SCHEMA: &str = "
    CREATE TABLE events (id int PRIMARY KEY, n int); CREATE TABLE archive (id int, n int);
    INSERT INTO events VALUES (1, 0)";

fn pool_at<D: TestDb>(db: &D, level: Isolation) -> Pool<D::Db> {
    let level = match level {
        Isolation::ReadCommitted => "READ COMMITTED",
        Isolation::RepeatableRead => "REPEATABLE READ",
        _ => "SERIALIZABLE",
    };
    let session = if D::NAME == "postgres" { "SESSION CHARACTERISTICS AS" } else { "SESSION" };
    let options = PoolOptions::new().after_connect(move |conn, _| {
        Box::pin(async move {
            let sql = format!("SET {session} TRANSACTION ISOLATION LEVEL {level}");
            D::run(conn, &sql).await.unwrap();
            Ok(())
        })
    });
    options.connect_lazy_with(db.options("service"))
}

impl Race {
    /// Returns the row counts, or the error code of the transaction.
    async fn run<D: TestDb>(
        &self,
        db: &D,
        conn: &mut <D::Db as Database>::Connection,
    ) -> anyhow::Result<String> {
        let rows = |answer: Answer| answer.map(|done| done.rows).map_err(|error| error.code);
        D::run(conn, self.first).await.unwrap();
        let handler = rows(db.try_sql(self.handler).await);
        let second = rows(D::run(conn, self.second).await).map_err(anyhow::Error::msg)?;
        Ok(format!("{handler:?} {second}"))
    }
}

/// Describes a race's result with the final rows, and restores the tables.
async fn outcome<D: TestDb>(db: &D, result: anyhow::Result<String>) -> String {
    let events = db.sql("SELECT * FROM events ORDER BY id").await.values;
    let archived = db.sql("DELETE FROM archive").await.rows;
    db.sql("DELETE FROM events; INSERT INTO events VALUES (1, 0)").await;
    format!("{:?} {events:?} {archived}", result.map_err(|error| error.to_string()))
}

/// In a step, and in a transaction that chooses READ COMMITTED.
async fn race_twice<D: TestDb>(ctx: &Ctx<D>, db: &D, race: &Race) -> anyhow::Result<[String; 2]> {
    let step = ctx.step("race", async |tx| race.run(db, tx.connection()).await).await;
    let step = outcome(db, step).await;
    let options = TxOptions::new().isolation(Isolation::ReadCommitted);
    let chosen = ctx.complete_with(options, async |tx| race.run(db, tx.connection()).await).await;
    Ok([step, outcome(db, chosen).await])
}

async fn each_level_gives_the_result_of_plain_sqlx<D: TestDb>(db: D) {
    let shared = std::sync::Arc::new(db);
    let db = &*shared;
    db.sql(SCHEMA).await;
    if D::NAME == "mysql" {
        // A handler that the transaction blocks fails soon.
        db.sql("SET innodb_lock_wait_timeout = 1").await;
    }
    for race in &RACES {
        let mut outcomes = Vec::new();
        for level in LEVELS {
            let pool = pool_at(db, level);
            let mut conn = pool.acquire().await.unwrap();
            let mut tx = conn.begin().await.unwrap();
            let result = race.run(db, &mut tx).await;
            tx.commit().await.unwrap();
            outcomes.push(outcome(db, result).await);

            let fence = db.builder(pool).isolation(level).build().await.unwrap();
            let db = shared.clone();
            let races =
                job("races", move |ctx| Box::pin(async move { race_twice(ctx, &*db, race).await }));
            let work = Work::once(log::lease("race"));
            let [step, chosen] = fence.run(races.ttl(HOUR).work(work)).await.unwrap();
            assert_eq!(Some(&step), outcomes.last(), "{level:?}: {}", race.first);
            assert_eq!(chosen, outcomes[0], "{level:?}: {}", race.first);
        }
        assert_ne!(outcomes[0], outcomes[2], "{}", race.first);
    }
}

async fn build_asks_for_a_level_instead_of_lowering_it<D: TestDb>(db: D) {
    let builder = |level| Fence::builder(pool_at(&db, level)).migrate();
    for level in [Isolation::RepeatableRead, Isolation::Serializable] {
        let error = builder(level).build().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        let message = error.to_string();
        for choice in [level, Isolation::ReadCommitted] {
            assert!(message.contains(&format!("`.isolation(Isolation::{choice:?})`")), "{message}");
        }
        assert_eq!(message.contains("On MariaDB"), db.is_mariadb(), "{message}");
    }
    builder(Isolation::ReadCommitted).build().await.unwrap();
    builder(Isolation::Serializable).isolation(Isolation::ReadCommitted).build().await.unwrap();
    Admin::builder(pool_at(&db, Isolation::Serializable)).build().await.unwrap();
}

async fn a_sum_at_the_pools_level_sees_no_half_of_a_transfer<D: TestDb>(db: D) {
    let db = std::sync::Arc::new(db);
    db.sql("CREATE TABLE accounts (id int PRIMARY KEY, cents int)").await;
    db.sql("INSERT INTO accounts VALUES (1, 500), (2, 500)").await;
    let level = Isolation::RepeatableRead;
    let fence = db.builder(pool_at(&*db, level)).isolation(level).build().await.unwrap();
    let handler = db.clone();
    let sum = job("sum", move |ctx: &Ctx<D>| {
        Box::pin(ctx.transaction(async move |tx| {
            let first = D::run(tx.connection(), "SELECT cents FROM accounts WHERE id = 1").await;
            handler.sql("UPDATE accounts SET cents = CASE id WHEN 1 THEN 450 ELSE 550 END").await;
            let second = D::run(tx.connection(), "SELECT cents FROM accounts WHERE id = 2").await;
            anyhow::Ok(first.unwrap().int() + second.unwrap().int())
        }))
    });
    assert_eq!(fence.run(sum).await.unwrap(), 1000);
}

async fn a_completion_outlasts_renewals<D: TestDb>(db: D) {
    db.sql(SCHEMA).await;
    let builder = db.builder(db.pool().clone()).protect(Protect::table("events").lease("slow"));
    let fence = builder.build().await.unwrap();
    for level in LEVELS {
        let slow = || {
            let fence = fence.clone();
            let slow = job("slow", move |ctx: &Ctx<D>| {
                Box::pin(ctx.complete_with(TxOptions::new().isolation(level), async move |tx| {
                    D::run(tx.connection(), "SELECT * FROM events").await.unwrap();
                    renewals(&fence, "slow", 2).await;
                    tx.terminal(sqlx::query("UPDATE events SET n = n + 1")).await
                }))
            });
            slow.ttl(HOUR).renew(Duration::from_millis(100)).work(Work::once(format!("{level:?}")))
        };
        fence.run(slow()).await.unwrap();
        assert_eq!(db.text("SELECT outcome FROM fenced_job_leases").await.unwrap(), "succeeded");
        assert!(fence.run(slow()).await.unwrap_err().is_done());
    }
    assert_eq!(db.int("SELECT n FROM events").await, 3);
}

async fn a_step_makes_earlier_failures_stop_counting<D: TestDb>(db: D) {
    let fence = fence_at(&db, Isolation::RepeatableRead).await;
    for name in ["a", "b", "c"] {
        let fails = job("job", move |ctx: &Ctx<D>| {
            Box::pin(async move {
                ctx.step(name, async |_| anyhow::Ok(())).await?;
                Err::<(), _>(anyhow::anyhow!("failed"))
            })
        });
        fence.run(fails.work(Work::once("it").max_attempts(2))).await.unwrap_err();
        make_due(&fence, &"job".parse().unwrap()).await.unwrap();
    }
    assert_eq!(db.int("SELECT forgiven_attempts FROM fenced_job_work").await, 2);
}
