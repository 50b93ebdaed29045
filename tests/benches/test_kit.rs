//! How long do a passing `assert_fenced` and `explore` take for a job with a fenced pool?
//!
//! `cargo bench -p fence-tests --features servers --profile test --bench test_kit`

mod runner;

use std::time::Instant;

use fence_runtime::testing::{assert_fenced, explore};
use fence_tests::{
    jobs::job,
    pool_owner::through,
    servers::{MariaDb, MySqlDb, PostgresDb, TestDb},
};
use runner::sorted;
use sqlx::pool::PoolOptions;

const ROUNDS: usize = 3;
const WRITES: usize = 10;

fn main() {
    runner::main(async {
        measure(PostgresDb::open().await).await;
        measure(MySqlDb::open().await).await;
        measure(MariaDb::open().await).await;
    });
}

#[derive(Clone, Copy, Debug)]
enum Port {
    FencedPool,
    /// This pool retries its rejected session after the takeover.
    AttachSql,
}

async fn measure<D: TestDb>(db: D) {
    println!("{}", db.product());
    for (from, tables) in [(0, 3), (3, 100)] {
        for number in from..tables {
            db.sql(format!("CREATE TABLE items_{number} (n int)")).await;
        }
        for port in [Port::FencedPool, Port::AttachSql] {
            let mut times = Vec::new();
            for _ in 0..ROUNDS {
                times.push(time_tests(&db, port).await);
            }
            let [asserted, explored] =
                [0, 1].map(|test| sorted(times.iter().map(|it| it[test]))[ROUNDS / 2]);
            println!(
                "  {tables} tables, {port:?}: assert_fenced {asserted:.1}, explore {explored:.1} s"
            );
        }
    }
}

/// The seconds of `assert_fenced` and of `explore`.
async fn time_tests<D: TestDb>(db: &D, port: Port) -> [f64; 2] {
    let import = || {
        let options = db.options("own pool");
        let import = job("import", move |ctx| {
            Box::pin(async move {
                let attach = ctx.attach_sql()?;
                let own = PoolOptions::<D::Db>::new().after_connect(move |conn, _| {
                    let attach = attach.clone();
                    Box::pin(async move {
                        let attached = D::run(conn, &attach).await;
                        attached.map(drop).map_err(|error| sqlx::Error::Protocol(error.message))
                    })
                });
                let pool = match port {
                    Port::FencedPool => ctx.fenced_pool().await?,
                    Port::AttachSql => own.connect_lazy_with(options),
                };
                for _ in 0..WRITES {
                    through::<D>(&pool, "INSERT INTO items_0 VALUES (1)").await?;
                }
                pool.close().await;
                anyhow::Ok(())
            })
        });
        import.fenced_pool()
    };
    // As in a service's test, the fence has not opened its connections yet.
    let fence = db.fence().await;
    let started = Instant::now();
    assert_fenced(&fence, async || Ok(()), import).await;
    let asserted = started.elapsed();

    let fence = db.fence().await;
    let started = Instant::now();
    explore(&fence, async || Ok(()), import, async || Ok(())).await.expect("a pass");
    [asserted.as_secs_f64(), started.elapsed().as_secs_f64()]
}
