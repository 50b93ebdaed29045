//! A real database server is paused, killed, started again or made read-only, with every database
//! on it.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use fence_runtime::{ErrorKind, TxOptions};
use fence_tests::{
    app::{RUNS, count, on},
    jobs::{job, token_of},
    log,
    owner::{
        Act::{Begin, Commit, Sql},
        FOR_GOOD, Owner,
    },
    parked::{OFTEN, Parked, renewals, renewed_after, row},
    servers::{self, Machine, TestDb, keep_data},
    stepper::within,
    witness::real_time_without_server,
};

/// Like `conformance!`, but each test also gets the [`Machine`] of its server. Each test is a
/// module, so that tests that run side by side use different servers.
macro_rules! outages {
    ($($test:ident $(on $only:ident $db:ident)?,)+) => {
        $(outages! { @test $test $($only $db)? })+
    };
    (@test $test:ident) => {
        outages! { @test $test postgres PostgresDb, mysql MySqlDb, mariadb MariaDb }
    };
    (@test $test:ident $($server:ident $db:ident),+) => {
        mod $test {
            $(
                #[test]
                fn $server() {
                    let open = fence_tests::servers::$db::open;
                    super::alone(stringify!($server), open, super::$test);
                }
            )+
        }
    };
}

outages! {
    a_server_that_is_paused_for_less_costs_nothing,
    a_server_that_is_paused_for_longer_costs_the_lease_and_no_restart,
    a_server_that_is_killed_and_comes_back_in_time_costs_nothing,
    a_server_that_stays_away_costs_the_lease_and_no_restart,
    a_job_with_a_limit_ends_beside_a_server_that_is_gone,
    a_server_that_is_killed_around_a_commit_is_never_said_to_have_done_another_thing,
    a_server_that_is_paused_around_a_commit_is_waited_for,
    a_server_that_is_killed_after_a_run_gives_no_token_twice on postgres PostgresDb,
    a_server_that_turns_read_only_costs_the_lease_and_no_restart on mysql MySqlDb,
}

const LEASE: &str = "admin:reconciliation";
const TTL: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(60);

/// Runs one test at a time on each machine, because an outage affects every database on it.
fn alone<D: TestDb, F: Future<Output = ()>>(
    server: &str,
    open: impl AsyncFn() -> D,
    body: impl Fn(D, Machine) -> F,
) {
    static MACHINES: [Mutex<()>; 3] = [const { Mutex::new(()) }; 3];
    let machine =
        ["postgres", "mysql", "mariadb"].iter().position(|name| *name == server).expect("a server");
    let _alone = MACHINES[machine].lock().unwrap_or_else(PoisonError::into_inner);
    keep_data();
    log::capture();
    servers::on(open, async |db| {
        let machine = Machine::of(&db);
        body(db, machine).await;
    });
}

async fn a_server_that_is_paused_for_less_costs_nothing<D: TestDb>(db: D, machine: Machine) {
    let fence = db.fence().await;
    let parked = Parked::renewed_every(&fence, LEASE, 4 * TTL, OFTEN).await;
    machine.pause().await;
    tokio::time::sleep(TTL).await;
    machine.resume().await;
    renewals(&fence, LEASE, 2).await;
    assert_eq!(parked.token(), 1);
    parked.end().await;
}

async fn a_server_that_is_paused_for_longer_costs_the_lease_and_no_restart<D: TestDb>(
    db: D,
    machine: Machine,
) {
    real_time_without_server(TTL).await;
    let lease = &*log::lease("paused for longer");
    let fence = db.fence().await;
    let parked = Parked::start(&fence, lease, TTL).await;
    machine.pause().await;
    let error = parked.lost().await;
    assert!(error.contains("no renewal was confirmed in time"), "{error}");
    machine.resume().await;
    let again = Parked::for_good(&fence, lease).await;
    renewals(&fence, lease, 1).await;
    assert_eq!((again.token(), log::count_losses(lease)), (2, 1));
    again.end().await;
}

async fn a_server_that_is_killed_and_comes_back_in_time_costs_nothing<D: TestDb>(
    db: D,
    machine: Machine,
) {
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let parked = Parked::for_good(&fence, LEASE).await;
    let before = row(&fence, LEASE).await;
    machine.kill().await;
    machine.start().await;
    renewed_after(&fence, LEASE, &before).await;
    assert_eq!(parked.token(), 1);
    parked.end().await;
    let done = fence.run(job(LEASE, |ctx| {
        Box::pin(async move {
            ctx.transaction(async |tx| {
                on::<D>(tx.executor(), "UPDATE runs SET status = 'done'")
                    .await
                    .map_err(anyhow::Error::msg)?;
                anyhow::Ok(ctx.fence_token().get())
            })
            .await
        })
    }));
    assert_eq!(within("another job", done).await.unwrap(), 2);
}

async fn a_server_that_stays_away_costs_the_lease_and_no_restart<D: TestDb>(
    db: D,
    machine: Machine,
) {
    real_time_without_server(TTL).await;
    let lease = &*log::lease("away");
    let fence = db.fence().await;
    let parked = Parked::start(&fence, lease, TTL).await;
    machine.kill().await;
    let error = parked.lost().await;
    assert!(error.contains("no renewal was confirmed in time"), "{error}");
    assert_eq!(log::count_losses(lease), 1);
    machine.start().await;
    let again = Parked::for_good(&fence, lease).await;
    renewals(&fence, lease, 1).await;
    assert_eq!((again.token(), log::count_losses(lease)), (2, 1));
    again.end().await;
}

async fn a_job_with_a_limit_ends_beside_a_server_that_is_gone<D: TestDb>(db: D, machine: Machine) {
    let fence = db.fence().await;
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let stuck = job(LEASE, |_| {
        Box::pin(async move {
            _ = begun.send(());
            std::future::pending::<Result<(), fence_runtime::Error>>().await
        })
    });
    let run = tokio::spawn(fence.run(stuck.ttl(LONG).max_runtime(TTL)));
    within("it has begun", has_begun).await.unwrap();
    machine.kill().await;
    let started = std::time::Instant::now();
    let error = within("it ends", run).await.unwrap().unwrap_err();
    assert!(error.is_lost() && error.to_string().contains("max_runtime"), "{error}");
    // The run also waits a few seconds for the release of its lease.
    assert!(started.elapsed() < TTL + Duration::from_secs(10), "{:?}", started.elapsed());
    machine.start().await;
}

/// The outcome that the commit reports must match the rows after the restart.
async fn a_server_that_is_killed_around_a_commit_is_never_said_to_have_done_another_thing<
    D: TestDb,
>(
    db: D,
    machine: Machine,
) {
    db.sql(RUNS).await;
    for receipts in [false, true] {
        let lease = format!("{LEASE}:{receipts}");
        let builder = db.builder(db.pool_as("a", 3)).keeper_options(db.options("keeper"));
        let builder = if receipts { builder.receipts() } else { builder };
        let fence = builder.build().await.unwrap();
        let mut a = Owner::start_on::<D>(&fence, "a", &lease, FOR_GOOD, db.view()).await.unwrap();
        a.ok(Begin(TxOptions::new())).await;
        a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
        let (committed, ()) = tokio::join!(a.run(Commit), async {
            machine.kill().await;
            machine.start().await;
        });
        let there =
            D::run(&mut db.connect("asked").await, "SELECT count(*) FROM runs WHERE run_id = 2")
                .await
                .unwrap()
                .int();
        let code = committed.map_or_else(|refused| refused.code, |_| "Ok".into());
        let fitting = if there == 1 { ["Ok", "Unknown"] } else { ["RolledBack", "Unknown"] };
        assert!(fitting.contains(&&*code), "receipts: {receipts}, {there} rows, and {code}");
        if receipts {
            assert_ne!(code, "Unknown", "a receipt outlives a crash");
        }
        _ = a.end().await;
        D::run(&mut db.connect("cleaner").await, "DELETE FROM runs WHERE run_id = 2")
            .await
            .unwrap();
    }
}

/// A crash may undo the release of a lease, which is then held until it expires. It undoes no
/// takeover, even where commits do not wait for the disk.
async fn a_server_that_is_killed_after_a_run_gives_no_token_twice<D: TestDb>(
    db: D,
    machine: Machine,
) {
    let fence = db.fence().await;
    let database = db.text("SELECT current_database()").await.unwrap();
    db.sql(format!("ALTER DATABASE \"{database}\" SET synchronous_commit = off")).await;
    for token in 1..=4 {
        let run = fence.run(token_of(LEASE).ttl(TTL).wait(LONG));
        assert_eq!(within("a run", run).await.unwrap(), token);
        machine.kill().await;
        machine.start().await;
    }
}

/// An answer to COMMIT that is only late does not make the outcome unknown.
async fn a_server_that_is_paused_around_a_commit_is_waited_for<D: TestDb>(db: D, machine: Machine) {
    db.sql(RUNS).await;
    let fence = db.fence_as("a").await;
    let mut a = Owner::start_on::<D>(&fence, "a", LEASE, FOR_GOOD, db.view()).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    a.ok(Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    machine.pause().await;
    let mut commit = a.start_act(Commit);
    tokio::time::sleep(TTL).await;
    assert!(!commit.is_finished());
    machine.resume().await;
    commit.answer().await.unwrap();
    assert_eq!(count(&db, 2).await, 1);
    a.end().await.unwrap();
}

/// As when a failover makes this server a replica.
async fn a_server_that_turns_read_only_costs_the_lease_and_no_restart<D: TestDb>(
    db: D,
    _: Machine,
) {
    real_time_without_server(TTL).await;
    let lease = &*log::lease("read-only");
    let fence = db.fence().await;
    let parked = Parked::start(&fence, lease, TTL).await;
    db.sql("SET GLOBAL super_read_only = ON").await;
    let error = parked.lost().await;
    assert!(error.contains("no renewal was confirmed in time"), "{error}");
    assert!(log::was_refused(lease, "read-only"), "{:?}", log::of_keeper(lease));
    let refused = within("a run", fence.run(token_of(lease))).await.unwrap_err();
    let fence_runtime::RunError::Fence(error) = refused else { panic!("{refused}") };
    assert_eq!(error.kind(), ErrorKind::Database);
    db.sql("SET GLOBAL super_read_only = OFF; SET GLOBAL read_only = OFF").await;
    let again = Parked::for_good(&fence, lease).await;
    renewals(&fence, lease, 1).await;
    assert_eq!((again.token(), log::count_losses(lease)), (2, 1));
    again.end().await;
}
