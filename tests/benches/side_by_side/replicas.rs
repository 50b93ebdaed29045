//! What a burst of jobs costs when several replicas share it.

use std::{path::Path, process::Stdio, time::Duration};

use fence_tests::servers::{PostgresDb, TestDb};
use futures_util::future::join_all;
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{
    cpu::Sample,
    until_next,
    variant::{Variant, program},
};

/// After the last job, the other replicas still read those that they did not run.
const SETTLING: Duration = Duration::from_secs(5);

struct Burst {
    workload: &'static str,
    jobs: usize,
    /// As in the contender.
    period: Duration,
    replicas: &'static [usize],
    rounds: usize,
}

const BURSTS: [Burst; 2] = [
    Burst {
        workload: "replica",
        jobs: 1000,
        period: Duration::from_secs(60),
        replicas: &[1, 8],
        rounds: 3,
    },
    // Jobs wait for more than 30 s here, so the replicas store why.
    Burst {
        workload: "slow replica",
        jobs: 4000,
        period: Duration::from_secs(120),
        replicas: &[4],
        rounds: 1,
    },
];

pub async fn compare(db: PostgresDb, releases: &[String]) {
    let programs = Vec::from_iter(releases.iter().map(|release| program(release, false)));
    for burst in &BURSTS {
        sleep(until_next(burst.period)).await;
        let mut measured = Vec::new();
        for (release, program) in releases.iter().zip(&programs) {
            for &replicas in burst.replicas {
                let title = format!("{replicas} × {}, {release}", burst.workload);
                measured.push(measure(title, db.another().await, program, burst, replicas));
            }
        }
        join_all(measured).await;
    }
}

async fn measure(title: String, db: PostgresDb, program: &Path, burst: &Burst, replicas: usize) {
    let first = Variant::start(db, program, (burst.workload, burst.jobs), None).await;
    let others = Vec::from_iter((1..replicas).map(|_| add_replica(&first.db, program, burst)));
    let sample = async || {
        let [client, server] = first.cpu().await;
        let others = others.iter().map(|it| Sample::of_process(it.id().unwrap()));
        (Vec::from_iter(others.chain([client])), server)
    };
    // The first period registers the jobs, and is not measured.
    await_period(&first.db, burst, 1).await;
    for round in 1..=burst.rounds {
        sleep(until_next(burst.period).saturating_sub(Duration::from_secs(2))).await;
        let (clients_before, server_before) = sample().await;
        await_period(&first.db, burst, round + 1).await;
        let (clients, server) = sample().await;
        let clients = clients.iter().zip(&clients_before).map(|(it, before)| it.since(before));
        let client = clients.sum::<f64>() / burst.jobs as f64;
        let server = server.since(&server_before) / burst.jobs as f64;
        println!("round {round}, {title}: client {client:.0} µs, server {server:.0} µs a job");
    }
}

fn add_replica(db: &PostgresDb, program: &Path, burst: &Burst) -> Child {
    let mut command = Command::new(program);
    command.args([db.url(), burst.workload, &burst.jobs.to_string()]).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap()
}

/// Waits until every job has run this many times, and checks that none has run more often.
async fn await_period(db: &PostgresDb, burst: &Burst, number: usize) {
    let all_have_run = async {
        while db.int("SELECT min(counter) FROM runs").await < number as i64 {
            sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(burst.period * 2, all_have_run).await.expect("the burst ends");
    sleep(SETTLING).await;
    let most = db.int("SELECT max(counter) FROM runs").await;
    assert_eq!(most, number as i64, "the burst took longer than its period");
}
