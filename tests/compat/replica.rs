//! One replica of a service. `.ci/compat` compiles it against the format 2 release and
//! against the working tree, so it may use only that release's API.

use std::{error::Error as StdError, time::Duration};

use fence_runtime::{Backend, Error, Fence, FenceCtx, FencedJob, LeaseName, RunError, fenced_job};
use sqlx::{AssertSqlSafe, Executor, MySql, Pool, Postgres, Sqlite, migrate::Migrate};

type Reply = Result<String, Box<dyn StdError>>;

/// With `hold`, waits for a line of input before it writes.
#[fenced_job(lease = "billing", once = "{month}", ttl = "1h", renew = "100ms", on_lost = "signal")]
async fn bill<DB: Backend>(ctx: &FenceCtx<DB>, month: String, hold: bool) -> Result<i64, Error> {
    if hold {
        println!("holding");
        tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await.unwrap();
    }
    let insert = AssertSqlSafe(format!("INSERT INTO bills VALUES ('{month}')"));
    ctx.complete(async |tx| tx.terminal(sqlx::query(insert)).await).await?;
    Ok(ctx.fence_token().get())
}

#[fenced_job(lease = "yearly:{name}", every = "365d", offset = "3h")]
async fn yearly<DB: Backend>(ctx: &FenceCtx<DB>, name: String) -> Result<i64, Error> {
    Ok(ctx.fence_token().get())
}

async fn serve<DB: Backend<Connection: Migrate>>(url: &str, command: &str, value: &str) -> Reply
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let pool = Pool::<DB>::connect_lazy(url)?;
    if command == "sql" {
        let rows = pool.fetch_all(AssertSqlSafe(value)).await?;
        pool.close().await;
        return Ok(format!("{} rows", rows.len()));
    }
    let builder = Fence::builder(pool);
    #[cfg(feature = "tree")]
    let builder = builder.isolation(fence_runtime::Isolation::ReadCommitted);
    let fence = builder.receipts().migrate().build().await?;
    let lease = LeaseName::new("billing")?;
    match command {
        "pause" => fence.pause(&lease, value).await?,
        "resume" => fence.resume(&lease).await?,
        "revoke" => drop(fence.revoke(&lease, Duration::from_secs(30)).await?),
        _ => {
            let job = match command {
                "yearly" => yearly(value.to_owned()).boxed(),
                _ => bill(value.to_owned(), command == "hold").boxed(),
            };
            return Ok(match fence.run(job).await {
                Ok(token) => format!("token {token}"),
                Err(RunError::Contended(_)) => "contended".into(),
                Err(RunError::Done(_)) => "done".into(),
                Err(RunError::Paused(_)) => "paused".into(),
                Err(RunError::Lost { .. }) => "lost".into(),
                Err(other) => other.to_string(),
            });
        }
    }
    Ok("ok".into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let [url, command, value] = [1, 2, 3].map(|n| std::env::args().nth(n).unwrap_or_default());
    let reply = match url.split(':').next() {
        Some("sqlite") => serve::<Sqlite>(&url, &command, &value).await,
        Some("mysql" | "mariadb") => serve::<MySql>(&url, &command, &value).await,
        _ => serve::<Postgres>(&url, &command, &value).await,
    };
    println!("{}", reply.unwrap_or_else(|error| error.to_string()));
}
