//! A replacement of the renewal connection costs no lease, and delays a real loss only briefly.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use fence_runtime::{Error, Fence};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{job, token_of},
    log,
    parked::{HOUR, OFTEN, Parked, renewals},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
    users::{drop_user, login, new_user},
    witness,
};
use futures_util::{FutureExt, future::join_all};
use sqlx::pool::PoolOptions;
use tracing::Level;

use super::{PATIENT, keeper_behind_proxy};

conformance! { on postgres, mysql, mariadb:
    a_slow_login_delays_no_renewal_or_release,
    a_hook_that_blocks_delays_no_renewal,
    a_failed_login_keeps_the_old_connection,
    a_login_that_cannot_renew_keeps_the_old_connection,
    a_full_server_keeps_the_old_connection,
    healthy_runs_cause_no_login,
    the_release_of_a_revoked_lease_causes_no_login,
    a_deleted_row_is_a_loss_after_one_login,
    a_deleted_row_is_a_loss_although_the_login_hangs,
}

mod also_pooled {
    fence_tests::conformance! { on postgres, pgbouncer, mysql, mariadb:
        a_short_lifetime_causes_few_logins,
    }
    use super::a_short_lifetime_causes_few_logins;
}

const REPLACED: &str = "the renewal connection was replaced";
const NOT_REPLACED: &str = "the renewal connection could not be replaced";

/// A replica whose renewal connection is always too old, so that its first lease starts a login.
struct Replica<D: TestDb> {
    fence: Fence<D::Db>,
    /// The options of the next renewal connection.
    next_login: Arc<Mutex<ConnectOptionsOf<D::Db>>>,
    lease: String,
}

impl<D: TestDb> Replica<D> {
    async fn new(db: &D) -> Self {
        log::capture();
        let next_login = Arc::new(Mutex::new(db.options("keeper")));
        let source = next_login.clone();
        let pool = PoolOptions::new().max_lifetime(Duration::from_micros(1));
        let builder = db.builder(pool.connect_lazy_with(db.options("a")));
        let builder = builder.keeper_options_with(move || source.lock().unwrap().clone());
        Self { fence: builder.build().await.unwrap(), next_login, lease: log::lease("replaced") }
    }

    fn logs_in_with(&self, options: ConnectOptionsOf<D::Db>) {
        *self.next_login.lock().unwrap() = options;
    }

    /// The log knows a keeper by the first lease that it has released.
    async fn hold_lease(&self) -> Parked {
        self.fence.run(token_of(&self.lease)).await.unwrap();
        Parked::for_good(&self.fence, &self.lease).await
    }

    fn count(&self, message: &str) -> usize {
        log::count_messages(&self.lease, Level::DEBUG, message)
    }

    async fn assert_kept_quietly(&self, db: &D, parked: Parked) {
        renewals(&db.fence().await, &self.lease, 3).await;
        parked.end().await;
        let mut lines = log::of_keeper(&self.lease);
        lines.retain(|line| line.level <= Level::INFO || line.message.contains("retrying"));
        assert!(lines.is_empty(), "{lines:?}");
    }

    async fn assert_survives_a_failed_login(&self, db: &D) {
        let parked = self.hold_lease().await;
        eventually("the login fails", async || self.count(NOT_REPLACED) > 0).await;
        self.assert_kept_quietly(db, parked).await;
        assert_eq!(self.count(REPLACED), 0);
    }
}

async fn a_slow_login_delays_no_renewal_or_release<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    // The renewals below must precede the login's timeout.
    witness::real_time(&db, Duration::from_secs(10)).await;
    let replica = Replica::new(&db).await;
    let observer = db.fence().await;
    let (slow, through) = Proxy::before(&db, "keeper").await;
    slow.set(Mode::Hold);
    replica.logs_in_with(through);
    let parked = replica.hold_lease().await;
    eventually("the login has begun", async || slow.connections() > 0).await;
    renewals(&observer, &replica.lease, 3).await;
    assert_eq!((replica.count(REPLACED), replica.count(NOT_REPLACED)), (0, 0));

    slow.set(Mode::Pass);
    eventually("the login succeeds", async || replica.count(REPLACED) > 0).await;
    let before = slow.round_trips();
    replica.assert_kept_quietly(&db, parked).await;
    assert!(slow.round_trips() > before, "renewals use the new connection");
}

/// The hook blocks its thread until the test drops the sender.
async fn a_hook_that_blocks_delays_no_renewal<D: TestDb>(db: D) {
    let is_armed = Arc::new(AtomicBool::new(false));
    let (unblock, blocked) = flume::bounded::<()>(0);
    let (enters, has_entered) = flume::unbounded();
    let armed = is_armed.clone();
    let pool = PoolOptions::<D::Db>::new().max_lifetime(Duration::from_micros(1));
    let pool = pool.after_connect(move |_, _| {
        let is_renewal = std::thread::current().name().is_some_and(|it| it.starts_with("fence-"));
        if is_renewal && armed.load(SeqCst) {
            _ = enters.send(());
            _ = blocked.recv();
            // tokio panics here if the keeper's runtime is gone.
            tokio::time::sleep(HOUR).now_or_never();
            _ = enters.send(());
        }
        Box::pin(async { Ok(()) })
    });
    let fence = db.builder(pool.connect_lazy_with(db.options("a"))).build().await.unwrap();
    is_armed.store(true, SeqCst);
    let parked = Parked::for_good(&fence, "parked").await;
    within("the hook blocks", has_entered.recv_async()).await.unwrap();
    renewals(&db.fence().await, "parked", 3).await;
    parked.end().await;
    fence.shutdown(HOUR).await;
    drop(unblock);
    within("the hook continues after the shutdown", has_entered.recv_async()).await.unwrap();
}

async fn a_failed_login_keeps_the_old_connection<D: TestDb>(db: D) {
    let replica = Replica::new(&db).await;
    let user = new_user(&db, 10).await;
    replica.logs_in_with(login(&db, &user, "outdated"));
    replica.assert_survives_a_failed_login(&db).await;
    drop_user(&db, &user).await;
}

/// Grants privileges on all tables, and replaces those of [`new_user`].
async fn grant_only<D: TestDb>(db: &D, user: &str, privileges: &str) {
    db.sql(match D::NAME {
        "postgres" => format!("GRANT {privileges} ON ALL TABLES IN SCHEMA public TO {user}"),
        _ => format!("REVOKE ALL ON * FROM {user}; GRANT {privileges} ON * TO {user}"),
    })
    .await;
}

async fn a_login_that_cannot_renew_keeps_the_old_connection<D: TestDb>(db: D) {
    let replica = Replica::new(&db).await;
    let user = new_user(&db, 10).await;
    grant_only(&db, &user, "SELECT").await;
    replica.logs_in_with(login(&db, &user, "first"));
    replica.assert_survives_a_failed_login(&db).await;
    assert!(log::was_refused(&replica.lease, "denied"));
    drop_user(&db, &user).await;
}

async fn a_full_server_keeps_the_old_connection<D: TestDb>(db: D) {
    let replica = Replica::new(&db).await;
    let user = new_user(&db, 1).await;
    grant_only(&db, &user, "ALL").await;
    let options = login(&db, &user, "first");
    let last_slot = sqlx::ConnectOptions::connect(&options).await.unwrap();
    replica.logs_in_with(options);
    replica.assert_survives_a_failed_login(&db).await;
    // The message of each server has "too many connections" or "max_user_connections".
    assert!(log::was_refused(&replica.lease, "connections"));
    drop(last_slot);
    drop_user(&db, &user).await;
}

async fn a_short_lifetime_causes_few_logins<D: TestDb>(db: D) {
    let replica = Replica::new(&db).await;
    let started = Instant::now();
    let parked = replica.hold_lease().await;
    eventually("the login succeeds", async || replica.count(REPLACED) > 0).await;
    renewals(&db.fence().await, &replica.lease, 10).await;
    replica.assert_kept_quietly(&db, parked).await;
    let logins = replica.count(REPLACED) as u64;
    assert!(logins <= 1 + started.elapsed().as_secs() / 10, "{logins} logins");
}

async fn healthy_runs_cause_no_login<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let before = proxy.connections();
    let parked = Parked::for_good(&fence, "parked").await;
    let fails = |n| job(format!("fails {n}"), |_| Box::pin(async { Err::<(), _>("refused") }));
    fence.run(fails(0).ttl(HOUR)).await.unwrap_err();
    join_all((0..20).map(|n| fence.run(fails(n).ttl(HOUR)))).await;
    join_all((0..20).map(|n| fence.run(token_of(format!("succeeds {n}")).ttl(HOUR)))).await;
    renewals(&fence, "parked", 2).await;
    parked.end().await;
    fence.released().await;
    assert_eq!(proxy.connections(), before);
}

/// The job ends before a renewal has noticed the revocation, so its release changes no row.
async fn the_release_of_a_revoked_lease_causes_no_login<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let before = proxy.connections();
    let parked = Parked::start(&fence, "revoked", HOUR).await;
    db.fence().await.admin().revoke(&"revoked".parse().unwrap(), HOUR, "why").await.unwrap();
    parked.end().await;
    fence.released().await;
    assert_eq!(proxy.connections(), before);
}

/// Deletes the row of a held lease, and returns how long its job has continued.
async fn lose_row<D: TestDb>(db: &D, fence: &Fence<D::Db>, lease: &str, ttl: Duration) -> Duration {
    let endless = job(lease, |_| Box::pin(pending::<Result<(), Error>>()));
    let run = fence.start(endless.ttl(ttl).renew(OFTEN)).await.unwrap();
    db.sql(format!("DELETE FROM fenced_job_leases WHERE lease_name = '{lease}'")).await;
    let deleted = Instant::now();
    let error = within("the lease is lost", run).await.unwrap_err();
    assert!(error.is_lost() && error.to_string().contains("its row was deleted"), "{error}");
    deleted.elapsed()
}

async fn a_deleted_row_is_a_loss_after_one_login<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let (broken, through) = Proxy::before(&db, "keeper").await;
    broken.set(Mode::Cut);
    for (message, server) in [(REPLACED, db.options("keeper")), (NOT_REPLACED, through)] {
        let lease = log::lease("deleted");
        fence.run(token_of(&lease).ttl(HOUR)).await.unwrap();
        proxy.redirect(server.server());
        lose_row(&db, &fence, &lease, HOUR).await;
        assert_eq!(log::count_messages(&lease, Level::DEBUG, message), 1);
    }
}

/// The login's timeout is 10 s, and a lease's deadline can come first.
async fn a_deleted_row_is_a_loss_although_the_login_hangs<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    witness::real_time(&db, PATIENT).await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let (silent, through) = Proxy::before(&db, "keeper").await;
    silent.set(Mode::Hold);
    proxy.redirect(through.server());
    let neighbor = Parked::start(&fence, "neighbor", PATIENT).await;
    let (short, long) =
        tokio::join!(lose_row(&db, &fence, "short", PATIENT), lose_row(&db, &fence, "long", HOUR));
    assert!(short < PATIENT + Duration::from_secs(1), "{short:?}");
    assert!(long < Duration::from_secs(12), "{long:?}");
    neighbor.end().await;
}
