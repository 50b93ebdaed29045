//! A service with a scheduler, history and a protected table. `.ci/compat` compiles it
//! against the format 5 release and the working tree, so it may use only that release's API.
//!
//! Usage: `scheduler URL HOLDER COMMAND [ARGUMENTS…]`

use std::{
    future::{pending, ready},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Result, bail};
use fence_runtime::{
    Admin, Backend, Fence, FenceCtx, LeaseName, Protect,
    admin::{HistoryOutcome, HistoryQuery},
    fenced_job,
};
use sqlx::{AssertSqlSafe, Executor, MySql, Postgres, Sqlite, migrate::Migrate, pool::PoolOptions};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Service<'a, DB: Backend> {
    holder: &'a str,
    admin: Admin<DB>,
}

/// An `idle` tenant has nothing due, so a trigger starts an extra run. For other tenants,
/// `catch_up` covers a longer stall than any timeout allows.
fn cron(tenant: &str) -> &'static str {
    if tenant.starts_with("idle") { "17 3 29 2 *" } else { "*/2 * * * * *" }
}

/// Fails for `fails-on-<holder>` and `owed-on-<holder>`, and hangs for `hangs-on-<holder>`.
#[fenced_job(
    lease = "billing:{tenant}", ttl = "1h",
    cron = cron(tenant), tz = "UTC", catch_up = 100, backoff = "100ms..100ms"
)]
async fn bill<DB: Backend>(
    ctx: &FenceCtx<DB>,
    service: &Service<'_, DB>,
    tenant: &str,
) -> Result<()> {
    let Service { holder, admin } = service;
    match tenant.strip_suffix(holder) {
        Some("fails-on-" | "owed-on-") => {
            admin.pause(ctx.lease_name(), "leaves the retry to the other version").await?;
            bail!("the bank's reply: ü");
        }
        Some("hangs-on-") => {
            ctx.progress("hanging").await?;
            pending().await
        }
        _ => {}
    }
    let (kind, period) = match (ctx.period(), ctx.rerun_id()) {
        (Ok(period), None) => ("occurrence", [period.previous(), period.at()]),
        (Ok(period), Some(_)) => ("rerun", [period.previous(), period.at()]),
        (Err(_), _) => ("extra", [UNIX_EPOCH; 2]),
    };
    let [previous, due] = period.map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_micros());
    let (lease, token, attempt) = (ctx.lease_name(), ctx.fence_token(), ctx.attempt().unwrap_or(0));
    let insert = AssertSqlSafe(format!(
        "INSERT INTO invoices VALUES \
         ('{tenant}', '{lease}', {token}, '{holder}', '{kind}', {attempt}, {previous}, {due})"
    ));
    ctx.complete(async |tx| tx.terminal(sqlx::query(insert)).await).await?;
    Ok(())
}

/// Runs until SIGTERM.
async fn schedule<DB: Backend>(fence: Fence<DB>, holder: &str, tenants: &[&str]) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let service = Service { holder, admin: fence.admin() };
    let scheduler = fence
        .scheduler()
        .each(|| ready(anyhow::Ok(tenants)), |tenant| bill(&service, tenant))
        .poll_interval(POLL_INTERVAL);
    println!("started");
    let shutdown = async {
        terminate.recv().await;
        fence.shutdown(TIMEOUT).await
    };
    let ((), unfinished) = tokio::join!(scheduler.run(), shutdown);
    anyhow::ensure!(unfinished.is_empty(), "the shutdown left {unfinished:?}");
    Ok(())
}

async fn operate<DB: Backend>(admin: Admin<DB>, action: &str, tenant: &str) -> Result<()> {
    let lease = LeaseName::new(format!("billing:{tenant}"))?;
    let report = admin.lease(&lease).await?;
    let Some((health, job)) = report.and_then(|mut it| Some((it.health, it.jobs.pop()?))) else {
        bail!("{lease} has no job");
    };
    match action {
        "status" => {
            let error = job.last_error.unwrap_or_default();
            println!("{} after attempt {}, {error}", job.health, job.attempts);
        }
        "health" => println!("{health}"),
        "retire" => admin.retire(&lease, None, "test").await?,
        "resume" => admin.resume(&lease, "test").await?,
        "trigger" => drop(admin.trigger(&lease, None, "test").await?),
        "rerun" => {
            let query = HistoryQuery::new().lease(&lease).outcomes(&[HistoryOutcome::Succeeded]);
            let oldest = admin.history(&query).await?.entries.pop().and_then(|run| run.work_key);
            admin.rerun(&lease, None, &oldest.unwrap_or_default(), "test").await?;
        }
        _ => bail!("unknown command {action}"),
    }
    Ok(())
}

async fn serve<DB>(url: &str, holder: &str, command: &[&str]) -> Result<()>
where
    DB: Backend<Connection: Migrate>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let pool = PoolOptions::<DB>::new()
        .acquire_timeout(TIMEOUT)
        .after_connect(|conn, _| {
            Box::pin(async move {
                if DB::NAME == "SQLite" {
                    let pragma = format!("PRAGMA busy_timeout = {}", TIMEOUT.as_millis());
                    conn.execute(AssertSqlSafe(pragma)).await?;
                }
                Ok(())
            })
        })
        .connect_lazy(url)?;
    let builder = Fence::builder(pool.clone())
        .holder(holder)
        .response_timeout(TIMEOUT)
        .history(Duration::from_hours(24))
        .protect(Protect::table("invoices").lease("billing:{tenant}"));
    match *command {
        ["migrate"] => drop(builder.migrate().build().await?),
        ["pending"] => print!("{}", builder.protection_sql().await?.join("\n")),
        ["schedule", ref tenants @ ..] => schedule(builder.build().await?, holder, tenants).await?,
        ["sql", sql] => println!("{} rows", pool.fetch_all(AssertSqlSafe(sql)).await?.len()),
        ["await", query] => {
            let has_row = async {
                while pool.fetch_all(AssertSqlSafe(query)).await?.is_empty() {
                    sleep(POLL_INTERVAL).await;
                }
                anyhow::Ok(())
            };
            timeout(TIMEOUT, has_row).await??;
        }
        [action, tenant] => operate(builder.build().await?.admin(), action, tenant).await?,
        _ => bail!("unknown command {command:?}"),
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = std::env::args().collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [_, url, holder, command @ ..] = &arguments[..] else { bail!("too few arguments") };
    match url.split(':').next() {
        Some("sqlite") => serve::<Sqlite>(url, holder, command).await,
        Some("mysql" | "mariadb") => serve::<MySql>(url, holder, command).await,
        _ => serve::<Postgres>(url, holder, command).await,
    }
}
