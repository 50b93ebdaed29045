//! What does a whole run cost (acquire, one fenced write, release), compared with the same write
//! under a lock that does not fence it? `complete` releases with the write's own commit.
//!
//! `cargo bench -p fence-tests --features servers --bench run`, against the servers of the tests.
//! Their settings decide whether commits are durable.

mod runner;

use fence_runtime::Error;
use fence_tests::{
    jobs::job,
    servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb},
};
use runner::{
    CREWS, compare, once,
    statements::{Statements, TABLES, plain, shedlock, tuned},
};
use sqlx::{Database, Executor};

fn main() {
    runner::main(async {
        measure("PostgreSQL", PostgresDb::open().await).await;
        measure("MySQL", MySqlDb::open().await).await;
        measure("MariaDB", MariaDb::open().await).await;
        measure("SQLite (WAL)", SqliteDb::open().await).await;
    });
}

/// What the job of a variant does.
#[derive(Clone, Copy)]
enum Run {
    Completes,
    Writes,
    DoesNothing,
}

async fn measure<D: TestDb<Db: Statements>>(title: &str, db: D)
where
    for<'c> &'c mut <D::Db as Database>::Connection: Executor<'c, Database = D::Db>,
{
    db.sql(TABLES).await;
    let pool = tuned(db.options("bench"));
    let fence = fence_tests::builder(pool.clone()).fenced_connections(8).migrate().build();
    let fence = fence.await.expect("a fence");
    let inside = fence.clone();
    let run = |what: Run| {
        let inside = inside.clone();
        once(move |_, client| {
            let job = job(format!("run:{client}"), move |ctx| {
                Box::pin(async move {
                    let write = D::Db::update(client);
                    match what {
                        Run::Completes => {
                            ctx.complete(async |tx| tx.terminal(write).await).await.map(drop)
                        }
                        Run::Writes => ctx.execute(write).await.map(drop),
                        Run::DoesNothing => Ok::<_, Error>(()),
                    }
                })
            });
            let run = inside.run(job);
            Box::pin(async move { run.await.map_err(|error| panic!("{error}")) })
        })
    };
    let variants = [
        ("lock table: lock, write, unlock", shedlock(&pool)),
        ("fence: acquire, complete", run(Run::Completes)),
        ("fence: acquire, write, release", run(Run::Writes)),
        ("fence: acquire, release", run(Run::DoesNothing)),
        ("no lock: write", plain(&pool)),
    ];
    for crew in CREWS {
        compare(title, &fence, crew, &variants).await;
    }
}
