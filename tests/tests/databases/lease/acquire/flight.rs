//! Requests and answers that are in flight when the term of a lease begins or ends, on the servers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Error, LeaseName, OnLost, Revocation, RunError};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{job, token_of},
    log::release_after,
    owner::{Act, FOR_GOOD, Owner},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, PostgresDb, TestDb, postgres},
    stepper::{Gate, LIMIT, Session, Task, within},
};
use futures_util::future::join_all;

use crate::lease::acquire::fence_with;

conformance! { on postgres, mysql, mariadb:
    stale_retriers_do_not_hide_an_expired_lease,
    a_release_comes_after_the_renewal_in_flight,
    a_revocation_comes_after_the_renewal_in_flight,
    a_lost_answer_is_found_again,
    a_lost_answer_that_another_run_has_seen_is_no_token_set_back,
    a_lost_answer_starts_no_job_once_the_lease_has_expired_and_is_paused,
}

/// A server with a gate: a trigger that stops chosen updates of a lease row, before they can
/// commit, until the test opens the gate.
trait Server: TestDb {
    const CLOSE: &'static str;
    const OPEN: &'static str;
    /// Creates the trigger. It stops connections whose name is LIKE `who`, at rows that fulfil
    /// `kind` after the update.
    fn pause(who: &str, kind: &str) -> String;
    /// Waits until a connection has stopped at the gate.
    async fn at_the_gate(&self, who: &str);
    const LIVE: &'static str;
    /// The index hint with which a takeover looks for the row.
    const BY_FENCE: &'static str;
}

impl Server for PostgresDb {
    const CLOSE: &'static str = "SELECT pg_advisory_lock(1)";
    const OPEN: &'static str = "SELECT pg_advisory_unlock(1)";
    const LIVE: &'static str = "leased_until > clock_timestamp()";
    const BY_FENCE: &'static str = "";

    fn pause(who: &str, kind: &str) -> String {
        format!(
            "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS $$
             BEGIN
               IF current_setting('application_name') LIKE '{who}' AND NEW.{kind} THEN
                 PERFORM pg_advisory_xact_lock_shared(1);
               END IF;
               RETURN NULL;
             END $$;
             CREATE TRIGGER pause AFTER UPDATE ON fenced_job_leases
               FOR EACH ROW EXECUTE FUNCTION pause()"
        )
    }

    async fn at_the_gate(&self, who: &str) {
        self.view().blocked_as(who).await;
    }
}

impl Server for InnoDb {
    const CLOSE: &'static str = "SELECT GET_LOCK(CONCAT('gate ', DATABASE()), 20)";
    const OPEN: &'static str = "SELECT RELEASE_LOCK(CONCAT('gate ', DATABASE()))";
    const LIVE: &'static str =
        "leased_until > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
    const BY_FENCE: &'static str = "FORCE INDEX (uq_fence)";

    fn pause(who: &str, kind: &str) -> String {
        format!(
            "CREATE TRIGGER pause AFTER UPDATE ON fenced_job_leases FOR EACH ROW
             IF SUBSTRING_INDEX(USER(), '@', 1) LIKE '%:{who}' AND NEW.{kind} THEN
               DO GET_LOCK(CONCAT('gate ', DATABASE()), 60),
                  RELEASE_LOCK(CONCAT('gate ', DATABASE()));
             END IF"
        )
    }

    async fn at_the_gate(&self, _who: &str) {
        self.view().at_user_lock().await;
    }
}

/// Serialisation failures are not merely retried: at READ COMMITTED they cannot happen.
#[tokio::test]
async fn postgres_lease_statements_are_read_committed_whatever_the_default() {
    let db = postgres().await;
    db.sql(
        "DO $$
         BEGIN
           EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation TO serializable',
                          current_database());
         END $$",
    )
    .await;
    let default = PostgresDb::run(&mut db.connect("a").await, "SHOW default_transaction_isolation")
        .await
        .unwrap();
    assert_eq!(default.text().as_deref(), Some("serializable"));
    let fence = db.fence_as("a").await;
    db.sql(
        "CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS $$
         BEGIN
           IF current_setting('transaction_isolation') <> 'read committed' THEN
             RAISE 'at %', current_setting('transaction_isolation');
           END IF;
           RETURN NEW;
         END $$;
         CREATE TRIGGER look BEFORE INSERT OR UPDATE ON fenced_job_leases
           FOR EACH ROW EXECUTE FUNCTION look()",
    )
    .await;
    let often = FOR_GOOD.renew(Duration::from_millis(50));
    for _ in 0..2 {
        let mut a =
            Owner::start_on::<PostgresDb>(&fence, "a", "lease", often, db.view()).await.unwrap();
        let renewed_at = "SELECT renewed_at::text FROM fenced_job_leases";
        let before = db.text(renewed_at).await;
        eventually("a renewal", async || db.text(renewed_at).await != before).await;
        a.ok(Act::Progress("half".into())).await;
        a.end().await.unwrap();
        assert_eq!(db.int(ended::<PostgresDb>()).await, 1, "released");
    }
    let revoked = fence
        .admin()
        .revoke(&LeaseName::new("lease").unwrap(), Duration::from_secs(1), "why")
        .await
        .unwrap();
    assert_eq!(revoked, Revocation::Complete { fence_token: 3 });
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb:
        lease_statements_are_read_committed_whatever_the_default,
        a_row_that_another_contender_has_just_made_is_waited_for,
    }

    /// Every contender for a new lease inserts its row, and the insert locks the row for a moment.
    /// Such a lock does not mean that the lease is held.
    async fn a_row_that_another_contender_has_just_made_is_waited_for(db: InnoDb) {
        let (fence, mut c) = (db.fence_as("b").await, db.session("c").await);
        let insert = "INSERT IGNORE INTO fenced_job_leases (lease_name) VALUES ('lease')";
        c.ok(format!("{insert}; BEGIN; {insert}")).await;
        // A run waits for a locked row for one second.
        fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
        let run = fence.run(token_of::<sqlx::MySql>("lease"));
        assert_eq!(release_after("waiting for the lease", run, c.ok("COMMIT")).await.unwrap(), 1);
    }

    async fn lease_statements_are_read_committed_whatever_the_default(db: InnoDb) {
        let fence = fence_with(&db, "a", Some("SERIALIZABLE")).await;
        let lease = LeaseName::new("lease").unwrap();
        // Inserts the row, so that every later lease statement updates it and fires the trigger.
        assert_eq!(fence.run(token_of("lease")).await.unwrap(), 1);
        db.sql(InnoDb::pause("%", "fence_token > 0")).await;
        let mut gate = db.session("gate").await;
        gate.ok(InnoDb::CLOSE).await;
        let a = Task::start("a", db.view(), {
            let (fence, view) = (fence.clone(), db.view().clone());
            let often = FOR_GOOD.renew(Duration::from_millis(50));
            async move { Owner::start_on::<InnoDb>(&fence, "a", "lease", often, &view).await }
        });
        is_read_committed(&db, "the takeover").await;
        gate.ok(InnoDb::OPEN).await;
        let a = a.done().await.unwrap();
        gate.ok(InnoDb::CLOSE).await;
        is_read_committed(&db, "a renewal").await;
        gate.ok(InnoDb::OPEN).await;
        a.end().await.unwrap();
        gate.ok(InnoDb::CLOSE).await;
        let revoking =
            Task::start(
                "a",
                db.view(),
                async move { fence.admin().revoke(&lease, LIMIT, "why").await },
            );
        is_read_committed(&db, "a revocation").await;
        gate.ok(InnoDb::OPEN).await;
        assert_eq!(revoking.done().await.unwrap(), Revocation::Complete { fence_token: 3 });
    }

    async fn is_read_committed(db: &InnoDb, what: &str) {
        db.at_the_gate("").await;
        let level = if db.is_mariadb() {
            "SELECT trx_isolation_level FROM information_schema.INNODB_TRX
              WHERE trx_mysql_thread_id IN (
                    SELECT ID FROM information_schema.PROCESSLIST
                     WHERE DB = DATABASE() AND STATE = 'User lock')"
        } else {
            // INNODB_TRX fails if the statement of any session contains bytes that are not UTF-8.
            "SELECT ISOLATION_LEVEL
               FROM performance_schema.events_transactions_current
               JOIN performance_schema.threads USING (THREAD_ID)
              WHERE PROCESSLIST_DB = DATABASE() AND PROCESSLIST_STATE = 'User lock'
                AND STATE = 'ACTIVE'"
        };
        let shown = within(what, async {
            loop {
                if let Some(row) = db.view().run_in_turn(level).await.unwrap().values.pop() {
                    return row;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
        .await;
        assert_eq!(shown, [Some("READ COMMITTED".to_owned())], "{what}");
    }
}

/// Eight tasks of the old owner try again and again to begin a fenced transaction. Their refused
/// guards must not lock the expired lease: a takeover with `SKIP LOCKED` would skip it.
async fn stale_retriers_do_not_hide_an_expired_lease<D: Server>(db: D) {
    const RETRIERS: usize = 8;
    let (a, b) = (db.fence_as("a").await, db.fence_as("b").await);
    let (expired, refusals) = (Gate::new("a has expired"), Arc::new(AtomicUsize::new(0)));
    let over = Arc::new(AtomicBool::new(false));
    let stale = {
        let (expired, refusals, over) = (expired.clone(), refusals.clone(), over.clone());
        job("lease", move |ctx| {
            Box::pin(async move {
                expired.stop().await;
                let retriers = (0..RETRIERS).map(|_| async {
                    while !over.load(SeqCst) {
                        let error = ctx.begin().await.expect_err("a is stale");
                        assert!(error.is_lost(), "{error}");
                        refusals.fetch_add(1, SeqCst);
                    }
                });
                join_all(retriers).await;
                Ok::<_, Error>(())
            })
        })
    };
    let stale = Task::start("a", db.view(), a.run(stale.ttl(LIMIT * 60).on_lost(OnLost::Signal)));
    expired.reached().await;
    assert!(db.expire("lease").await);
    expired.open();
    let look = format!(
        "SELECT 1 FROM fenced_job_leases {} WHERE lease_name = 'lease' FOR UPDATE SKIP LOCKED",
        D::BY_FENCE
    );
    let (mut looks, mut hidden) = (0, 0);
    // Hundreds of steps, so the timeout of the test applies and not that of one step.
    while looks < 200 || refusals.load(SeqCst) < 50 * RETRIERS {
        looks += 1;
        hidden += usize::from(db.sql(&look).await.values.is_empty());
    }
    assert_eq!(hidden, 0, "of {looks} looks");
    assert_eq!(b.run(token_of("lease")).await.unwrap(), 2);
    over.store(true, SeqCst);
    assert!(stale.done().await.unwrap_err().is_lost());
}

/// Stops a renewal of A at the gate, before it commits. The caller then ends A's term, by a release
/// or by a revocation.
async fn renewal_in_flight<D: Server>(db: &D) -> (Owner, Session) {
    let a = db.fence_as("a").await;
    let soon = FOR_GOOD.renew(Duration::from_millis(300));
    let a = Owner::start_on::<D>(&a, "a", "lease", soon, db.view()).await.unwrap();
    let mut gate = db.session("gate").await;
    gate.ok(D::CLOSE).await;
    db.sql(D::pause("a keeper", D::LIVE)).await;
    db.at_the_gate("a keeper").await;
    (a, gate)
}

/// The query returns 1 once the term has ended.
fn ended<D: TestDb>() -> String {
    format!("SELECT count(*) FROM fenced_job_leases WHERE leased_until = {}", D::EXPIRED)
}

async fn a_release_comes_after_the_renewal_in_flight<D: Server>(db: D) {
    let (a, mut gate) = renewal_in_flight(&db).await;
    let run = Task::start("a", db.view(), a.end());
    // The keeper runs one request at a time: the release waits behind the renewal.
    db.at_the_gate("a keeper").await;
    assert!(!run.is_finished());
    assert_eq!(db.int(ended::<D>()).await, 0);
    gate.ok(D::OPEN).await;
    run.done().await.unwrap();
    assert_eq!(db.int(ended::<D>()).await, 1);
    assert_eq!(db.fence_as("b").await.run(token_of("lease")).await.unwrap(), 2);
}

async fn a_revocation_comes_after_the_renewal_in_flight<D: Server>(db: D) {
    // Built first, because that can take long, and the keeper gives a renewal up after 10 s.
    let b = db.fence_as("b").await;
    let (mut a, mut gate) = renewal_in_flight(&db).await;
    let revoking = Task::start("b", db.view(), async move {
        b.admin().revoke(&LeaseName::new("lease").unwrap(), LIMIT, "why").await
    });
    revoking.blocked().await;
    gate.ok(D::OPEN).await;
    assert_eq!(revoking.done().await.unwrap(), Revocation::Complete { fence_token: 2 });
    assert_eq!(db.int(ended::<D>()).await, 1);
    assert_eq!(a.run(Act::Check).await.unwrap_err().code, "Lost");
    assert!(a.end().await.unwrap_err().is_lost());
    assert_eq!((db.int(ended::<D>()).await, db.fence_token("lease").await), (1, 2));
}

/// The acquire is committed, but its answer is lost with the connection. The next try finds the
/// lease that the first one has acquired.
async fn a_lost_answer_is_found_again<D: Server>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    // The row must exist: on InnoDB the first acquisition of a name inserts it separately.
    assert_eq!(db.fence_as("b").await.run(token_of("lease")).await.unwrap(), 1);
    for token in 2..5 {
        proxy.set_at(D::ACQUIRE, Mode::SwallowAnswers);
        let run = Task::start("a", db.view(), fence.run(token_of::<D::Db>("lease").wait(LIMIT)));
        let won = format!(
            "SELECT count(*) FROM fenced_job_leases WHERE fence_token = {token} AND {}",
            D::LIVE
        );
        // Although the keeper still repeats the release for the previous run, whose lost acquire
        // may arrive late.
        eventually("it is acquired", async || db.int(&won).await > 0).await;
        assert!(!run.is_finished());
        proxy.set(Mode::Cut);
        eventually("its connection is cut", async || db.view().pids("a").await.is_empty()).await;
        proxy.set(Mode::Pass);
        assert_eq!(run.done().await.unwrap(), token);
    }
}

/// The answer to a successful acquire is lost. Before the acquire is repeated, another run of the
/// same process learns the new token from the row. The first run must still accept that token.
async fn a_lost_answer_that_another_run_has_seen_is_no_token_set_back<D: Server>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    assert_eq!(db.fence_as("b").await.run(token_of("lease")).await.unwrap(), 1);
    proxy.mute_at(D::ACQUIRE);
    let run = Task::start("a", db.view(), fence.run(token_of::<D::Db>("lease").ttl(LIMIT * 10)));
    eventually("it is acquired", async || db.fence_token("lease").await == 2).await;
    let RunError::Contended(contended) = fence.run(token_of("lease")).await.unwrap_err() else {
        panic!("held")
    };
    assert_eq!(contended.fence_token, 2);
    proxy.cut().await;
    assert_eq!(run.done().await.unwrap(), 2);
}

/// The run is told its own row again.
async fn a_lost_answer_starts_no_job_once_the_lease_has_expired_and_is_paused<D: Server>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    let operator = db.fence_as("b").await;
    assert_eq!(operator.run(token_of("lease")).await.unwrap(), 1);
    proxy.set_at(D::ACQUIRE, Mode::SwallowAnswers);
    let run = fence.run(token_of::<D::Db>("lease").ttl(LIMIT * 10).wait(LIMIT));
    let run = Task::start("a", db.view(), run);
    eventually("it is acquired", async || db.fence_token("lease").await == 2).await;
    operator.admin().pause_unknown_lease(&LeaseName::new("lease").unwrap(), "why").await.unwrap();
    db.expire("lease").await;
    proxy.set(Mode::Cut);
    eventually("its connection is cut", async || db.view().pids("a").await.is_empty()).await;
    proxy.set(Mode::Pass);
    let refused = run.done().await.unwrap_err();
    assert!(matches!(refused, RunError::Paused(_)), "{refused}");
}
