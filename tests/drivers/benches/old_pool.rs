//! The CPU time of a write on `ctx.fenced_pool_from`, beside one on the service's pool of sqlx 0.8.
//!
//! `cargo bench -p fence-tests-drivers --features servers --bench old_pool`

#[path = "../../benches/side_by_side/cpu.rs"]
mod cpu;

use cpu::Sample;
use fence_runtime::Fenced;
use fence_tests::{
    jobs::job,
    parked::HOUR,
    servers::{MariaDb, MySqlDb, PostgresDb, TestDb, block_on},
};
use futures_util::future::join_all;
use sqlx::{Executor, IntoArguments, MySql, Pool, Postgres, pool::PoolOptions};

const ROUNDS: usize = 21;
const CLIENTS: usize = 8;
const WRITES: usize = 250;

/// A macro, because no public bound names the pools that `fenced_pool_from` accepts.
macro_rules! measure {
    ($db:ty, $sqlx:ty) => {
        let db = <$db>::open().await;
        let tuned = PoolOptions::<$sqlx>::new().max_connections(16).test_before_acquire(false);
        let service = tuned.connect_lazy(db.url()).expect("a valid URL");
        let fence = db.fence().await;
        let writes = job("writes", move |ctx| {
            Box::pin(async move {
                let fenced = ctx.fenced_pool_from(&Fenced::new(service.clone())).await?;
                compare(&db, &service, &fenced).await;
                // The run still needs its database.
                anyhow::Ok(db)
            })
        });
        fence.run(writes.fenced_pool().ttl(HOUR)).await.expect("a run");
    };
}

fn main() {
    block_on(async {
        measure!(PostgresDb, Postgres);
        measure!(MySqlDb, MySql);
        measure!(MariaDb, MySql);
    });
}

async fn compare<DB: sqlx::Database>(db: &impl TestDb, service: &Pool<DB>, fenced: &Pool<DB>)
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'q> DB::Arguments<'q>: IntoArguments<'q, DB>,
{
    db.sql("CREATE TABLE items (id int PRIMARY KEY, n int)").await;
    for id in 0..CLIENTS {
        db.sql(format!("INSERT INTO items VALUES ({id}, 0)")).await;
    }
    let mut ratios = Vec::new();
    for _ in 0..=ROUNDS {
        let plain = cpu_of_writes(db, service).await;
        ratios.push(cpu_of_writes(db, fenced).await / plain);
    }
    // The first round opens the connections.
    ratios.remove(0);
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ROUNDS * quarter / 4]);
    println!("{}: {median:.3} × a plain write ({low:.3}–{high:.3})", db.product());
}

/// The CPU time of a round on client and server, in microseconds.
async fn cpu_of_writes<DB: sqlx::Database>(db: &impl TestDb, pool: &Pool<DB>) -> f64
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'q> DB::Arguments<'q>: IntoArguments<'q, DB>,
{
    let server = Sample::of_sessions(db).await;
    let client = Sample::of_process(std::process::id());
    let clients = (0..CLIENTS).map(|id| async move {
        let write = format!("UPDATE items SET n = n + 1 WHERE id = {id}");
        for _ in 0..WRITES {
            pool.execute(sqlx::query(&write)).await.expect("a write");
        }
    });
    join_all(clients).await;
    let client = Sample::of_process(std::process::id()).since(&client);
    client + Sample::of_sessions(db).await.since(&server)
}
