//! Three real processes compete for one lease, while its owner is frozen or killed.
//!
//! Each owner writes its token into a row, and reads it back after a call to a provider. A lower
//! token there means that an earlier owner has written meanwhile.

use std::process::Stdio;

use fence_tests::process::{database_of_this_process, process};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    process::Child,
    time::timeout,
};

use super::*;

conformance! { on postgres, mysql, mariadb:
    no_owner_sees_a_write_of_an_earlier_one,
    control_with_an_ordinary_pool_sees_one,
}

const TTL: Duration = Duration::from_secs(1);
/// The provider's port, the worker's number, and whether it uses the fenced pool.
const SETTINGS: &str = "FENCE_TEST_POOL_WORKER";

async fn no_owner_sees_a_write_of_an_earlier_one<D: PoolDb>(db: D) {
    assert_eq!(late_writes(&db, true, 6).await, 0);
}

async fn control_with_an_ordinary_pool_sees_one<D: PoolDb>(db: D) {
    assert!(late_writes(&db, false, 2).await > 0);
}

/// A worker's call to the provider, which waits for a response.
struct Call {
    worker: usize,
    token: i64,
    /// The token in the row, or `None` after a failed query.
    seen: Option<i64>,
    socket: BufReader<TcpStream>,
}

struct Provider {
    listener: TcpListener,
    late_writes: usize,
}

impl Provider {
    /// Waits for a call, and answers all calls before it.
    async fn call(&mut self, is_wanted: impl Fn(&Call) -> bool) -> Call {
        loop {
            let (socket, _) = within("a worker calls", self.listener.accept()).await.unwrap();
            let mut socket = BufReader::new(socket);
            let mut line = String::new();
            _ = timeout(TTL, socket.read_line(&mut line)).await;
            let [worker, token, seen] = Vec::from_iter(line.split_whitespace())[..] else {
                continue;
            };
            let (worker, token) = (worker.parse().unwrap(), token.parse().unwrap());
            let call = Call { worker, token, seen: seen.parse().ok(), socket };
            self.late_writes += usize::from(call.seen.is_some_and(|seen| seen < call.token));
            if is_wanted(&call) {
                return call;
            }
        }
    }
}

fn signal(worker: &Child, signal: Signal) {
    kill_process(Pid::from_raw(worker.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
}

async fn late_writes<D: PoolDb>(db: &D, is_fenced: bool, faults: usize) -> usize {
    service(db).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut provider = Provider { listener, late_writes: 0 };
    let start = |number: usize| {
        let mut worker = process("fenced_pool::processes::a_worker", db.url());
        worker.env(SETTINGS, format!("{port} {number} {is_fenced}"));
        worker.stdout(Stdio::null()).spawn().unwrap()
    };
    let mut workers = Vec::from_iter((0..3).map(start));

    for fault in 0..faults {
        // The owner has a connection, and writes on it after the response.
        let old = provider.call(|call| call.seen == Some(call.token)).await;
        let is_killed = fault % 3 == 2;
        signal(&workers[old.worker], if is_killed { Signal::KILL } else { Signal::STOP });
        let (worker, token) = (old.worker, old.token);
        let mut new = provider.call(|call| call.token > token && call.seen.is_some()).await;
        drop(old.socket);
        if is_killed {
            workers[worker] = start(worker);
            continue;
        }
        signal(&workers[worker], Signal::CONT);
        provider.call(|call| call.token == token).await;
        // The old owner has tried its write. The new one reads the row again.
        _ = new.socket.write_all(b"read\n").await;
        let token = new.token;
        provider.call(|call| call.token >= token).await;
    }
    provider.late_writes
}

#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_worker() {
    let url = database_of_this_process();
    let work = async {
        if url.starts_with("mysql") {
            work::<InnoDb>(&url).await
        } else {
            work::<PostgresDb>(&url).await
        }
    };
    // It must not outlive a test that was killed.
    _ = timeout(Duration::from_secs(400), work).await;
}

async fn work<D: PoolDb>(url: &str) {
    let settings = std::env::var(SETTINGS).unwrap();
    let [port, number, is_fenced] = Vec::from_iter(settings.split(' '))[..] else { panic!() };
    let port: u16 = port.parse().unwrap();
    let number: usize = number.parse().unwrap();
    let is_fenced = is_fenced == "true";
    let builder = |pool| fence_tests::builder(pool).default_ttl(TTL);
    let fence = Service::<D>::new(PoolOptions::new(), url.parse().unwrap(), builder).await;
    loop {
        let service = fence.pool.clone();
        let sync = fence.job(LEASE, move |ctx| {
            Box::pin(async move {
                let pool = if is_fenced { ctx.fenced_pool().await? } else { service };
                while !ctx.is_lost() {
                    sync::<D>(&pool, port, number, ctx.fence_token().get()).await?;
                }
                anyhow::Ok(())
            })
        });
        let sync = sync.on_lost(OnLost::Signal).wait(HOUR);
        _ = fence.run(if is_fenced { sync.fenced_pool() } else { sync }).await;
    }
}

/// An existing helper, which ignores failed queries. It ends with a write and a call, whatever has
/// happened during its first call.
async fn sync<D: PoolDb>(
    pool: &PoolOf<D>,
    port: u16,
    worker: usize,
    token: i64,
) -> anyhow::Result<()> {
    let mut conn = pool.acquire().await?;
    let write = format!("UPDATE counters SET n = {token} WHERE id = 1");
    _ = D::send(&mut conn, &write).await;
    loop {
        let seen = D::send(&mut conn, READ).await.map_or("-".into(), |row| row.int().to_string());
        if call(port, format!("{worker} {token} {seen}\n")).await? != "read\n" {
            break;
        }
    }
    _ = D::send(&mut conn, &write).await;
    call(port, format!("{worker} {token} -\n")).await.map(drop)
}

async fn call(port: u16, request: String) -> anyhow::Result<String> {
    let mut socket = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?);
    socket.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    socket.read_line(&mut response).await?;
    Ok(response)
}
