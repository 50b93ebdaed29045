//! Many runs wait for one lease: each gets its turn soon, and who waits asks seldom.

use std::{sync::Mutex, time::Duration};

use fence_runtime::{Error, RunError, TxOptions, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{job, token_of},
    owner::{
        Act::{Begin, Commit},
        Owner,
    },
    parked::HOUR,
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
    witness::{real_time, whole_machine},
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_next_of_many_begins_soon,
    nobody_is_passed_over_for_long,
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_lock_that_passes_is_no_contention,
        who_waits_for_an_open_transaction_asks_seldom,
        waiters_in_one_process_share_their_queries,
    }
    use super::{
        a_lock_that_passes_is_no_contention, waiters_in_one_process_share_their_queries,
        who_waits_for_an_open_transaction_asks_seldom,
    };
}

const LEASE: &str = "admin:reconciliation";
const WAITERS: usize = 64;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// When each run was asked for, began and ended, by its begin.
type Turns = Vec<[Instant; 3]>;

/// All run a job at once, and again and again, each after a rest, until there were so many runs.
async fn take_turns<D: TestDb>(db: &D, turns: usize, held: Duration, rest: Duration) -> Turns {
    let fences = join_all(["a", "b", "c", "d"].map(|who| db.fence_as(who))).await;
    let taken = Mutex::new(Vec::new());
    let waiters = (0..WAITERS).map(|waiter| {
        let (fence, taken) = (&fences[waiter % fences.len()], &taken);
        async move {
            loop {
                let asked = Instant::now();
                let turn = job(LEASE, move |_| {
                    Box::pin(async move {
                        let begun = Instant::now();
                        sleep(held).await;
                        Ok::<_, Error>([asked, begun, Instant::now()])
                    })
                });
                let turn = fence.run(turn.ttl(HOUR).wait(HOUR)).await.unwrap();
                let taken = {
                    let mut taken = taken.lock().unwrap();
                    taken.push(turn);
                    taken.len()
                };
                if taken >= turns {
                    return;
                }
                sleep(rest).await;
            }
        }
    });
    join_all(waiters).await;
    let mut taken = taken.into_inner().unwrap();
    taken.sort_unstable_by_key(|turn| turn[1]);
    taken
}

async fn the_next_of_many_begins_soon<D: TestDb>(db: D) {
    const SOON: Duration = Duration::from_millis(400);
    real_time(&db, SOON).await;
    let turns = take_turns(&db, 0, ms(20), Duration::ZERO).await;
    // While many wait: the last ones are alone, and ask twice a second.
    let pauses = turns[..WAITERS * 3 / 4].windows(2).map(|two| two[1][1] - two[0][2]);
    let longest = pauses.max().unwrap();
    assert!(longest < SOON, "{longest:?}");
}

/// Who has just ended a run and asks again soon most often gets the lease again.
async fn nobody_is_passed_over_for_long<D: TestDb>(db: D) {
    /// In turns of each.
    const MOST: usize = 10;
    let _busy = whole_machine().await;
    let turns = take_turns(&db, (MOST + 2) * WAITERS, ms(5), ms(1)).await;
    // How many others had their turn while a run waited for its own.
    let passed = |turn: &[Instant; 3]| {
        turns.iter().filter(|other| turn[0] < other[1] && other[1] < turn[1]).count()
    };
    let most = turns.iter().map(passed).max().unwrap();
    assert!(most < MOST * WAITERS, "{most} of {}", turns.len());
}

/// A renewal or an operator's query has the row of a free lease locked for a moment. Nobody holds
/// it.
async fn a_lock_that_passes_is_no_contention<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    real_time(&db, Duration::from_secs(3)).await;
    assert_eq!(fence.run(token_of(LEASE)).await.unwrap(), 1);
    let mut somebody = db.session("somebody").await;
    somebody.ok("BEGIN; SELECT 1 FROM fenced_job_leases FOR UPDATE").await;
    let before = proxy.round_trips();
    let run = tokio::spawn(fence.run(token_of(LEASE)));
    // The first question has found the row locked when the second one is answered.
    eventually("it asks again", async || proxy.round_trips() >= before + 2).await;
    somebody.ok("ROLLBACK").await;
    assert_eq!(within("it is acquired", run).await.unwrap().unwrap(), 2);

    // One that lasts is told, without `wait` after a second.
    somebody.ok("BEGIN; SELECT 1 FROM fenced_job_leases FOR UPDATE").await;
    let asked = Instant::now();
    let error = fence.run(token_of(LEASE)).await.unwrap_err();
    assert!(error.is_contended() && asked.elapsed() >= ms(1000), "{error}");
    somebody.ok("ROLLBACK").await;
}

/// The holder's lease has expired, but its transaction keeps the row locked, for as long as it
/// lasts.
async fn who_waits_for_an_open_transaction_asks_seldom<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    let mut waiting = Box::pin(fence.run(token_of(LEASE).ttl(HOUR).wait(HOUR)));
    let before = proxy.round_trips();
    db.expire(LEASE).await;
    assert!(tokio::time::timeout(Duration::from_secs(4), &mut waiting).await.is_err());
    let asked = proxy.round_trips() - before;
    assert!(asked < 40, "{asked} times in four seconds");
    _ = a.run(Commit).await;
    assert_eq!(within("its turn", waiting).await.unwrap(), 2);
}

async fn waiters_in_one_process_share_their_queries<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let _busy = whole_machine().await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.default_ttl(HOUR).build().await.unwrap();
    let (end, ends) = tokio::sync::oneshot::channel::<()>();
    let holder = fence.start(job(LEASE, |_| Box::pin(ends)).wait(HOUR)).await.unwrap();
    proxy.record();
    let waiter = |_| tokio::spawn(fence.run(token_of(LEASE).wait(HOUR)));
    let waiters = Vec::from_iter((0..WAITERS).map(waiter));
    let tries = || proxy.count_recorded(D::ACQUIRE);
    eventually("each has tried", async || tries() >= WAITERS).await;

    let (started, before) = (Instant::now(), tries());
    sleep(ms(2000)).await;
    // On its own, each would try twice a second. All that wake during one query send their own.
    let rate = (tries() - before) as f64 / started.elapsed().as_secs_f64();
    assert!(rate < WAITERS as f64, "{rate} tries a second");

    // The queries of the others do not hide the pause of one job.
    let paused =
        tokio::spawn(fence.run(token_of(LEASE).work(Work::unnamed().name("other")).wait(HOUR)));
    // MySQL gets the name in hexadecimal.
    let has_tried = async || ["other", "6f74686572"].iter().any(|it| proxy.count_recorded(it) > 0);
    eventually("it has tried", has_tried).await;
    fence.admin().pause_unknown_job("other", "a test").await.unwrap();
    assert!(matches!(within("its wait ends", paused).await.unwrap(), Err(RunError::Paused(_))));

    // A pause still ends every wait.
    fence.admin().pause(&LEASE.parse().unwrap(), "a test").await.unwrap();
    for waited in within("the waits end", join_all(waiters)).await {
        assert!(matches!(waited.unwrap(), Err(RunError::Paused(_))));
    }
    _ = end.send(());
    _ = holder.await;
}
