//! A process that a platform's cron starts: it runs what is due, and exits. Here it is invoked
//! twice, and its mailer throttles one account statement and refuses another.
//!
//! Run it with `cargo run --example platform_cron`.

use std::time::Duration;

use fence_runtime::{Fence, FenceCtx, admin::UnfinishedQuery, fenced_job};
use sqlx::{Sqlite, SqlitePool, query, query_as, sqlite::SqliteConnectOptions};

/// The mailer's key derives from the lease's name, which therefore has a random `reference`. After
/// a restore, a new row can get the `id` of a lost one, and the mailer would take it for a repeat.
const TABLES: &str = "
    CREATE TABLE statements (
        id integer PRIMARY KEY,
        reference text NOT NULL UNIQUE DEFAULT (hex(randomblob(16))),
        account int,
        receipt text);
    INSERT INTO statements (account) VALUES (1), (2), (3)";
const OPEN: &str = "SELECT reference, account FROM statements WHERE receipt IS NULL";
const MARK_SENT: &str = "UPDATE statements SET receipt = $2 WHERE reference = $1";
const THROTTLE: Duration = Duration::from_millis(200);

#[fenced_job(lease = "statement:{reference}", once = "send", backoff = "1m..30m", max_attempts = 5)]
async fn send_statement(
    ctx: &FenceCtx<Sqlite>,
    mailer: Mailer,
    reference: String,
    account: i64,
) -> anyhow::Result<()> {
    let mail = ctx.effect("mail", async |key| match mailer.send(key, account) {
        Response::Sent(receipt) => Ok(receipt),
        Response::Throttled(delay) => Err(ctx.postpone(delay).into()),
        Response::Refused(why) => Err(ctx.give_up(anyhow::anyhow!(why))),
    });
    let receipt = mail.await?;
    let sent = query(MARK_SENT).bind(&reference).bind(receipt);
    ctx.complete(async |tx| tx.terminal(sent).await).await?;
    Ok(())
}

/// All that the process does. Two of them may overlap, and then share the work.
async fn invoke(pool: &SqlitePool, mailer: Mailer) -> anyhow::Result<()> {
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let open = || query_as(OPEN).fetch_all(pool);
    let send = |(reference, account): (String, i64)| send_statement(mailer, reference, account);
    let scheduler = fence.scheduler().each(open, send);
    let scheduler = scheduler.on_given_up(|it| println!("given up: {}, {}", it.lease, it.error));
    let counts = scheduler.run_due().await;
    fence.shutdown(Duration::from_secs(5)).await;

    let counts = counts?;
    println!(
        "{} sent, {} postponed, {} given up",
        counts.succeeded, counts.postponed, counts.given_up
    );
    Ok(())
}

/// A mock. A real mailer should send only once for each key.
#[derive(Clone, Copy)]
struct Mailer {
    is_busy: bool,
}

enum Response {
    Sent(String),
    Throttled(Duration),
    /// A retry would fail too.
    Refused(&'static str),
}

impl Mailer {
    fn send(self, key: &str, account: i64) -> Response {
        match account {
            2 if self.is_busy => Response::Throttled(THROTTLE),
            3 => Response::Refused("the mailbox is closed"),
            _ => Response::Sent(format!("receipt {key}")),
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("statements.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    invoke(&pool, Mailer { is_busy: true }).await?;
    tokio::time::sleep(2 * THROTTLE).await;
    invoke(&pool, Mailer { is_busy: false }).await?;

    let admin = fence_runtime::Admin::builder(pool).build().await?;
    for work in admin.unfinished(&UnfinishedQuery::new()).await?.work {
        println!("unfinished: {}", work.lease);
    }
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || {
        Ok(sqlx::raw_sql("UPDATE statements SET receipt = NULL").execute(&pool).await.map(drop)?)
    };
    let (reference, account): (String, i64) = query_as(OPEN).fetch_one(&pool).await?;
    let job = || send_statement(Mailer { is_busy: false }, reference.clone(), account);
    assert_fenced(&fence, setup, job).await;
    Ok(())
}

/// The second database is the first one, restored to the time before its statements.
#[cfg(test)]
#[tokio::test]
async fn a_statement_with_the_id_of_a_lost_one_gets_a_new_key() -> anyhow::Result<()> {
    let mut receipts = Vec::<String>::new();
    for _ in 0..2 {
        let directory = tempfile::tempdir()?;
        let options = SqliteConnectOptions::new().filename(directory.path().join("statements.db"));
        let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
        sqlx::raw_sql(TABLES).execute(&pool).await?;
        invoke(&pool, Mailer { is_busy: false }).await?;
        let receipt = sqlx::query_scalar("SELECT receipt FROM statements WHERE id = 1");
        receipts.push(receipt.fetch_one(&pool).await?);
    }
    assert_ne!(receipts[0], receipts[1]);
    Ok(())
}
