//! The throughput of `ctx.on` and of a guard, each beside the same driver's plain transaction.
//!
//! `cargo bench -p fence-tests-drivers --features servers --bench guarded`

use std::time::{Duration, Instant};

use anyhow::Result;
use fence_runtime::{Fence, Fenced, sqlx::Postgres};
use fence_tests::{
    jobs::job,
    proxy::{Mode, Proxy, Route},
    servers::{TestDb, postgres},
};
use fence_tests_drivers::{
    Driver, PAYOUTS,
    Step::{Pay, Sql},
    pools,
};
use futures_util::future::try_join_all;

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(500);

/// Transactions a second. Each client has a lease and a connection of its own.
async fn rate(
    fence: &Fence<Postgres>,
    (driver, url): (Driver, &str),
    clients: usize,
    is_guarded: bool,
) -> Result<f64> {
    let runs = (0..clients).map(|number| {
        let url = url.to_owned();
        let work = job(format!("client {number}"), move |ctx| {
            Box::pin(async move {
                let mut client = driver.connect(&url).await?;
                client.transaction(vec![Pay(0)]).await?;
                let (started, mut count) = (Instant::now(), 0_u32);
                while started.elapsed() < ROUND {
                    match is_guarded {
                        true => {
                            ctx.guarded(async |guard| {
                                client.transaction(vec![Sql(guard.sql()), Pay(1)]).await
                            })
                            .await?;
                        }
                        false => client.transaction(vec![Pay(1)]).await?,
                    }
                    count += 1;
                }
                anyhow::Ok(f64::from(count) / started.elapsed().as_secs_f64())
            })
        });
        tokio::spawn(fence.run(work))
    });
    let rates = try_join_all(runs).await?.into_iter();
    rates.map(|rate| rate.map_err(|error| anyhow::anyhow!("{error}"))).sum()
}

/// As [`rate`], where each client has a pool of one connection.
macro_rules! pooled_rate {
    ($driver:ident, $fence:expr, $url:expr, $clients:expr, $is_fenced:expr) => {{
        use pools::$driver::{pay, plain, pool};
        let runs = (0..$clients).map(|number| {
            let pool = pool($url, 1);
            let db = Fenced::new(pool.clone());
            tokio::spawn($fence.run(job(format!("client {number}"), move |ctx| {
                Box::pin(async move {
                    plain(&pool).await?;
                    let started = Instant::now();
                    let mut count = 0_u32;
                    while started.elapsed() < ROUND {
                        if $is_fenced {
                            let db = ctx.on(&db);
                            db.transaction(async |tx| pay(tx.connection(), 1).await).await?;
                        } else {
                            plain(&pool).await?;
                        }
                        count += 1;
                    }
                    anyhow::Ok(f64::from(count) / started.elapsed().as_secs_f64())
                })
            })))
        });
        let rates = try_join_all(runs).await?.into_iter();
        rates.map(|rate| rate.map_err(|error| anyhow::anyhow!("{error}"))).sum()
    }};
}

async fn pooled_rate(
    fence: &Fence<Postgres>,
    (driver, url): (Driver, &str),
    clients: usize,
    is_fenced: bool,
) -> Result<f64> {
    match driver {
        Driver::Diesel => pooled_rate!(diesel_async, fence, url, clients, is_fenced),
        Driver::Tokio => pooled_rate!(deadpool_postgres, fence, url, clients, is_fenced),
        Driver::Sqlx => pooled_rate!(sqlx08, fence, url, clients, is_fenced),
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[tokio::main]
async fn main() -> Result<()> {
    let db = postgres().await;
    db.sql(PAYOUTS).await;
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    proxy.set(Mode::Delay(Duration::from_millis(1)));
    let server = db.options("driver").server();
    let delayed_url = db.url().replace(&server, &format!("127.0.0.1:{}", proxy.port()));
    let (direct, delayed) = (db.fence().await, builder.build().await?);
    println!("| driver | route | clients | `ctx.on` | ÷ plain | guard | ÷ plain |");
    for driver in [Driver::Diesel, Driver::Tokio, Driver::Sqlx] {
        for (route, fence, url) in
            [("direct", &direct, db.url()), ("delayed", &delayed, &delayed_url)]
        {
            for clients in [1, 8] {
                let mut rounds = Vec::new();
                for _ in 0..ROUNDS {
                    let plain = rate(fence, (driver, url), clients, false).await?;
                    let guarded = rate(fence, (driver, url), clients, true).await?;
                    let pooled = pooled_rate(fence, (driver, url), clients, false).await?;
                    let fenced = pooled_rate(fence, (driver, url), clients, true).await?;
                    rounds.push([fenced, fenced / pooled, guarded, guarded / plain]);
                }
                let [fenced, fenced_ratio, guarded, ratio] =
                    [0, 1, 2, 3].map(|at| median(rounds.iter().map(|it| it[at]).collect()));
                println!(
                    "| {driver:?} | {route} | {clients} | {fenced:.0} | {fenced_ratio:.2} | \
                     {guarded:.0} | {ratio:.2} |"
                );
            }
        }
    }
    Ok(())
}
