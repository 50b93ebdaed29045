//! `wait`: a run that keeps asking for a lease that somebody else holds, and everything that can
//! happen to it meanwhile.

use std::time::Duration;

use fence_runtime::{Error, ErrorKind, Fence, LeaseName, RunError, TxOptions};
use fence_tests::{
    ReadLeases,
    alone::pool_of_one,
    app::eventually,
    conformance,
    cut::cut,
    jobs::{free_soon, job, token_of},
    owner::{
        Act::{Begin, Commit},
        Owner,
    },
    proxy::{Mode, Proxy, Route},
    refuse::{refuse, refuse_no_more},
    servers::{ConnectOptionsOf, TestDb},
    stepper::{processes, within},
    witness::real_time,
};
use sqlx::{Sqlite, sqlite::SqlitePoolOptions};
use tokio::time::Instant;

conformance! { on postgres, sqlite, mysql, mariadb:
    it_starts_when_the_holder_has_ended,
    it_gives_up_in_time_and_says_who_has_it,
    a_holder_that_is_gone_is_followed_when_its_lease_has_expired,
    each_of_many_has_its_turn,
    no_connection_is_held_between_two_looks,
    a_table_that_is_restored_meanwhile_gives_out_no_token_twice,
    time_to_wait_is_no_time_to_live,
    a_pool_that_is_closed_ends_it,
    dropped_it_holds_nothing,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_connection_that_is_cut_does_not_end_it,
        a_connection_that_the_server_ends_does_not_end_it,
        an_error_that_ends_a_connection_does_not_end_it,
        a_server_that_says_nothing_does,
    }
    use super::{
        a_connection_that_is_cut_does_not_end_it,
        a_connection_that_the_server_ends_does_not_end_it, a_server_that_says_nothing_does,
        an_error_that_ends_a_connection_does_not_end_it,
    };
}

mod on_a_file {
    fence_tests::conformance! { on sqlite, sqlite_rollback:
        a_long_write_transaction_does_not_end_it,
        a_term_that_runs_out_in_its_own_transaction_is_still_somebodys,
    }
    use super::{
        a_long_write_transaction_does_not_end_it,
        a_term_that_runs_out_in_its_own_transaction_is_still_somebodys,
    };
}

const LEASE: &str = "admin:reconciliation";
const LONG: Duration = Duration::from_secs(60);
/// The longest pause between two tries to acquire, and what a busy machine adds to it.
const ONE_LOOK: Duration = Duration::from_secs(4);

/// Leaves the lease held for the time `remaining` by a holder that no longer exists.
async fn held_by_nobody<D: TestDb>(db: &D, fence: &Fence<D::Db>, remaining: Duration) {
    fence.run(token_of(LEASE)).await.unwrap();
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", in_time::<D>(remaining)))
        .await;
}

/// SQL for a time that is this much later than now, as the lease table stores it.
fn in_time<D: TestDb>(later: Duration) -> String {
    let micros = later.as_micros();
    match D::NAME {
        "postgres" => format!("clock_timestamp() + {micros} * interval '1 microsecond'"),
        "sqlite" => {
            format!("CAST((julianday('now') - 2440587.5) * 86400000000 AS INTEGER) + {micros}")
        }
        _ => format!("TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) + {micros}"),
    }
}

async fn it_starts_when_the_holder_has_ended<D: TestDb>(db: D) {
    real_time(&db, ONE_LOOK).await;
    let fence = db.fence().await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let mut waiting = Box::pin(fence.run(token_of(LEASE).wait(LONG)));
    // Longer than the pause between the first tries.
    assert!(tokio::time::timeout(Duration::from_millis(1500), &mut waiting).await.is_err());
    a.end().await.unwrap();
    let ended = Instant::now();
    assert_eq!(within("its turn", waiting).await.unwrap(), 2);
    assert!(ended.elapsed() < ONE_LOOK, "{:?}", ended.elapsed());
}

async fn it_gives_up_in_time_and_says_who_has_it<D: TestDb>(db: D) {
    real_time(&db, ONE_LOOK).await;
    let fence = db.fence().await;
    let a = Owner::start(&db, "the holder", LEASE).await.unwrap();
    for wait in [
        Duration::ZERO,
        Duration::from_millis(1),
        Duration::from_millis(400),
        Duration::from_millis(1300),
    ] {
        let begin = Instant::now();
        let RunError::Contended(contended) =
            fence.run(token_of(LEASE).wait(wait)).await.unwrap_err()
        else {
            panic!("{wait:?}")
        };
        assert!(
            begin.elapsed() >= wait && begin.elapsed() < wait + ONE_LOOK,
            "{wait:?}: {:?}",
            begin.elapsed()
        );
        assert_eq!((contended.holder.as_str(), contended.fence_token), ("the holder", 1));
        assert_eq!(contended.lease, LeaseName::new(LEASE).unwrap());
        assert!(contended.remaining > Duration::from_secs(3000), "{:?}", contended.remaining);
    }
    a.end().await.unwrap();
}

async fn a_holder_that_is_gone_is_followed_when_its_lease_has_expired<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let remaining = Duration::from_millis(1500);
    real_time(&db, remaining).await;
    held_by_nobody(&db, &fence, remaining).await;
    let begin = Instant::now();
    assert_eq!(within("its turn", fence.run(token_of(LEASE).wait(LONG))).await.unwrap(), 2);
    let waited = begin.elapsed();
    // The time of the lease began to run a moment before `begin`.
    assert!(waited > remaining / 2 && waited < remaining + ONE_LOOK, "{waited:?}");
}

async fn each_of_many_has_its_turn<D: TestDb>(db: D) {
    let fences = [db.fence_as("a").await, db.fence_as("b").await];
    let a = Owner::start(&db, "first", LEASE).await.unwrap();
    let waiting = (0..6).map(|n| tokio::spawn(fences[n % 2].run(token_of(LEASE).wait(LONG))));
    let waiting: Vec<_> = waiting.collect();
    a.end().await.unwrap();
    let mut tokens = Vec::new();
    for run in waiting {
        tokens.push(within("its turn", run).await.unwrap().unwrap());
    }
    tokens.sort_unstable();
    assert_eq!(tokens, [2, 3, 4, 5, 6, 7]);
}

async fn no_connection_is_held_between_two_looks<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let waiting = tokio::spawn(fence.run(token_of(LEASE).wait(LONG)));
    for _ in 0..20 {
        let mut conn = within("the only connection", pool.acquire()).await.unwrap();
        D::run(&mut conn, "SELECT 1").await.unwrap();
    }
    // The run goes on waiting while the test has the only connection of the pool.
    let conn = within("the only connection", pool.acquire()).await.unwrap();
    a.end().await.unwrap();
    assert!(!waiting.is_finished());
    drop(conn);
    assert_eq!(within("its turn", waiting).await.unwrap().unwrap(), 2);
}

async fn a_pool_that_is_closed_ends_it<D: TestDb>(db: D) {
    let (fence, pool) = pool_of_one(&db).await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let waiting = tokio::spawn(fence.run(token_of(LEASE).wait(LONG)));
    within("the pool is closed", pool.close()).await;
    let error = within("the run ends", waiting).await.unwrap().unwrap_err();
    assert!(
        matches!(
            &error,
            RunError::Fence(error)
                if matches!(error.as_sqlx(), Some(sqlx::Error::PoolClosed))
        ),
        "{error}"
    );
    assert!(error.to_string().contains(LEASE), "{error}");
    a.end().await.unwrap();
}

async fn a_table_that_is_restored_meanwhile_gives_out_no_token_twice<D: TestDb>(db: D) {
    let (fence, others) = (db.fence_as("a").await, db.fence_as("b").await);
    let restored =
        format!("UPDATE fenced_job_leases SET fence_token = 2, leased_until = {}", D::EXPIRED);
    for (lease, accident) in [("restored", &*restored), ("gone", "DELETE FROM fenced_job_leases")] {
        for token in 1..5 {
            assert_eq!(others.run(token_of(lease)).await.unwrap(), token);
        }
        let b = Owner::start(&db, "b", lease).await.unwrap();
        let mut waiting = Box::pin(fence.run(token_of(lease).wait(LONG)));
        // The waiting fence has seen token 5, and none before.
        assert!(tokio::time::timeout(Duration::from_millis(1500), &mut waiting).await.is_err());
        db.sql(accident).await;
        let error = within("its turn", waiting).await.unwrap_err();
        assert!(
            matches!(&error, RunError::Fence(error) if error.kind() == ErrorKind::TokenSetBack),
            "{error}"
        );
        assert!(error.to_string().contains("token 5"), "{error}");
        _ = b.end().await;
    }
}

async fn dropped_it_holds_nothing<D: TestDb>(db: D) {
    let (fence, _) = pool_of_one(&db).await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let drops = 0..12;
    for at in drops.clone() {
        assert!(cut(at, fence.run(token_of(LEASE).wait(LONG))).await.is_none());
    }
    a.end().await.unwrap();
    // The lease is free long before it would expire. A try that was dropped may have acquired it
    // late: then the keeper has released it.
    let token = free_soon(&fence, LEASE).await;
    assert!(token >= 2 && token <= 2 + drops.len() as i64, "{token}");
}

/// `ttl` and `max_runtime` count from the moment at which the lease is acquired, however long the
/// run has waited.
async fn time_to_wait_is_no_time_to_live<D: TestDb>(db: D) {
    let fence = db.fence().await;
    real_time(&db, Duration::from_secs(2)).await;
    held_by_nobody(&db, &fence, Duration::from_millis(1500)).await;
    let run = fence.run(
        job(LEASE, |ctx| {
            let remaining = ctx.remaining();
            Box::pin(async move { Ok::<_, Error>(remaining) })
        })
        .ttl(Duration::from_secs(2))
        .max_runtime(Duration::from_secs(2))
        .wait(LONG),
    );
    assert!(within("its turn", run).await.unwrap() > Duration::from_secs(1));
}

async fn a_connection_that_is_cut_does_not_end_it<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let waiting = tokio::spawn(fence.run(token_of(LEASE).wait(LONG)));
    for _ in 0..3 {
        let before = proxy.round_trips();
        eventually("it has looked", async || proxy.round_trips() > before).await;
        proxy.cut().await;
    }
    assert!(!waiting.is_finished());
    // Now the next try itself is cut off, before and after it has reached the server.
    for mode in [Mode::Cut, Mode::SwallowAnswers] {
        proxy.set_at(D::ACQUIRE, mode);
        eventually("it looks", async || proxy.mode() == mode).await;
        proxy.cut().await;
    }
    // An outage that would end a run without `wait` does not end this one either.
    proxy.set(Mode::Cut);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!waiting.is_finished());
    proxy.set(Mode::Pass);
    a.end().await.unwrap();
    assert_eq!(within("its turn", waiting).await.unwrap().unwrap(), 2);
}

/// In the middle of a try, as an operator or a shutdown does. The server reports this as an error,
/// so that it does not look like a broken connection.
async fn a_connection_that_the_server_ends_does_not_end_it<D: TestDb>(db: D) {
    let fence = db.fence_as("b").await;
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    let waiting = tokio::spawn(fence.run(token_of(LEASE).wait(LONG)));
    let mut c = db.session("c").await;
    for _ in 0..3 {
        let (lock, unlock) = match D::NAME {
            "postgres" => ("BEGIN; LOCK TABLE fenced_job_leases", "ROLLBACK"),
            _ => ("LOCK TABLES fenced_job_leases WRITE", "UNLOCK TABLES"),
        };
        c.ok(lock).await;
        let looks = match D::NAME {
            "postgres" => db.view().blocked_as("b").await,
            _ => at_the_table(&db).await,
        };
        assert!(db.view().terminate(looks).await);
        c.ok(unlock).await;
    }
    a.end().await.unwrap();
    assert_eq!(within("its turn", waiting).await.unwrap().unwrap(), 2);
}

/// Whatever error the server, or a proxy before it, reports for that. When the time to wait is
/// over, the run returns that error.
async fn an_error_that_ends_a_connection_does_not_end_it<D: TestDb>(db: D) {
    let codes = match D::NAME {
        "postgres" => vec!["57P01", "57P02", "57P03", "57P05", "08006", "08P01"],
        _ => vec!["1053", "1152", "1158", "1161", "1927", "2006", "2013", "3169", "4031"],
    };
    let leases: Vec<_> = codes.into_iter().map(|code| format!("{code} says the server")).collect();
    let fence = db.fence().await;
    for lease in &leases {
        fence.run(token_of(lease)).await.unwrap();
    }
    refuse(&db, &leases).await;
    let wait = Duration::from_secs(3);
    let runs = leases.iter().map(async |lease| {
        let begin = Instant::now();
        let error =
            within("its time is over", fence.run(token_of(lease).wait(wait))).await.unwrap_err();
        assert!(begin.elapsed() >= wait, "{lease}: after {:?}", begin.elapsed());
        // The server may not yet have rolled back the previous try, which has locked the row.
        if error.is_contended() {
            return false;
        }
        assert!(matches!(&error, RunError::Fence(error) if error.as_sqlx().is_some()), "{error}");
        assert!(error.to_string().contains(&format!("refused with {lease}")), "{error}");
        true
    });
    assert!(futures_util::future::join_all(runs).await.contains(&true));
    refuse_no_more(&db).await;
    // None of the runs has acquired its lease, and each lease is free.
    for lease in &leases {
        assert_eq!(fence.run(token_of(lease).wait(LONG)).await.unwrap(), 2);
    }
}

/// The id of the connection that waits for a locked table.
async fn at_the_table<D: TestDb>(db: &D) -> i32 {
    let waits = format!(
        "SELECT COALESCE(MAX(ID), 0) FROM {} \
         WHERE DB = DATABASE() AND STATE LIKE 'Waiting for table%'",
        processes(db.is_mariadb())
    );
    eventually("it waits for the table", async || db.int(&waits).await > 0).await;
    db.int(&waits).await.try_into().unwrap()
}

/// An open write transaction keeps all others from writing to the file, whatever lease it belongs
/// to.
async fn a_long_write_transaction_does_not_end_it<D: TestDb<Db = Sqlite>>(db: D) {
    let fence = impatient(&db).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    let waiting = tokio::spawn(fence.run(token_of("free").wait(LONG)));
    // The file can still be read, so the run sees that the lease is held.
    let RunError::Contended(contended) = fence.run(token_of(LEASE)).await.unwrap_err() else {
        panic!("it is held")
    };
    assert!(contended.holder == "a" && !contended.remaining.is_zero(), "{contended:?}");
    // A free lease cannot be acquired meanwhile. A run without `wait` is told why.
    let RunError::Fence(error) = fence.run(token_of("other")).await.unwrap_err() else {
        panic!("nobody has it")
    };
    let text = error.to_string();
    for part in ["\"other\"", "held the file for longer than `busy_timeout`", "keep it short"] {
        assert!(text.contains(part), "{part} in {text}");
    }
    a.ok(Commit).await;
    assert_eq!(within("its turn", waiting).await.unwrap().unwrap(), 1);
    a.end().await.unwrap();
}

/// A fence that waits only briefly for the file.
async fn impatient<D: TestDb<Db = Sqlite>>(db: &D) -> Fence<Sqlite> {
    let options = db.options("b").busy_timeout(Duration::from_millis(100));
    db.builder(SqlitePoolOptions::new().connect_lazy_with(options)).build().await.unwrap()
}

/// The transaction itself has renewed the lease, and others do not see that before COMMIT.
async fn a_term_that_runs_out_in_its_own_transaction_is_still_somebodys<D: TestDb<Db = Sqlite>>(
    db: D,
) {
    let soon = Duration::from_secs(2);
    real_time(&db, soon).await;
    let fence = impatient(&db).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", in_time::<D>(soon))).await;
    a.ok(Begin(TxOptions::new())).await;
    let lease = LeaseName::new(LEASE).unwrap();
    let expired = async || fence.lease_status(&lease).await.unwrap().unwrap().remaining.is_none();
    eventually("it looks expired", expired).await;
    let RunError::Contended(contended) = fence.run(token_of(LEASE)).await.unwrap_err() else {
        panic!("it is held")
    };
    assert_eq!((contended.holder.as_str(), contended.remaining), ("a", Duration::ZERO));
    a.ok(Commit).await;
    a.end().await.unwrap();
}

async fn a_server_that_says_nothing_does<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.response_timeout(Duration::from_secs(6)).build().await.unwrap();
    let a = Owner::start(&db, "a", LEASE).await.unwrap();
    proxy.set_at(D::ACQUIRE, Mode::Swallow);
    let waiting = tokio::spawn(fence.run(token_of(LEASE).wait(LONG)));
    // Longer than the limit for an answer and the time to get a connection.
    let error = tokio::time::timeout(Duration::from_secs(75), waiting)
        .await
        .expect("it ends")
        .unwrap()
        .unwrap_err();
    assert!(matches!(&error, RunError::Fence(error) if error.as_sqlx().is_some()), "{error}");
    assert!(error.to_string().contains(LEASE), "{error}");
    proxy.cut().await;
    a.end().await.unwrap();
    // The request that was swallowed has acquired nothing.
    assert_eq!(free_soon(&fence, LEASE).await, 2);
}
