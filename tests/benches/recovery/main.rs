//! How long each kind of job pauses when its replica is killed, frozen or stopped, beside a job
//! under an advisory lock.
//!
//! `cargo bench -p fence-tests --features servers --bench recovery -- SERVER`, on Unix. The server
//! is `postgres`, `mysql` or `mariadb`.

mod replica;
#[path = "../runner/mod.rs"]
mod runner;

use std::{process::Stdio, time::Duration};

use fence_tests::{
    app::eventually,
    servers::{MariaDb, MySqlDb, PostgresDb, TestDb},
};
use futures_util::future::join_all;
use replica::KINDS;
use tokio::{
    process::{Child, Command},
    time::sleep,
};

/// In seconds. The first is the default.
const TTLS: [u64; 2] = [30, 5];
const ROUNDS: usize = 3;
const SHORT_FREEZE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// Until the other replica has taken over.
    Freeze,
    ShortFreeze,
    /// A graceful shutdown.
    Stop,
}

/// What has happened to one job.
struct Figures {
    /// The longest time between two writes, in seconds.
    pause: f64,
    is_taken_over: bool,
    /// The old replica's writes after the first one of its successor.
    stale_writes: i64,
}

fn main() {
    runner::main(async {
        let arguments = Vec::from_iter(std::env::args().skip(1).filter(|it| it != "--bench"));
        match arguments.first().map(String::as_str) {
            Some("mysql") => run(MySqlDb::open, &arguments).await,
            Some("mariadb") => run(MariaDb::open, &arguments).await,
            _ => run(PostgresDb::open, &arguments).await,
        }
    });
}

async fn run<D: TestDb>(open: impl AsyncFn() -> D, arguments: &[String]) {
    if let [_, url, name, ttl] = arguments {
        return replica::serve::<D>(url, name, Duration::from_secs(ttl.parse().unwrap())).await;
    }
    let db = open().await;
    println!("{}: the pause in writes, in seconds, over {ROUNDS} rounds", db.product());
    let faults = [Fault::Kill, Fault::Freeze, Fault::ShortFreeze, Fault::Stop];
    let cases = Vec::from_iter(TTLS.into_iter().flat_map(|ttl| faults.map(|fault| (ttl, fault))));
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let round =
            cases.iter().map(async |(ttl, fault)| measure(db.another().await, *ttl, *fault).await);
        rounds.push(join_all(round).await);
    }
    for (case, (ttl, fault)) in cases.iter().enumerate() {
        println!("ttl {ttl} s, {fault:?}");
        for (at, kind) in KINDS.iter().enumerate() {
            let all = || rounds.iter().map(|round| &round[case][at]);
            let pauses = runner::sorted(all().map(|it| it.pause));
            println!(
                "  {kind:<14} {:>5.1} to {:>5.1}   takeovers: {}   stale writes: {}",
                pauses[0],
                pauses[ROUNDS - 1],
                all().filter(|it| it.is_taken_over).count(),
                all().map(|it| it.stale_writes).sum::<i64>()
            );
        }
    }
}

/// The replica `old` has all jobs, and `new` waits for them.
async fn measure<D: TestDb>(db: D, ttl: u64, fault: Fault) -> Vec<Figures> {
    db.sql("CREATE TABLE writes (id serial, kind text, replica text, millis bigint)").await;
    drop(db.fence().await);
    let has_all = async |replica: &str| {
        let kinds = format!("SELECT count(DISTINCT kind) FROM writes WHERE replica = '{replica}'");
        db.int(kinds).await == KINDS.len() as i64
    };
    let mut old = start(&db, "old", ttl);
    eventually("the first replica writes", async || has_all("old").await).await;
    let _new = start(&db, "new", ttl);
    // The fault comes at any point between two renewals.
    sleep(Duration::from_millis(3000 + fastrand::u64(..ttl * 333))).await;
    match fault {
        Fault::Kill => old.kill().await.unwrap(),
        Fault::Stop => drop(old.stdin.take()),
        Fault::Freeze | Fault::ShortFreeze => signal(&old, "-STOP").await,
    }
    match fault {
        Fault::ShortFreeze => sleep(SHORT_FREEZE).await,
        _ => eventually("the second replica writes", async || has_all("new").await).await,
    }
    if matches!(fault, Fault::Freeze | Fault::ShortFreeze) {
        signal(&old, "-CONT").await;
    }
    sleep(Duration::from_secs(3)).await;
    join_all(KINDS.map(|kind| figures(&db, kind))).await
}

async fn figures<D: TestDb>(db: &D, kind: &str) -> Figures {
    let writes = format!("FROM writes WHERE kind = '{kind}'");
    let gaps = format!("SELECT millis - lag(millis) OVER (ORDER BY millis) AS gap {writes}");
    let first_new = format!("SELECT min(id) {writes} AND replica = 'new'");
    let stale = format!("SELECT count(*) {writes} AND replica = 'old' AND id > ({first_new})");
    Figures {
        pause: db.int(format!("SELECT max(gap) FROM ({gaps}) gaps")).await as f64 / 1000.0,
        is_taken_over: db.int(format!("SELECT count(*) {writes} AND replica = 'new'")).await > 0,
        stale_writes: db.int(stale).await,
    }
}

/// The replica shuts down when its input is closed.
fn start<D: TestDb>(db: &D, name: &str, ttl: u64) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--bench", D::NAME, db.url(), name, &ttl.to_string()]);
    command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

async fn signal(process: &Child, signal: &str) {
    let kill = format!("kill {signal} {}", process.id().unwrap());
    assert!(Command::new("sh").args(["-c", &kill]).status().await.unwrap().success());
}
