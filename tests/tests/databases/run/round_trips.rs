//! What a fence costs on the network: a proxy counts the round trips of every operation, on
//! connections that are already open.
//!
//! The pool of sqlx pings each connection before it lends it and after it gets it back; the fence
//! only after. So fenced operations are compared with plain statements through the same pool.

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use fence_runtime::{Error, Fence, FenceCtx, Revocation, Work};
use fence_tests::{
    app::RUNS,
    conformance,
    jobs::{Body, Job, job},
    owner::Named,
    proxy::{Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
};
use sqlx::{Database, Pool, pool::PoolOptions};

conformance! { on postgres, mysql, mariadb:
    acquire_is_one_round_trip,
    asking_for_work_that_is_done_is_one_round_trip,
    a_release_is_one_round_trip,
    a_run_that_completes_costs_no_release,
    a_renewal_is_one_round_trip,
    a_fenced_transaction_costs_less_than_a_plain_one,
    check_and_progress_are_one_round_trip_each,
    a_read_costs_less_than_a_plain_transaction,
}

/// On these servers the fence has to ask again and again. PostgreSQL waits for the lock itself.
mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb: a_revocation_rests_between_two_tries }
    use super::a_revocation_rests_between_two_tries;
}

/// How often each operation is counted.
const TIMES: u64 = 10;
const PLAIN: &str = "UPDATE runs SET status = 'plain' WHERE run_id = 1";

fn fenced<D: TestDb>() -> &'static str {
    match D::Db::NAME {
        "MySQL" => "UPDATE runs SET fence_token = ? WHERE run_id = 1",
        _ => "UPDATE runs SET fence_token = $1 WHERE run_id = 1",
    }
}

/// A fence over a pool of one connection; the pool and the keeper have a proxy each.
struct Setting<D: TestDb> {
    fence: Fence<D::Db>,
    pool: Pool<D::Db>,
    at_pool: Proxy,
    at_keeper: Proxy,
    db: D,
}

impl<D: TestDb> Setting<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    async fn new(db: D) -> Arc<Self> {
        db.sql(RUNS).await;
        let direct = db.options("worker");
        let (at_pool, at_keeper) =
            (Proxy::to(direct.server()).await.unwrap(), Proxy::to(direct.server()).await.unwrap());
        let pool = PoolOptions::new()
            .max_connections(1)
            .connect_with(direct.through(at_pool.port()))
            .await
            .unwrap();
        let keeper = direct.through(at_keeper.port());
        let fence = fence_tests::builder(pool.clone())
            .keeper_options(keeper)
            .migrate()
            .build()
            .await
            .unwrap();
        Arc::new(Self { fence, pool, at_pool, at_keeper, db })
    }

    /// Returns the output of `work`, and the round trips at the proxy of the pool until the
    /// connection is back in the pool.
    async fn counted<T>(&self, work: impl Future<Output = T>) -> (T, u64) {
        self.assert_idle().await;
        let before = self.at_pool.round_trips();
        let value = work.await;
        self.assert_idle().await;
        (value, self.at_pool.round_trips() - before)
    }

    /// Waits for at least `least` renewals. Returns their number and the round trips of the keeper,
    /// both at the same moment.
    async fn renewals_from(&self, least: u64) -> (u64, u64) {
        loop {
            let before = self.at_keeper.round_trips();
            let renewals = self.db.int("SELECT count(*) FROM renewals").await as u64;
            if renewals >= least && self.at_keeper.round_trips() == before {
                return (renewals, before);
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    async fn assert_idle(&self) {
        let returned = async {
            while self.pool.num_idle() < self.pool.size() as usize {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        within("the connection goes back to the pool", returned).await;
    }

    async fn plain_transaction(&self, sql: &str) {
        let mut tx = self.pool.begin().await.unwrap();
        D::run(&mut tx, sql).await.unwrap();
        tx.commit().await.unwrap();
    }

    async fn plain_rollback(&self) {
        let mut tx = self.pool.begin().await.unwrap();
        D::run(&mut tx, PLAIN).await.unwrap();
        tx.rollback().await.unwrap();
    }
}

/// Runs `body` in a job whose lease lives long enough to need no renewal.
async fn in_a_job<D: TestDb, T: Send + 'static>(
    setting: &Arc<Setting<D>>,
    body: impl for<'c> FnOnce(Arc<Setting<D>>, &'c FenceCtx<D::Db, Named>) -> Body<'c, T, Error>
    + Send
    + 'static,
) -> T {
    let inside = setting.clone();
    within("the job ends", setting.fence.run(holder("counted", move |ctx| body(inside, ctx))))
        .await
        .unwrap()
}

fn holder<'j, DB: fence_runtime::Backend, T: Send>(
    lease: &str,
    body: impl for<'c> FnOnce(&'c FenceCtx<DB, Named>) -> Body<'c, T, Error> + Send + 'j,
) -> Job<'j, DB, T, Error> {
    job(lease, body).ttl(Duration::from_secs(3600))
}

async fn acquire_is_one_round_trip<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    // Opens the connections, which is not to be counted.
    setting.fence.run(holder("another", |_| Box::pin(async { Ok(()) }))).await.unwrap();
    // The first run creates the row of the lease, the others find it released. The job itself sends
    // nothing.
    let mut acquired = Vec::new();
    for _ in 0..TIMES {
        let run = setting.fence.run(holder("counted", |_| Box::pin(async { Ok(()) })));
        let (done, trips) = setting.counted(run).await;
        done.unwrap();
        acquired.push(trips);
    }
    assert_eq!(least(&acquired), 1);
    // A refused run learns in the same round trip who holds the lease.
    let refused = in_a_job(&setting, move |setting, _| {
        Box::pin(async move {
            let mut refused = Vec::new();
            for _ in 0..TIMES {
                let contended =
                    setting.fence.run(holder("counted", |_| Box::pin(async { Ok(()) })));
                let (result, trips) = setting.counted(contended).await;
                assert!(result.unwrap_err().is_contended());
                refused.push(trips);
            }
            Ok(refused)
        })
    });
    assert_eq!(least(&refused.await), 1);
}

async fn asking_for_work_that_is_done_is_one_round_trip<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    for work in
        [Work::once("2026-11"), Work::every(Duration::from_secs(365 * 24 * 3600), Duration::ZERO)]
    {
        let ask = || holder("counted", |_| Box::pin(async { Ok(()) })).work(work.clone());
        setting.fence.run(ask()).await.unwrap();
        let token = setting.db.fence_token("counted").await;
        let mut asked = Vec::new();
        for _ in 0..TIMES {
            let (done, trips) = setting.counted(setting.fence.run(ask())).await;
            assert!(done.unwrap_err().is_done());
            asked.push(trips);
        }
        assert_eq!((least(&asked), setting.db.fence_token("counted").await), (1, token));
    }
}

/// Leaves out the pings: a connection that was idle for long, as on a machine that stands still, is
/// pinged before it is used.
fn least(trips: &[u64]) -> u64 {
    *trips.iter().min().expect("at least one")
}

async fn a_release_is_one_round_trip<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    let run = || async {
        setting.fence.run(holder("counted", |_| Box::pin(async { Ok(()) }))).await.unwrap()
    };
    // Lets the keeper connect.
    run().await;
    let (before, connections) = (setting.at_keeper.round_trips(), setting.at_keeper.connections());
    for _ in 0..TIMES {
        run().await;
    }
    // `run` returns after the release was answered, and no renewal was due.
    assert_eq!(setting.at_keeper.round_trips() - before, TIMES);
    assert_eq!(setting.at_keeper.connections(), connections);
}

/// One round trip each to acquire the lease, to begin, to write and to end; and the ping with which
/// sqlx follows the `after_release` hook, in the background.
async fn a_run_that_completes_costs_no_release<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    let run = || {
        setting.fence.run(holder("counted", |ctx| {
            let update = sqlx::query(fenced::<D>()).bind(ctx.fence_token());
            Box::pin(
                async move { ctx.complete(async |tx| tx.terminal(update).await.map(drop)).await },
            )
        }))
    };
    // Prepares the statement. The other run, which has something to release, lets the keeper
    // connect.
    run().await.unwrap();
    setting.fence.run(holder("another", |_| Box::pin(async { Ok(()) }))).await.unwrap();
    let (mut trips, before) = (Vec::new(), setting.at_keeper.round_trips());
    for _ in 0..TIMES {
        let (done, counted) = setting.counted(run()).await;
        done.unwrap();
        trips.push(counted);
    }
    setting.fence.released().await;
    assert!((4..=5).contains(&least(&trips)), "{trips:?}");
    assert_eq!(setting.at_keeper.round_trips(), before);
}

async fn a_renewal_is_one_round_trip<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    let inside = setting.clone();
    let run = job("counted", move |_| {
        Box::pin(async move {
            // A trigger counts the renewals, because a slow test would not see them all.
            inside.db.sql("CREATE TABLE renewals (n int)").await;
            let insert = "INSERT INTO renewals VALUES (1)";
            inside
                .db
                .sql(match D::NAME {
                    "postgres" => format!(
                        "CREATE FUNCTION renewed() RETURNS trigger LANGUAGE plpgsql AS
                           'BEGIN {insert}; RETURN NULL; END';
                         CREATE TRIGGER renewed AFTER UPDATE ON fenced_job_leases
                           FOR EACH ROW EXECUTE FUNCTION renewed()"
                    ),
                    _ => format!(
                        "CREATE TRIGGER renewed AFTER UPDATE ON fenced_job_leases \
                         FOR EACH ROW {insert}"
                    ),
                })
                .await;
            // The first renewal with the new trigger may need more than one round trip, as on
            // MariaDB, so the count begins after it.
            let (begin, before) = inside.renewals_from(1).await;
            let (renewals, trips) = inside.renewals_from(begin + TIMES).await;
            Ok::<_, Error>((renewals - begin, trips - before))
        })
    });
    let run =
        setting.fence.run(run.ttl(Duration::from_secs(3600)).renew(Duration::from_millis(200)));
    let (renewals, trips) = within("renewals", run).await.unwrap();
    // A renewal is visible before its answer has reached the proxy, so each count may be off by
    // one.
    assert!(
        (renewals - 1..=renewals + 1).contains(&trips),
        "{renewals} renewals, {trips} round trips"
    );
}

async fn a_fenced_transaction_costs_less_than_a_plain_one<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    in_a_job(&setting, |setting, ctx| {
        Box::pin(async move {
            let update = || sqlx::query(fenced::<D>()).bind(ctx.fence_token());
            // Prepares the statement, once on this connection.
            let _ = ctx.execute(update()).await?;
            let ((), plain) = setting.counted(setting.plain_transaction(PLAIN)).await;
            let ((), plain_rollback) = setting.counted(setting.plain_rollback()).await;
            let (mut commits, mut fenced) = (Vec::new(), [const { Vec::new() }; 4]);
            for _ in 0..TIMES {
                let closure = ctx.transaction(async |tx| {
                    let _ = tx.terminal(update()).await?;
                    Ok::<_, Error>(())
                });
                let (done, trips) = setting.counted(closure).await;
                done?;
                fenced[0].push(trips);

                let by_hand = async {
                    let mut tx = ctx.begin().await?;
                    let _ = tx.terminal(update()).await?;
                    let before = setting.at_pool.queries();
                    tx.commit().await?;
                    Ok::<_, Error>(setting.at_pool.queries() - before)
                };
                let (done, trips) = setting.counted(by_hand).await;
                commits.push(done?);
                fenced[1].push(trips);

                let (done, trips) = setting.counted(ctx.execute(update())).await;
                let _ = done?;
                fenced[2].push(trips);

                let undone = async {
                    let mut tx = ctx.begin().await?;
                    let _ = tx.terminal(update()).await?;
                    tx.rollback().await;
                    Ok::<_, Error>(())
                };
                let (done, trips) = setting.counted(undone).await;
                done?;
                fenced[3].push(trips);
            }
            // A connection that was idle for long needs no further statement.
            let mut rested = Vec::new();
            for _ in 0..3 {
                tokio::time::sleep(Duration::from_millis(1100)).await;
                let before = setting.at_pool.queries();
                let _ = ctx.execute(update()).await?;
                rested.push(setting.at_pool.queries() - before);
            }
            assert_eq!(least(&rested), 3, "{rested:?}");
            // One round trip each to begin, to write and to end, and a ping in the background.
            for (way, trips) in ["closure", "by hand", "execute"].into_iter().zip(&fenced) {
                let is_cheaper = (3..=4).contains(&least(trips)) && plain > 4;
                assert!(is_cheaper, "{way}: {trips:?}, plain {plain}");
            }
            assert_eq!(least(&commits), 1, "{commits:?}");
            assert!(least(&fenced[3]) <= plain_rollback, "{:?}, plain {plain_rollback}", fenced[3]);
            Ok(())
        })
    })
    .await;
}

/// Each try costs a round trip, and the transaction of the holder may stay open for long.
async fn a_revocation_rests_between_two_tries<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    let revoked = in_a_job(&setting, |setting, ctx| {
        Box::pin(async move {
            let tx = ctx.begin().await?;
            let (begin, wait) = (Instant::now(), Duration::from_millis(500));
            let (revoked, trips) =
                setting.counted(setting.fence.admin().revoke(ctx.lease_name(), wait, "why")).await;
            // The checks before the action and its history entry take up to 15.
            let most = 18 + begin.elapsed().as_millis() as u64 / 10;
            assert!((3..=most).contains(&trips), "{trips} tries, and {most} are enough");
            tx.rollback().await;
            revoked
        })
    });
    assert!(matches!(revoked.await, Revocation::Draining { fence_token: 1 }));
}

async fn check_and_progress_are_one_round_trip_each<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    in_a_job(&setting, move |setting, ctx| {
        Box::pin(async move {
            let (mut checks, mut notes) = (Vec::new(), Vec::new());
            for n in 0..TIMES {
                let (held, trips) = setting.counted(ctx.check()).await;
                held?;
                checks.push(trips);
                let (noted, trips) = setting.counted(ctx.progress(&format!("step {n}"))).await;
                noted?;
                notes.push(trips);
            }
            assert_eq!((least(&checks), least(&notes)), (1, 1));
            Ok(())
        })
    })
    .await;
}

async fn a_read_costs_less_than_a_plain_transaction<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let setting = Setting::new(db).await;
    const SELECT: &str = "SELECT status FROM runs WHERE run_id = 1";
    in_a_job(&setting, |setting, ctx| {
        Box::pin(async move {
            let ((), plain) = setting.counted(setting.plain_transaction(SELECT)).await;
            let mut reads = Vec::new();
            for _ in 0..TIMES {
                let read = async {
                    let mut read = ctx.read().await?;
                    fence_tests::app::on::<D>(read.executor(), SELECT).await.unwrap();
                    read.close().await
                };
                let (done, trips) = setting.counted(read).await;
                done?;
                reads.push(trips);
            }
            assert!(
                (3..=4).contains(&least(&reads)) && least(&reads) < plain,
                "{reads:?}, plain {plain}"
            );
            Ok(())
        })
    })
    .await;
}
