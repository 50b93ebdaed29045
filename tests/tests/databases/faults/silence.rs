//! A job's connection goes silent inside a statement, while new connections work.

use std::time::{Duration, Instant};

use fence_runtime::{Error, Fence, FenceCtx, RunError};
use fence_tests::{
    conformance,
    jobs::{free_soon, job},
    owner::Named,
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
    witness,
};
use futures_util::future::join_all;
use sqlx::{AssertSqlSafe, Executor, pool::PoolOptions};

use super::{drop_user, login, new_user};

conformance! { on postgres, mysql, mariadb: silence_fails_an_attempt_and_slowness_does_not }

const TTL: Duration = Duration::from_secs(5);
const WAYS: [&str; 5] = ["executor", "one row", "terminal", "read", "connection"];

/// Runs `sql` through one of the handles that a job has.
async fn send<D: TestDb>(ctx: &FenceCtx<D::Db, Named>, way: &str, sql: &str) -> Result<(), Error> {
    if way == "read" {
        let mut read = ctx.read().await?;
        let sent = read.executor().execute(AssertSqlSafe(sql)).await;
        assert_eq!(read.close().await.is_ok(), sent.is_ok());
        return Ok(sent.map(drop)?);
    }
    let mut tx = ctx.begin().await?;
    tx.executor().execute("INSERT INTO written VALUES (1)").await?;
    let insert = AssertSqlSafe(format!("INSERT INTO written SELECT 0 FROM ({sql}) s"));
    // The job ignores the error, and still commits nothing.
    match way {
        "executor" => drop(tx.executor().execute(AssertSqlSafe(sql)).await),
        "one row" => drop(sqlx::query(AssertSqlSafe(sql)).fetch_one(tx.executor()).await),
        "terminal" => _ = tx.terminal(sqlx::query(insert)).await?,
        _ => drop(D::run(tx.connection(), sql).await),
    }
    tx.commit().await
}

async fn run<D: TestDb>(
    fence: &Fence<D::Db>,
    lease: &str,
    way: &'static str,
    sql: &'static str,
) -> Result<(), RunError<Error>> {
    within(lease, fence.run(job(lease, |ctx| Box::pin(send::<D>(ctx, way, sql))).ttl(TTL))).await
}

/// The cases run side by side, because each takes about a TTL.
async fn silence_fails_an_attempt_and_slowness_does_not<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    witness::real_time(&db, TTL / 2).await;
    db.sql("CREATE TABLE written (n int)").await;
    let healthy = db.fence_as("healthy").await;

    // With `Swallow` the statement never arrives, and the idle connections are silent too.
    let silent = async |way: &'static str, mode: Option<Mode>| {
        let (proxy, through) = Proxy::before(&db, "a").await;
        let pool = PoolOptions::<D::Db>::new().connect_lazy_with(through);
        let builder = fence_tests::builder(pool.clone()).keeper_options(db.options("keeper"));
        let (fence, lease) = (builder.build().await.unwrap(), format!("{way}, {mode:?}"));
        match mode {
            Some(mode) => proxy.set_at("4711 AS n", mode),
            None => proxy.mute_at("4711 AS n"),
        }
        let (result, since) =
            tokio::join!(run::<D>(&fence, &lease, way, "SELECT 4711 AS n"), async {
                fence_tests::app::eventually("it is sent", async || !proxy.is_armed()).await;
                pool.set_connect_options(db.options("a"));
                Instant::now()
            });
        let (error, took) = (result.unwrap_err(), since.elapsed());
        assert!(error.to_string().contains("silent") && !error.is_unknown(), "{lease}: {error}");
        assert!(took < 2 * TTL, "{lease}: {took:?}");
        assert_eq!(free_soon(&healthy, &lease).await, 2);
    };
    let sleep = if D::NAME == "postgres" { "SELECT pg_sleep(8)" } else { "SELECT SLEEP(8)" };
    let slow = async |way| run::<D>(&healthy, way, way, sleep).await.unwrap();
    // Inside another user's routine, a MySQL session is missing from its own user's process list.
    let hidden = async {
        if D::NAME == "mysql" {
            db.sql("CREATE PROCEDURE slow() DO SLEEP(8)").await;
            let user = new_user(&db, 20).await;
            let pool = PoolOptions::<D::Db>::new().connect_lazy_with(login(&db, &user, "first"));
            let fence = fence_tests::builder(pool).build().await.unwrap();
            run::<D>(&fence, "hidden", "executor", "CALL slow()").await.unwrap();
            drop_user(&db, &user).await;
        }
    };
    let idle_read = job("idle", |ctx| {
        Box::pin(async {
            let mut read = ctx.read().await?;
            read.executor().execute("SELECT 1").await?;
            tokio::time::sleep(Duration::from_secs(8)).await;
            read.executor().execute("SELECT 1").await?;
            read.close().await
        })
    });
    tokio::join!(
        join_all(WAYS.map(|way| silent(way, Some(Mode::Swallow)))),
        join_all(["executor", "read"].map(|way| silent(way, None))),
        join_all(WAYS.map(slow)),
        hidden,
        async { healthy.run(idle_read.ttl(TTL)).await.unwrap() },
    );
    let committed = 4 + i64::from(D::NAME == "mysql");
    assert_eq!(db.int("SELECT count(*) FROM written WHERE n = 1").await, committed);
}
