//! Three real processes pay out, while they are killed, frozen and cut off at their commits.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Stdio,
    time::Duration,
};

use fence_tests::{
    conformance,
    process::{database_of_this_process, process},
    proxy::{Mode, Proxy},
    servers::{InnoDb, PostgresDb, SqliteDb},
};
#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};
use sqlx::Pool;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    process::Child,
    time::{Instant, sleep, timeout},
};

use super::*;

conformance! { on postgres, pgbouncer, sqlite, mysql, mariadb:
    every_debit_and_line_exists_once,
}

mod control {
    fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
        a_control_without_steps_debits_twice,
    }
    use super::a_control_without_steps_debits_twice;
}

const TTL: Duration = Duration::from_secs(2);
const LINES: i64 = 2;
/// The bank's port, the worker's number, and whether it uses steps.
const SETTINGS: &str = "FENCE_TEST_PAYOUTS";
const POOLED: &str = "FENCE_TEST_PAYOUTS_POOLED";

async fn every_debit_and_line_exists_once<D: TestDb>(db: D) {
    // Each kind of fault happens at least once.
    const PAYOUTS: i64 = 200;
    let keys = pay_out(&db, PAYOUTS, true).await;
    let lines = |id| (0..LINES).map(move |line| format!("line {id} {line}"));
    let mut expected =
        Vec::from_iter((0..PAYOUTS).flat_map(|id| lines(id).chain([format!("debit {id}")])));
    let mut found = entries(&db).await;
    [&mut expected, &mut found].into_iter().for_each(|names| names.sort());
    assert_eq!(found, expected);
    assert!(keys.values().all(|keys| keys.len() == 1), "{keys:?}");
    assert_eq!(BTreeSet::from_iter(keys.values().flatten()).len() as i64, PAYOUTS);
    assert_eq!(db.int(format!("SELECT ({RECORDS}) + count(*) FROM fenced_job_work")).await, 0);
}

async fn a_control_without_steps_debits_twice<D: TestDb>(db: D) {
    pay_out(&db, 12, false).await;
    assert!(db.int("SELECT count(*) FROM entries WHERE name LIKE 'debit%'").await > 12);
}

struct Worker {
    process: Child,
    /// SQLite has none.
    proxy: Option<Proxy>,
    start: Box<dyn Fn() -> Child>,
    killed_at: Option<Instant>,
    frozen_until: Option<Instant>,
    dies_at_commit: bool,
}

impl Worker {
    async fn start<D: TestDb>(db: &D, settings: String) -> Self {
        let (mut url, mut proxy) = (db.url().to_owned(), None);
        if D::NAME != "sqlite" {
            let server = url.rsplit('@').next().unwrap().split('/').next().unwrap().to_owned();
            let proxy = proxy.insert(Proxy::to(&server).await.unwrap());
            // A severed request arrives at once.
            proxy.deliver();
            url = url.replace(&server, &format!("127.0.0.1:{}", proxy.port()));
            url.push(if url.contains('?') { '&' } else { '?' });
            url += if D::NAME == "mysql" { "ssl-mode=disabled" } else { "sslmode=disable" };
        }
        let is_pooled = db.is_pooled();
        let start = Box::new(move || {
            let mut worker = process("steps::processes::a_worker", &url);
            worker.envs(is_pooled.then_some((POOLED, "1")));
            worker.env(SETTINGS, &settings).stdout(Stdio::null()).spawn().unwrap()
        });
        Self {
            process: start(),
            proxy,
            start,
            killed_at: None,
            frozen_until: None,
            dies_at_commit: false,
        }
    }

    #[cfg(unix)]
    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.process.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    async fn restart(&mut self) {
        self.process.kill().await.unwrap();
        (self.process, self.frozen_until) = ((self.start)(), None);
    }

    async fn tick(&mut self) {
        assert!(self.process.try_wait().unwrap().is_none(), "a worker has ended");
        if self.killed_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.restart().await;
        }
        #[cfg(unix)]
        if self.frozen_until.take_if(|at| *at <= Instant::now()).is_some() {
            self.signal(Signal::CONT);
        }
        if let Some(proxy) = self.proxy.as_ref().filter(|proxy| proxy.mode() == Mode::Cut) {
            proxy.cut().await;
        }
    }
}

/// Plays the bank, and disturbs a worker while it waits for a transfer. Returns each payout's keys.
async fn pay_out<D: TestDb>(
    db: &D,
    payouts: i64,
    has_steps: bool,
) -> BTreeMap<i64, BTreeSet<String>> {
    fence_with_entries(db).await;
    let rows = Vec::from_iter((0..payouts).map(|id| format!("({id}, 0)"))).join(", ");
    db.sql("CREATE TABLE payouts (id integer PRIMARY KEY, paid integer)").await;
    db.sql(format!("INSERT INTO payouts VALUES {rows}")).await;
    let bank = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, mut workers) = (bank.local_addr().unwrap().port(), Vec::new());
    for number in 0..3 {
        workers.push(Worker::start(db, format!("{port} {number} {has_steps}")).await);
    }
    let (mut rng, mut keys) = (fence_tests::seeded_rng(), BTreeMap::<_, BTreeSet<_>>::new());
    let (mut faults, mut next_fault) = (0, 5);
    loop {
        for worker in &mut workers {
            worker.tick().await;
        }
        // Holds the last payouts back, so that a frozen worker wakes while there is work.
        if keys.len() as i64 > payouts - 10 && workers.iter().any(|it| it.frozen_until.is_some()) {
            sleep(Duration::from_millis(20)).await;
            continue;
        }
        let Ok(accepted) = timeout(Duration::from_millis(20), bank.accept()).await else {
            let is_called = keys.len() as i64 == payouts;
            if is_called && db.int("SELECT count(*) FROM payouts WHERE paid = 0").await == 0 {
                assert!(faults >= payouts / 20, "{faults} faults");
                return keys;
            }
            continue;
        };
        // The worker may be frozen or dead.
        let (mut call, mut text) = (accepted.unwrap().0, String::new());
        let _ = timeout(TTL / 4, call.read_to_string(&mut text)).await;
        let [number, id, key] = Vec::from_iter(text.split(' '))[..] else { continue };
        let worker = &mut workers[number.parse::<usize>().unwrap()];
        if key == "commits" {
            let _ = call.write_all(b"ok").await;
            if std::mem::take(&mut worker.dies_at_commit) {
                worker.restart().await;
            }
            continue;
        }
        keys.entry(id.parse().unwrap()).or_default().insert(key.to_owned());
        if keys.len() >= next_fault {
            match (faults % 5, &worker.proxy) {
                (0, _) => worker.restart().await,
                // Windows has no signal that freezes a process, so it gets a fault at COMMIT.
                #[cfg(unix)]
                (1, _) => {
                    worker.signal(Signal::STOP);
                    worker.frozen_until = Some(Instant::now() + TTL * 3 / 2);
                }
                (2, _) => {
                    worker.killed_at = Some(Instant::now() + Duration::from_millis(rng.u64(..100)))
                }
                (3, Some(proxy)) => proxy.sever_at(D::COMMIT, Mode::Pass),
                (_, Some(proxy)) => proxy.set_at(D::COMMIT, Mode::Cut),
                (_, None) => worker.dies_at_commit = true,
            }
            (faults, next_fault) = (faults + 1, next_fault + rng.usize(8..18));
        }
        let _ = call.write_all(b"ok").await;
    }
}

/// The process that [`Worker`] starts.
#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_worker() {
    let url = database_of_this_process();
    let work = async {
        match &url[..5] {
            "postg" => work::<PostgresDb>(&url).await,
            "mysql" => work::<InnoDb>(&url).await,
            _ => work::<SqliteDb>(&url).await,
        }
    };
    // It must not outlive a test that was killed.
    let _ = timeout(Duration::from_secs(400), work).await;
}

async fn work<D: TestDb>(url: &str) {
    let settings = std::env::var(SETTINGS).unwrap();
    let [port, number, has_steps] = Vec::from_iter(settings.split(' '))[..] else { panic!() };
    let bank = Bank { port: port.parse().unwrap(), worker: number.parse().unwrap() };
    let (pool, has_steps) = (Pool::<D::Db>::connect_lazy(url).unwrap(), has_steps == "true");
    let fence = loop {
        let mut builder = fence_tests::builder(pool.clone()).default_ttl(TTL);
        if std::env::var_os(POOLED).is_some() {
            builder = builder.transaction_pooler();
        }
        match builder.build().await {
            Ok(fence) => break fence,
            Err(_) => sleep(TTL / 20).await,
        }
    };
    let open = || async {
        let sql = "SELECT id FROM payouts WHERE paid = 0";
        let rows = D::run(&mut *pool.acquire().await?, sql).await.map_err(anyhow::Error::msg)?;
        let ids = rows.values.into_iter().flatten().flatten();
        anyhow::Ok(Vec::from_iter(ids.map(|id| id.parse::<i64>().unwrap())))
    };
    let pay = |id: i64| {
        let job = job(format!("account:{}", id % 150), move |ctx| {
            Box::pin(pay::<D>(ctx, bank, id, has_steps))
        });
        job.work(Work::once(format!("payout:{id}")).backoff(TTL / 40, TTL / 4))
    };
    let scheduler = fence.scheduler().each(open, pay).concurrency(3).poll_interval(TTL / 20);
    scheduler.run().await;
}

#[derive(Clone, Copy)]
struct Bank {
    port: u16,
    worker: usize,
}

impl Bank {
    async fn call(self, id: i64, key: &str) -> anyhow::Result<()> {
        let mut bank = TcpStream::connect(("127.0.0.1", self.port)).await?;
        bank.write_all(format!("{} {id} {key}", self.worker).as_bytes()).await?;
        bank.shutdown().await?;
        Ok(bank.read_u16().await.map(drop)?)
    }
}

async fn pay<D: TestDb>(ctx: &Ctx<D>, bank: Bank, id: i64, has_steps: bool) -> anyhow::Result<()> {
    let debit = format!("debit {id}");
    if has_steps {
        ctx.step("debit", async |tx| {
            add::<D>(tx, &debit).await?;
            if D::NAME == "sqlite" { bank.call(id, "commits").await } else { Ok(()) }
        })
        .await?;
        ctx.effect("transfer", async |key| bank.call(id, key).await).await?;
        ctx.batches("lines", 0, async |tx, line: i64| {
            add::<D>(tx, &format!("line {id} {line}")).await?;
            anyhow::Ok(Some(line + 1).filter(|next| *next < LINES))
        })
        .await?;
    } else {
        ctx.transaction(async |tx| add::<D>(tx, &debit).await).await?;
        bank.call(id, &ctx.work_idempotency_key("transfer")?).await?;
    }
    let paid = AssertSqlSafe(format!("UPDATE payouts SET paid = 1 WHERE id = {id} AND paid = 0"));
    ctx.complete(async |tx| tx.terminal(sqlx::query(paid)).await).await?;
    Ok(())
}
