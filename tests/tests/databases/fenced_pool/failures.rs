//! A drain that cannot finish. The job's body never starts then.

use fence_runtime::{Admin, admin::Selector};
use fence_tests::{
    jobs::token_of,
    users::{drop_user, login, new_user},
};
use sqlx::{ConnectOptions, Postgres};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_missing_grant_fails_an_attempt_and_names_the_session,
    a_revocation_reports_a_session_that_does_not_end,
    a_slow_drain_logs_its_sessions_once,
}

mod logic {
    use super::*;

    conformance! { on postgres:
        a_shutdown_ends_a_slow_drain_and_costs_no_attempt,
        a_started_job_still_runs_in_a_shutdown,
        a_loss_ends_a_slow_drain,
        a_cancellation_drains_the_other_leases_before_it_fails,
        a_cancellation_outlasts_a_failed_drain,
        a_cancellation_names_the_lease_of_an_unconfirmed_raise,
        a_failed_cancellation_names_each_lease_that_a_repeat_skips,
    }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: a_drain_outlasts_a_routine_of_another_definer }
}

/// Returns its attempt.
fn attempt<D: TestDb>() -> fence_tests::jobs::Job<'static, D::Db, Option<u32>, Error> {
    let attempt = job(LEASE, |ctx| Box::pin(async { Ok(ctx.attempt()) }));
    attempt.fenced_pool().ttl(HOUR).work(Work::once("import").max_attempts(5))
}

async fn user_with_tables<D: TestDb>(db: &D) -> (String, Fence<D::Db>) {
    let user = new_user(db, 20).await;
    if D::NAME == "postgres" {
        db.sql(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {user}")).await;
    }
    let pool = PoolOptions::new().connect_lazy_with(login(db, &user, "first"));
    (user, db.verifier(pool).build().await.unwrap())
}

async fn a_missing_grant_fails_an_attempt_and_names_the_session<D: TestDb>(db: D) {
    setup(&db).await;
    let (old_user, old) = user_with_tables(&db).await;
    let (new_user, new) = user_with_tables(&db).await;
    let a = PoolOwner::with_pool(&old, LEASE).await.unwrap();
    let session = through::<D>(&a.pool(), D::PID).await.unwrap().int();
    db.expire(LEASE).await;

    let Err(RunError::Fence(error)) = new.run(attempt::<D>()).await else { panic!("it started") };
    let grant = match db.product() {
        "postgres" => "pg_signal_backend",
        "mysql" => "CONNECTION_ADMIN",
        _ => "CONNECTION ADMIN",
    };
    let message = error.to_string();
    assert!(message.contains(&format!("session {session}.")) && message.contains(grant), "{error}");
    assert_eq!(message.contains("SQL SECURITY INVOKER"), D::NAME == "mysql", "{error}");
    let outcome = fence_tests::parked::row(&new, LEASE).await.outcome.unwrap();
    assert!(outcome.starts_with("failed") && outcome.contains(grant), "{outcome}");

    let Err(RunError::Fence(error)) = new.run(token_of(LEASE)).await else {
        panic!("a job without a pool started after the failed drain")
    };
    assert!(error.to_string().contains(grant), "{error}");

    let error = new.admin().revoke(&LEASE.parse().unwrap(), SHORT_WAIT, "why").await.unwrap_err();
    let message = error.to_string();
    assert!(message.contains("the token was raised") && message.contains(grant), "{error}");

    let scope = if D::NAME == "mysql" { "ON *.*" } else { "" };
    db.sql(format!("GRANT {grant} {scope} TO {new_user}")).await;
    // On MariaDB, only new sessions get a global privilege.
    let pool = PoolOptions::new().connect_lazy_with(login(&db, &new_user, "first"));
    let granted = db.verifier(pool).build().await.unwrap();
    assert_eq!(granted.run(attempt::<D>()).await.unwrap(), Some(2));
    through::<D>(&a.pool(), WRITE).await.unwrap_err();
    drop_user(&db, &old_user).await;
    drop_user(&db, &new_user).await;
}

/// A's session outlives every request of the returned fence to end it, as during a long rollback.
struct Stuck<D: TestDb> {
    fence: Fence<D::Db>,
    session: Session,
    proxy: Proxy,
    _a: PoolOwner<D::Db>,
}

async fn stuck<D: TestDb>(db: &D) -> Stuck<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    stuck_on(db, LEASE).await
}

async fn stuck_on<D: TestDb>(db: &D, lease: &str) -> Stuck<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    let a = PoolOwner::start(&setup(db).await, lease).await.unwrap();
    let session = attached(db, &a).await;
    if D::NAME == "postgres" {
        let database = db.text("SELECT current_database()").await.unwrap();
        db.sql(format!(
            "CREATE FUNCTION pg_terminate_backend(int) RETURNS bool LANGUAGE sql AS 'SELECT true';
             ALTER DATABASE {database} SET search_path = public, pg_catalog"
        ))
        .await;
    }
    let (proxy, builder) = Proxy::before_pool(db, 2).await;
    if D::NAME == "mysql" {
        proxy.rewrite("KILL CONNECTION", "DO");
    }
    let fence = builder.build().await.unwrap();
    db.expire(lease).await;
    Stuck { fence, session, proxy, _a: a }
}

impl<D: TestDb> Stuck<D> {
    /// Starts a run, and returns when it has tried to end the session.
    async fn draining(&self) -> tokio::task::JoinHandle<Result<Option<u32>, RunError<Error>>> {
        self.proxy.set_at("fence_end_session", Mode::Pass);
        let run = tokio::spawn(self.fence.run(attempt::<D>().renew(Duration::from_millis(50))));
        eventually("the run drains", async || !self.proxy.is_armed()).await;
        run
    }
}

async fn a_revocation_reports_a_session_that_does_not_end<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let stuck = stuck(&db).await;
    let lease = LEASE.parse().unwrap();
    let error = stuck.fence.admin().revoke(&lease, SHORT_WAIT, "test").await.unwrap_err();
    let message = error.to_string();
    assert!(message.contains("the token was raised"), "{error}");
    assert!(message.contains(&format!("session {} did not end", stuck.session.pid())), "{error}");
    assert_eq!(db.fence_token(LEASE).await, 2);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 1);
}

async fn a_slow_drain_logs_its_sessions_once<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    log::capture();
    let lease = &log::lease(LEASE);
    let stuck = stuck_on(&db, lease).await;
    let _run = tokio::spawn(stuck.fence.run(token_of(lease).fenced_pool().ttl(HOUR)));
    let session = stuck.session.pid().to_string();
    let count_logged = || {
        let lines = log::about(lease).into_iter();
        lines.filter(|line| line.field("session_ids") == Some(&session)).count()
    };
    eventually("the session is logged", async || count_logged() > 0).await;
    for _ in 0..2 {
        stuck.proxy.set_at("fence_find_markers", Mode::Pass);
        eventually("another round begins", async || !stuck.proxy.is_armed()).await;
    }
    assert_eq!(count_logged(), 1);
}

/// Not `conformance!`, because only a runtime with one thread can advance its clock.
#[tokio::test]
async fn postgres_a_slow_rollback_fails_the_run_after_five_minutes() {
    let db = PostgresDb::open().await;
    let stuck = stuck(&db).await;
    let run = stuck.draining().await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(300)).await;
    tokio::time::resume();

    let Err(RunError::Fence(error)) = run.await.unwrap() else { panic!("it started") };
    let message = error.to_string();
    let cause = format!("session {} did not end within 300s", stuck.session.pid());
    assert!(message.contains(&cause) && message.contains("rolling back"), "{error}");
}

async fn a_shutdown_ends_a_slow_drain_and_costs_no_attempt(db: PostgresDb) {
    let stuck = stuck(&db).await;
    let run = stuck.draining().await;
    assert!(within("the shutdown", stuck.fence.shutdown(HOUR)).await.is_empty());
    assert!(matches!(run.await.unwrap(), Err(RunError::ShuttingDown(_))));

    db.sql("DROP FUNCTION public.pg_terminate_backend").await;
    assert_eq!(db.fence_as("c").await.run(attempt::<PostgresDb>()).await.unwrap(), Some(1));
}

async fn a_started_job_still_runs_in_a_shutdown(db: PostgresDb) {
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    fence_tests::witness::real_time(&db, Duration::from_secs(3)).await;
    proxy.set_at("fence_find_markers", Mode::Delay(Duration::from_millis(50)));
    let run = fence.start(attempt::<PostgresDb>()).await.unwrap();
    fence.shutdown(HOUR).await;
    assert_eq!(run.await.unwrap(), Some(1));
}

async fn a_loss_ends_a_slow_drain(db: PostgresDb) {
    let stuck = stuck(&db).await;
    let run = stuck.draining().await;
    db.expire(LEASE).await;
    assert!(within("the run ends", run).await.unwrap().unwrap_err().is_lost());
}

/// The server refuses the KILL while the session has the definer's identity.
async fn a_drain_outlasts_a_routine_of_another_definer(db: InnoDb) {
    setup(&db).await;
    let (user, fence) = user_with_tables(&db).await;
    let (mut gate, pass) = closed_gate(&db).await;
    db.sql(format!("CREATE PROCEDURE wait() DO {pass}")).await;
    let a = PoolOwner::start(&fence, LEASE).await.unwrap();
    let mut stale = login(&db, &user, "first").connect().await.unwrap();
    InnoDb::run(&mut stale, &a.attach).await.unwrap();

    let proxy = Proxy::to(db.options("b").server()).await.unwrap();
    let options = login(&db, &user, "first").through(proxy.port());
    let options = options.ssl_mode(sqlx::mysql::MySqlSslMode::Disabled);
    let successor =
        db.verifier(PoolOptions::new().connect_lazy_with(options)).build().await.unwrap();
    let takeover = async {
        db.view().at_user_lock().await;
        db.expire(LEASE).await;
        // The drain rolls back only after an error.
        proxy.set_at("ROLLBACK", Mode::Pass);
        let end_routine = async {
            eventually("a KILL is refused", async || !proxy.is_armed()).await;
            open_gate::<InnoDb>(&mut gate).await;
        };
        tokio::join!(PoolOwner::start(&successor, LEASE), end_routine).0.unwrap()
    };
    let (_, _b) = tokio::join!(InnoDb::run(&mut stale, "CALL wait()"), takeover);
    InnoDb::run(&mut stale, WRITE).await.unwrap_err();
    drop_user(&db, &user).await;
}

/// The operator may end only the session of the lease `b`, which has its own login.
async fn a_cancellation_drains_the_other_leases_before_it_fails(db: PostgresDb) {
    let superuser = setup(&db).await;
    let (user, operator) = user_with_tables(&db).await;
    let work = || Work::once("import").max_attempts(3);
    let a = PoolOwner::start_with(&superuser, "a", work(), true).await.unwrap();
    let b = PoolOwner::start_with(&operator, "b", work(), true).await.unwrap();
    let c = PoolOwner::start_with(&superuser, "c", work(), true).await.unwrap();
    let _stuck = (a.pool().acquire().await.unwrap(), c.pool().acquire().await.unwrap());
    let mut stale = b.pool().acquire().await.unwrap();

    let error = operator.admin().cancel(&Selector::all(), SHORT_WAIT, "test").await.unwrap_err();
    assert_eq!(error.lease(), Some("a"));
    assert!(error.to_string().contains("the token was raised"), "{error}");
    assert!(error.to_string().contains("revoke \"a\", \"c\""), "{error}");
    PostgresDb::run(&mut stale, WRITE).await.unwrap_err();
    drop_user(&db, &user).await;
}

/// Runs of `once` work on three leases, each with a session.
async fn three_imports(
    db: &PostgresDb,
    fence: &Fence<Postgres>,
) -> Vec<(Session, PoolOwner<Postgres>)> {
    let mut runs = Vec::new();
    for lease in ["a", "b", "c"] {
        let work = Work::once("import").max_attempts(3);
        let owner = PoolOwner::start_with(fence, lease, work, false).await.unwrap();
        runs.push((attached(db, &owner).await, owner));
    }
    runs
}

/// A repeated bulk cancellation does not select work whose token is already raised.
async fn a_failed_cancellation_names_each_lease_that_a_repeat_skips(db: PostgresDb) {
    fail_and_repeat(&db, "fence_find_markers", Mode::Hold).await;
}

async fn a_cancellation_names_the_lease_of_an_unconfirmed_raise(db: PostgresDb) {
    fail_and_repeat(&db, "fence_raise_token", Mode::SwallowAnswers).await;
}

/// An outage begins at the first lease's `statement`.
async fn fail_and_repeat(db: &PostgresDb, statement: &str, outage: Mode) {
    let fence = setup(db).await;
    let mut runs = three_imports(db, &fence).await;
    let (proxy, options) = Proxy::before(db, "operator").await;
    let timeout = Duration::from_secs(5);
    let pool = PoolOptions::new().acquire_timeout(timeout).connect_lazy_with(options);
    let operator =
        Admin::<Postgres>::builder(pool).response_timeout(timeout).build().await.unwrap();
    proxy.set_at(statement, outage);
    let error = operator.cancel(&Selector::all(), SHORT_WAIT, "test").await.unwrap_err();
    // The call has ended at its first failed revocation, and has not waited for each lease.
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_leases WHERE owner_token = ''").await, 1);
    assert!(error.to_string().contains(r#"and revoke "a", which"#), "{error}");

    fence.admin().cancel(&Selector::all(), HOUR, "test").await.unwrap();
    fence.admin().revoke(&"a".parse().unwrap(), HOUR, "why").await.unwrap();
    for (session, _) in &mut runs {
        session.run(WRITE).await.unwrap_err();
    }
}

async fn a_cancellation_outlasts_a_failed_drain(db: PostgresDb) {
    let fence = setup(&db).await;
    let mut runs = three_imports(&db, &fence).await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let operator = builder.build().await.unwrap().admin();
    proxy.set_at("fence_find_markers", Mode::Hold);
    let recover = async {
        eventually("the first drain waits", async || proxy.mode() == Mode::Hold).await;
        let before = proxy.connections();
        eventually("it has timed out", async || proxy.connections() > before).await;
        proxy.set(Mode::Pass);
    };
    let all = Selector::all();
    let (cancelled, ()) = tokio::join!(operator.cancel(&all, SHORT_WAIT, "test"), recover);
    assert_eq!(cancelled.unwrap().len(), 3);
    for (session, _) in &mut runs {
        session.run(WRITE).await.unwrap_err();
    }
}
