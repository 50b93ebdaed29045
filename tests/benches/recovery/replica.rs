//! A replica with one job of each kind. Each job works for 100 ms, writes a row, and repeats that.

use std::time::{Duration, UNIX_EPOCH};

use fence_runtime::{Fence, Work};
use fence_tests::{
    app::on,
    jobs::{Job, job},
    parked::HOUR,
    servers::{TestDb, isolation},
};
use sqlx::Pool;
use tokio::{io::AsyncReadExt, time::sleep};

pub const KINDS: [&str; 5] = ["scheduled", "once", "continuous", "run with wait", "advisory lock"];
const WORK: Duration = Duration::from_millis(100);
/// As a scheduler's default poll interval.
const LOCK_INTERVAL: Duration = Duration::from_secs(1);

pub async fn serve<D: TestDb>(url: &str, name: &str, ttl: Duration) {
    let [scheduled, once, continuous, waiting, locked] = KINDS;
    let name: &'static str = name.to_owned().leak();
    let pool = Pool::<D::Db>::connect(url).await.unwrap();
    let builder = Fence::builder(pool.clone()).isolation(isolation()).default_ttl(ttl);
    let fence = builder.build().await.unwrap();
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO);
    let scheduler = fence
        .scheduler()
        .job(move || writer::<D>(scheduled, name).work(yearly.clone()))
        .job(move || writer::<D>(once, name).work(Work::once("import")))
        .continuous(move || writer::<D>(continuous, name));
    scheduler.spawn();
    tokio::spawn(fence.run(writer::<D>(waiting, name).wait(HOUR)));
    tokio::spawn(async move {
        loop {
            _ = under_lock::<D>(&pool, locked, name, ttl).await;
            sleep(LOCK_INTERVAL).await;
        }
    });
    _ = tokio::io::stdin().read(&mut [0]).await;
    fence.shutdown(ttl).await;
}

fn insert(kind: &str, replica: &str) -> String {
    let millis = UNIX_EPOCH.elapsed().unwrap().as_millis();
    format!("INSERT INTO writes (kind, replica, millis) VALUES ('{kind}', '{replica}', {millis})")
}

fn writer<D: TestDb>(
    kind: &'static str,
    replica: &'static str,
) -> Job<'static, D::Db, (), anyhow::Error> {
    job(kind, move |ctx| {
        Box::pin(async move {
            while !ctx.is_stopping() {
                sleep(WORK).await;
                let insert = insert(kind, replica);
                ctx.transaction(async |tx| anyhow::Ok(on::<D>(tx.executor(), &insert).await?))
                    .await?;
            }
            Ok(())
        })
    })
}

/// The server ends the lock's session after `ttl` of silence, or a frozen holder would keep it.
/// The job checks that session before each piece of work.
async fn under_lock<D: TestDb>(
    pool: &Pool<D::Db>,
    kind: &str,
    replica: &str,
    ttl: Duration,
) -> anyhow::Result<()> {
    let seconds = ttl.as_secs();
    let (timeout, lock) = match D::NAME {
        "postgres" => {
            (format!("SET idle_session_timeout = '{seconds}s'"), "pg_try_advisory_lock(1)::int")
        }
        _ => (format!("SET wait_timeout = {seconds}"), "GET_LOCK(DATABASE(), 0)"),
    };
    let mut session = pool.acquire().await?.detach();
    D::run(&mut session, &timeout).await?;
    while D::run(&mut session, &format!("SELECT {lock}")).await?.int() == 0 {
        sleep(LOCK_INTERVAL).await;
    }
    loop {
        D::run(&mut session, "SELECT 1").await?;
        sleep(WORK).await;
        D::run(&mut *pool.acquire().await?, &insert(kind, replica)).await?;
    }
}
