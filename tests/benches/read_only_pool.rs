//! Compares the throughput of the read-only pool with that of the pool that it copies.
//!
//! `cargo bench -p fence-tests --features servers --bench read_only_pool`

mod runner;

use fence_tests::servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb};
use runner::{Once, Workload, compare, once};
use sqlx::{Executor, Pool, pool::PoolOptions};

const WORKLOADS: [Workload; 2] = [
    Workload { name: "1 task", jobs: 1, clients: 1 },
    Workload { name: "20 tasks", jobs: 20, clients: 1 },
];

fn main() {
    runner::main(async {
        measure(PostgresDb::open().await).await;
        measure(MySqlDb::open().await).await;
        measure(MariaDb::open().await).await;
        measure(SqliteDb::open().await).await;
    });
}

async fn measure<D: TestDb>(db: D)
where
    for<'p> &'p Pool<D::Db>: Executor<'p, Database = D::Db>,
{
    db.sql("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 1)").await;
    let tuned = PoolOptions::new().max_connections(10).test_before_acquire(false);
    let service = tuned.connect_lazy_with(db.options("service"));
    let fence = db.builder(service.clone()).build().await.expect("a fence");
    let lookup = |pool: Pool<D::Db>| -> Once<D::Db> {
        once(move |_, _| {
            let pool = pool.clone();
            let query = sqlx::query("SELECT n FROM items WHERE id = 1");
            Box::pin(async move { Ok(pool.fetch_one(query).await.map(drop)?) })
        })
    };
    let read_only = fence.read_only_pool().expect("a read-only pool");
    let variants = [("the service's pool", lookup(service)), ("read-only", lookup(read_only))];
    for workload in WORKLOADS {
        compare(db.product(), &fence, workload, &variants).await;
    }
}
