//! What does a fenced transaction cost, compared with the same write in a transaction of a tuned
//! sqlx pool?
//!
//! `cargo bench -p fence-tests --features servers --bench fenced_transaction`, against the servers
//! of the tests. Their settings decide whether commits are durable.

mod runner;

use std::time::Duration;

use fence_tests::{
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, MariaDb, MySqlDb, PooledDb, PostgresDb, SqliteDb, TestDb},
};
use runner::{
    CREWS, compare, once,
    statements::{Statements, TABLES, plain, tuned},
};
use sqlx::{Database, Executor, pool::PoolOptions};

/// How much later the network delivers everything, in either direction.
const DISTANCE: Duration = Duration::from_millis(1);

fn main() {
    runner::main(async {
        let mut table = vec![
            "| fenced ÷ tuned pool | 1 client | 8 clients | 8 clients, delayed |".to_owned(),
            "|---|---|---|---|".to_owned(),
        ];
        table.push(server("PostgreSQL", PostgresDb::open().await).await);
        table.push(server("PostgreSQL through PgBouncer", PooledDb::open().await).await);
        table.push(server("MySQL", MySqlDb::open().await).await);
        table.push(server("MariaDB", MariaDb::open().await).await);
        let db = SqliteDb::open().await;
        db.sql(TABLES).await;
        let ratios = measure(&db, "SQLite (WAL)", db.options("bench")).await;
        table.push(format!("| SQLite | {} | – |", ratios.join(" | ")));
        println!("\n{}", table.join("\n"));
    });
}

/// The table's row for a server that is near, and far away.
async fn server<D: TestDb<Db: Statements>>(name: &str, db: D) -> String
where
    ConnectOptionsOf<D::Db>: Route,
    for<'c> &'c mut <D::Db as Database>::Connection: Executor<'c, Database = D::Db>,
{
    db.sql(TABLES).await;
    let (proxy, far_away) = Proxy::before(&db, "bench").await;
    proxy.set(Mode::Delay(DISTANCE));
    let mut ratios = measure(&db, name, db.options("bench")).await;
    ratios.extend(measure(&db, &format!("{name}, behind a network"), far_away).await.pop());
    format!("| {name} | {} |", ratios.join(" | "))
}

/// The ratio for each crew.
async fn measure<D: TestDb<Db: Statements>>(
    db: &D,
    title: &str,
    options: ConnectOptionsOf<D::Db>,
) -> Vec<String>
where
    for<'c> &'c mut <D::Db as Database>::Connection: Executor<'c, Database = D::Db>,
{
    let pool = PoolOptions::new().max_connections(8).connect_lazy_with(options.clone());
    let fence = db.builder(pool.clone()).fenced_connections(8).build();
    let fence = fence.await.expect("a fence");
    let transaction = once(|ctx, client| {
        Box::pin(
            ctx.transaction(async move |tx| tx.terminal(D::Db::update(client)).await.map(drop)),
        )
    });
    let variants = [
        ("tuned pool", plain(&tuned(options))),
        ("fenced: ctx.transaction", transaction),
        ("default pool", plain(&pool)),
    ];
    let mut ratios = Vec::new();
    for crew in CREWS {
        ratios.push(format!("{:.2}", compare(title, &fence, crew, &variants).await[1]));
    }
    ratios
}
