//! The manual's recipes for fenced pools, on the real libraries. `tests/old_driver/recipes` has the
//! rest.
//!
//! `former/` has earlier recipes, which must keep working. Each module supplies the helper that its
//! recipe leaves to its reader.

use std::{
    collections::HashMap,
    sync::{
        LazyLock, Mutex,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use fence_runtime::{FenceCtx, FencedJob, fenced_job, testing};
use fence_tests::{
    conformance,
    pool_owner::PoolOwner,
    servers::{InnoDb, PostgresDb, TestDb},
    stepper::{Gate, within},
};
use tokio::sync::oneshot;

mod assertion;
mod completions;
mod pools;
mod spawned_loop;

const LEASE: &str = "accounts:trials";
const WRITE: &str = "UPDATE counters SET n = n + 1";
const SCRIPT: &str = "SELECT script FROM counters";

/// Lets a test pause the helper after its first write.
struct Script {
    pause: Gate,
    /// Whether a write on the held connection succeeds afterwards, and whether a new one opens.
    report: oneshot::Sender<[bool; 2]>,
}

/// By the number in the test's table.
static SCRIPTS: LazyLock<Mutex<HashMap<i64, Script>>> = LazyLock::new(Mutex::default);

fn script(number: i64) -> Option<Script> {
    SCRIPTS.lock().unwrap().remove(&number)
}

/// Checks a job through a takeover, and with the test kit. Its helper outlives it, as a spawned
/// task or a blocking thread does.
async fn assert_fenced<D: TestDb, J>(db: &D, job: impl Fn(String) -> J)
where
    J: FencedJob<Db = D::Db, Output = (), Error = anyhow::Error> + 'static,
{
    static NEXT: AtomicI64 = AtomicI64::new(0);
    let number = NEXT.fetch_add(1, Relaxed);
    db.sql("CREATE TABLE counters (n bigint, script bigint)").await;
    db.sql(format!("INSERT INTO counters VALUES (0, {number})")).await;
    let pause = Gate::new("after the first write");
    let (report, reported) = oneshot::channel();
    let script = Script { pause: pause.clone(), report };
    SCRIPTS.lock().unwrap().insert(number, script);
    let mut stale = tokio::spawn(db.fence_as("a").await.run(job(db.url().to_owned())));
    tokio::select! {
        () = pause.reached() => {}
        ended = &mut stale => panic!("{ended:?}"),
    }

    let fence = db.fence_as("b").await;
    db.expire(LEASE).await;
    let successor = PoolOwner::start(&fence, LEASE).await.unwrap();
    pause.open();
    assert_eq!(within("the helper ends", reported).await.unwrap(), [false, false]);
    assert!(stale.await.unwrap().unwrap_err().is_lost());
    assert_eq!(db.int("SELECT n FROM counters").await, 1);

    successor.end().await.unwrap();
    let fence = db.fence_as("c").await;
    fence.run(job(db.url().to_owned())).await.unwrap();
    assert_eq!(db.int("SELECT n FROM counters").await, 2);
    db.sql("DELETE FROM fenced_job_done").await;
    testing::assert_fenced(&fence, async || Ok(()), || job(db.url().to_owned())).await;
}

/// Runs `writes` after the takeover, in a task that outlives the job. It tries a write on a
/// connection that it holds, and then on one from the pool.
async fn after_takeover(number: i64, writes: impl Future<Output = [bool; 2]> + Send + 'static) {
    let Some(Script { pause, report }) = script(number) else { return };
    let task = tokio::spawn(async move {
        pause.stop().await;
        report.send(writes.await).unwrap();
    });
    task.await.unwrap();
}

mod sqlx08_innodb {
    use fence_runtime::sqlx as sqlx09;
    use fence_tests::{app::eventually, proxy::Proxy};

    use super::*;

    include!("former/sqlx08.rs");

    conformance! { on mysql, mariadb: a_takeover_stops_the_helper }

    async fn a_takeover_stops_the_helper(db: InnoDb) {
        assert_fenced(&db, trials).await;
    }

    async fn end_trials(pool: &sqlx::MySqlPool) -> sqlx::Result<()> {
        let mut conn = pool.acquire().await?;
        conn.execute(WRITE).await?;
        let number = sqlx::query_scalar(SCRIPT).fetch_one(&mut *conn).await?;
        let Some(Script { pause, report }) = script(number) else { return Ok(()) };
        let pool = pool.clone();
        let task = tokio::spawn(async move {
            pause.stop().await;
            let has_written = conn.execute(WRITE).await.is_ok();
            report.send([has_written, opens_a_session(&pool).await]).unwrap();
        });
        task.await.unwrap();
        Ok(())
    }

    /// The pool retries a rejected session, so a second connection shows the rejection.
    async fn opens_a_session(pool: &sqlx::MySqlPool) -> bool {
        let options = (*pool.connect_options()).clone();
        let server = format!("{}:{}", options.get_host(), options.get_port());
        let proxy = Proxy::to(server).await.unwrap();
        pool.set_connect_options(options.host("127.0.0.1").port(proxy.port()));
        tokio::select! {
            acquired = pool.acquire() => acquired.is_ok(),
            () = eventually("the pool retries", async || proxy.connections() > 1) => false,
        }
    }
}

/// The former job of `service.md`, with the repository of that page.
mod service {
    use fence_runtime::sqlx as sqlx09;
    use fence_tests::app::eventually;

    use super::*;

    include!("former/service.rs");

    /// Reports this stock for the product `a`, after the gate.
    struct Warehouse(i64, Option<Gate>);

    impl Warehouse {
        async fn stock(&self) -> Result<Vec<(String, i64)>> {
            if let Some(gate) = &self.1 {
                gate.stop().await;
            }
            Ok(vec![("a".to_owned(), self.0)])
        }
    }

    conformance! { on postgres:
        a_takeover_ends_a_waiting_write,
        a_rejected_session_reaches_no_helper,
    }

    /// The lease expires while the warehouse is asked, before the pool has a session.
    async fn a_rejected_session_reaches_no_helper(db: PostgresDb) {
        db.sql("CREATE TABLE products AS SELECT 'a' AS sku, 0::bigint AS stock").await;
        let answer = Gate::new("the warehouse's answer");
        let job = sync(Warehouse(1, Some(answer.clone())), db.url().to_owned());
        let stale = db.fence_as("a").await.start(job).await.unwrap();
        answer.reached().await;
        db.expire("stock:sync").await;
        let _successor = PoolOwner::start(&db.fence_as("b").await, "stock:sync").await.unwrap();
        answer.open();
        assert!(stale.await.unwrap_err().is_lost());
        assert_eq!(db.int("SELECT stock FROM products").await, 0);
    }

    async fn a_takeover_ends_a_waiting_write(db: PostgresDb) {
        db.sql("CREATE TABLE products AS SELECT 'a' AS sku, 0::bigint AS stock").await;
        let mut handler = db.session("handler").await;
        handler.ok("BEGIN; SELECT FROM products FOR UPDATE").await;
        let job = |stock| sync(Warehouse(stock, None), db.url().to_owned());
        let stale = db.fence_as("a").await.start(job(1)).await.unwrap();
        let waits = "SELECT count(*) FROM pg_stat_activity
                     WHERE datname = current_database() AND wait_event = 'transactionid'";
        eventually("the write waits", async || db.int(waits).await == 1).await;

        db.expire("stock:sync").await;
        let successor = PoolOwner::start(&db.fence_as("b").await, "stock:sync").await.unwrap();
        handler.ok("COMMIT").await;
        assert!(stale.await.unwrap_err().is_lost());
        assert_eq!(db.int("SELECT stock FROM products").await, 0);

        successor.end().await.unwrap();
        db.fence_as("c").await.run(job(2)).await.unwrap();
        assert_eq!(db.int("SELECT stock FROM products").await, 2);
    }
}

mod diesel_r2d2 {
    use diesel::{RunQueryDsl, dsl::sql, sql_types::BigInt};

    use super::*;

    include!("../../../../examples/drivers/diesel_pool.rs");

    conformance! { on postgres: a_takeover_stops_the_helper }

    async fn a_takeover_stops_the_helper(db: PostgresDb) {
        assert_fenced(&db, trials).await;
    }

    fn end_trials(pool: &r2d2::Pool<r2d2::ConnectionManager<PgConnection>>) -> anyhow::Result<()> {
        let mut conn = pool.get()?;
        conn.batch_execute(WRITE)?;
        let number = sql::<BigInt>(SCRIPT).get_result(&mut conn)?;
        let Some(Script { pause, report }) = script(number) else { return Ok(()) };
        tokio::runtime::Handle::current().block_on(pause.stop());
        let has_written = conn.batch_execute(WRITE).is_ok();
        // r2d2 retries a rejected session. Its timeout has the latest error, once there is one.
        let mut attempts = (0..50).map(|_| pool.get_timeout(Duration::from_secs(1)));
        let decided = attempts.find_map(|attempt| match attempt {
            Ok(_) => Some(true),
            Err(error) => error.to_string().contains("has lost its lease").then_some(false),
        });
        report.send([has_written, decided.unwrap()]).unwrap();
        Ok(())
    }
}

#[test]
fn the_tested_dependencies_are_the_printed_ones() {
    let page = include_str!("../../../../fence-runtime/docs/other_drivers.md");
    for manifest in [
        include_str!("../../../old_driver/recipes/mysql/Cargo.toml"),
        include_str!("../../../old_driver/recipes/sea_orm_1/Cargo.toml"),
    ] {
        let manifest = manifest.replace("../../../../", "../fence/");
        let table = manifest.split("\n\n").find(|table| table.starts_with("[dependencies]"));
        assert!(page.contains(&format!("```toml\n{}\n```", table.unwrap())), "{manifest}");
    }
}
