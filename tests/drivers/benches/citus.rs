//! The time of a step on Citus, beside a plain transaction with the same write.
//!
//! `cargo bench -p fence-tests-drivers --features citus --bench citus`

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use fence_runtime::{
    Fence, Work,
    sqlx::{Connection, PgConnection, Postgres, query},
};
use fence_tests::{jobs::job, log};
use fence_tests_drivers::citus::Citus;
use futures_util::future::try_join_all;

const ROUNDS: usize = 5;
const WRITES: u32 = 100;

async fn write(conn: &mut PgConnection, accounts: &[i64]) -> Result<()> {
    for account in accounts {
        query("INSERT INTO ledger VALUES ($1, 1)").bind(account).execute(&mut *conn).await?;
    }
    Ok(())
}

/// Prepared statements on a connection that stays checked out.
async fn plain(citus: &Citus, accounts: &[i64]) -> Result<()> {
    let mut conn = citus.pool.acquire().await?;
    for _ in 0..WRITES {
        let mut tx = conn.begin().await?;
        write(&mut tx, accounts).await?;
        tx.commit().await?;
    }
    Ok(())
}

async fn steps(fence: &Fence<Postgres>, accounts: &[i64]) -> Result<()> {
    let accounts = accounts.to_vec();
    let work = job(log::lease("client"), move |ctx| {
        Box::pin(async move {
            for step in 0..WRITES {
                ctx.step(step.to_string(), async |tx| write(tx.connection(), &accounts).await)
                    .await?;
            }
            anyhow::Ok(())
        })
    });
    fence.run(work.work(Work::once("bench"))).await.map_err(|error| anyhow!("{error}"))
}

/// The time of one write, while so many clients run at once.
async fn measure(clients: usize, client: impl AsyncFn() -> Result<()>) -> Result<Duration> {
    let started = Instant::now();
    try_join_all((0..clients).map(|_| client())).await?;
    Ok(started.elapsed() / WRITES)
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

#[tokio::main]
async fn main() -> Result<()> {
    let citus = Citus::open().await;
    let fence = citus.builder().fenced_connections(8).migrate().build().await?;
    let accounts = [citus.account_on(0).await, citus.account_on(1).await];
    println!("| workers written | clients | plain transaction | step |\n|---|---|---|---|");
    for (workers, clients) in [(1, 1), (2, 1), (1, 8), (2, 8)] {
        let accounts = &accounts[..workers];
        let mut of_plain = Vec::new();
        let mut of_steps = Vec::new();
        for _ in 0..ROUNDS {
            of_plain.push(measure(clients, async || plain(&citus, accounts).await).await?);
            of_steps.push(measure(clients, async || steps(&fence, accounts).await).await?);
            citus.recover().await;
        }
        println!("| {workers} | {clients} | {:.1?} | {:.1?} |", median(of_plain), median(of_steps));
    }
    Ok(())
}
