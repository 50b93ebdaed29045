//! How much longer does a fenced transaction take on a protected table?
//!
//! `cargo bench -p fence-tests --features servers --bench protect`, against the servers of the
//! tests.

mod runner;

use std::time::{Duration, Instant};

use fence_runtime::{Error, Protect};
use fence_tests::{
    jobs::job,
    servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb},
};
use sqlx::AssertSqlSafe;

const ROWS: usize = 20_000;
const TABLES: [&str; 3] = ["unprotected", "fixed", "by_tenant"];
/// The filter of each workload, and how long it is repeated.
const WORKLOADS: [(&str, Duration); 2] =
    [("WHERE id = 1", Duration::from_secs(3)), ("", Duration::from_secs(7))];

fn main() {
    runner::main(async {
        println!(
            "| time, protected ÷ unprotected | 1 row | 1 row, `{{tenant}}` | 20,000 rows \
             | 20,000 rows, `{{tenant}}` |\n|---|---|---|---|---|"
        );
        measure("PostgreSQL", PostgresDb::open().await).await;
        measure("MySQL", MySqlDb::open().await).await;
        measure("MariaDB", MariaDb::open().await).await;
        measure("SQLite", SqliteDb::open().await).await;
    });
}

/// Updates the tables in turns, and prints the ratios of the median times.
async fn measure<D: TestDb>(name: &str, db: D) {
    let rows = (0..ROWS).map(|id| format!("({id}, 7, 0)")).collect::<Vec<_>>().join(",");
    for table in TABLES {
        db.sql(format!("CREATE TABLE {table} (id int PRIMARY KEY, tenant bigint, n bigint)")).await;
        db.sql(format!("INSERT INTO {table} VALUES {rows}")).await;
    }
    let builder = db
        .builder(db.pool().clone())
        .protect(Protect::table("fixed").lease("tenant:7:billing"))
        .protect(Protect::table("by_tenant").columns(["n"]).lease("tenant:{tenant}:billing"));
    let run = job::<D::Db, _, Error>("tenant:7:billing", |ctx| {
        Box::pin(async move {
            let mut ratios = Vec::new();
            for (filter, duration) in WORKLOADS {
                let (mut times, until) = (TABLES.map(|_| Vec::new()), Instant::now() + duration);
                while Instant::now() < until {
                    for (table, times) in TABLES.iter().zip(&mut times) {
                        let sql = AssertSqlSafe(format!("UPDATE {table} SET n = n + 1 {filter}"));
                        let started = Instant::now();
                        ctx.transaction(async |tx| tx.terminal(sqlx::query(sql)).await).await?;
                        times.push(started.elapsed().as_secs_f64());
                    }
                }
                let [base, protected @ ..] =
                    times.map(|times| runner::sorted(times.iter().copied())[times.len() / 2]);
                ratios.extend(protected.map(|time| format!("{:.2}", time / base)));
            }
            Ok(ratios)
        })
    });
    let ratios = builder.build().await.expect("a fence").run(run).await.expect("the job succeeds");
    println!("| {name} | {} |", ratios.join(" | "));
}
