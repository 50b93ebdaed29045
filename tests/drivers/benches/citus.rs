//! The time of a step on Citus, beside a plain transaction with the same write: on a quiet cluster,
//! and beside 100 unrelated commits a second.
//!
//! `cargo bench -p fence-tests-drivers --features citus --bench citus`

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use fence_runtime::{
    Fence, Work,
    sqlx::{Connection, PgConnection, Postgres, query},
};
use fence_tests::{citus::Citus, jobs::job, log};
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

/// Another application, which commits on both workers 25 times a second.
async fn write_meanwhile(citus: &Citus, accounts: &[i64]) -> Result<()> {
    let mut conn = PgConnection::connect(&citus.url).await?;
    let mut ticks = tokio::time::interval(Duration::from_millis(40));
    loop {
        ticks.tick().await;
        let mut tx = conn.begin().await?;
        write(&mut tx, accounts).await?;
        tx.commit().await?;
    }
}

async fn compare(name: &str, citus: &Citus, fence: &Fence<Postgres>, all: &[i64]) -> Result<()> {
    for (workers, clients) in [(1, 1), (2, 1), (1, 8), (2, 8)] {
        let accounts = &all[..workers];
        let mut of_plain = Vec::new();
        let mut of_steps = Vec::new();
        for _ in 0..ROUNDS {
            of_plain.push(measure(clients, async || plain(citus, accounts).await).await?);
            of_steps.push(measure(clients, async || steps(fence, accounts).await).await?);
            citus.recover().await;
        }
        let times = format!("{:.1?} | {:.1?}", median(of_plain), median(of_steps));
        println!("| {name} | {workers} | {clients} | {times} |");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let citus = Citus::open().await;
    let fence = citus.builder().fenced_connections(8).migrate().build().await?;
    let accounts = [citus.account_on(0).await, citus.account_on(1).await];
    println!("| cluster | workers written | clients | plain transaction | step |");
    println!("|---|---|---|---|---|");
    compare("quiet", &citus, &fence, &accounts).await?;
    let writers = try_join_all((0..4).map(|_| write_meanwhile(&citus, &accounts)));
    tokio::select! {
        compared = compare("busy", &citus, &fence, &accounts) => compared,
        failed = writers => failed.map(drop),
    }
}
