//! A sealed pool that cannot be fenced gets an error, before a session takes a marker.

use fence_tests::users::{drop_user, login, new_user};
use sqlx::{Connection, Executor, PgConnection};

use super::*;

conformance! { on postgres, mysql, mariadb:
    another_database_is_refused_until_the_pool_is_corrected,
    a_login_that_cannot_check_the_lease_is_refused,
    an_unreachable_server_is_a_database_error,
    a_job_without_the_option_is_refused,
    a_pool_is_probed_once_and_never_used,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        a_transaction_pooler_is_refused,
        a_statement_pooler_is_refused,
        a_transaction_pooler_is_refused_although_a_hook_pins_its_sessions,
    }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb:
        a_database_of_the_same_name_on_another_server_is_refused,
        a_full_set_of_markers_is_not_reported_as_a_missing_grant,
    }
}

/// A service whose fence is correct, and whose own pool has these options. Without fence's checks,
/// sqlx would retry each rejected session for an hour.
async fn sealed<D: PoolDb>(db: &D, options: ConnectOptionsOf<D::Db>) -> Service<D> {
    let settings = PoolOptions::new().acquire_timeout(HOUR);
    Service::new(settings, options, |_| db.builder(db.pool().clone())).await
}

async fn assert_refused<D: PoolDb>(service: &Service<D>, cause: &str) {
    let error = service.owner(LEASE).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains(cause), "{error}");
}

async fn another_database_is_refused_until_the_pool_is_corrected<D: PoolDb>(db: D) {
    let other = db.another().await;
    let _same_lease = PoolOwner::start(&other.fence().await, LEASE).await.unwrap();
    let service = sealed(&db, other.options("a")).await;
    assert_refused(&service, "another server or database").await;
    assert_refused(&service, "another server or database").await;

    service.pool.set_connect_options(D::convert(db.options("a")));
    service.owner(LEASE).await.unwrap().end().await.unwrap();
}

async fn a_database_of_the_same_name_on_another_server_is_refused(db: InnoDb) {
    let name = db.text("SELECT DATABASE()").await.unwrap();
    let other = db.started_with(&[]).await;
    other.sql(format!("CREATE DATABASE IF NOT EXISTS `{name}`")).await;
    let service = sealed(&db, other.options("a").database(&name)).await;
    assert_refused(&service, "another server or database").await;
}

async fn a_login_that_cannot_check_the_lease_is_refused<D: PoolDb>(db: D) {
    let user = new_user(&db, 20).await;
    if D::NAME == "mysql" {
        db.sql(format!("REVOKE SELECT ON * FROM {user}")).await;
    }
    let service = sealed(&db, login(&db, &user, "first")).await;
    assert_refused(&service, "grant it SELECT and UPDATE on").await;

    db.sql(format!("GRANT SELECT, UPDATE ON fenced_job_leases TO {user}")).await;
    service.owner(LEASE).await.unwrap().end().await.unwrap();
    drop_user(&db, &user).await;
}

async fn an_unreachable_server_is_a_database_error<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, options) = Proxy::before(&db, "a").await;
    proxy.set(Mode::Swallow);
    let settings = PoolOptions::new().acquire_timeout(Duration::from_millis(200));
    let service = Service::<D>::new(settings, options, |_| db.builder(db.pool().clone())).await;
    let error = service.owner(LEASE).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Database, "{error}");
    assert!(error.to_string().contains("no connection within 200ms"), "{error}");
}

async fn a_job_without_the_option_is_refused<D: PoolDb>(db: D) {
    let service = service(&db).await;
    let import = service.job(LEASE, |ctx| Box::pin(ctx.fenced_pool()));
    let error = service.run(import).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("`fenced_pool = true`"), "{error}");
}

async fn a_pool_is_probed_once_and_never_used<D: PoolDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, options) = Proxy::before(&db, "a").await;
    let service = sealed(&db, options).await;
    service.owner(LEASE).await.unwrap().end().await.unwrap();
    eventually("the probe's connections close", async || proxy.open_connections() == 0).await;
    let before = proxy.connections();
    service.owner(LEASE).await.unwrap().end().await.unwrap();
    assert_eq!(proxy.connections() - before, 2, "a session takes two logins");
    assert_eq!((service.pool.size(), service.pool.is_closed()), (0, false));
}

/// Counts the markers before the job ends, because the drain of a failed run would remove them.
async fn assert_refused_without_a_marker(db: &PostgresDb, service: &Service<PostgresDb>) {
    let markers = "SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database
                   WHERE locktype = 'advisory' AND datname = current_database()";
    let mut observer = db.session("observer").await;
    let import = service.job(LEASE, move |ctx| {
        Box::pin(async move {
            let refused = ctx.fenced_pool().await;
            assert_eq!(observer.ok(markers).await.int(), 0);
            refused
        })
    });
    let error = service.run(import.fenced_pool().ttl(HOUR)).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("a pooler in transaction mode"), "{error}");
}

async fn a_transaction_pooler_is_refused(db: PostgresDb) {
    for settings in
        ["", "server_round_robin = 0\nmax_prepared_statements = 0", "default_pool_size = 1"]
    {
        let options = db.through_pgbouncer(settings);
        let service = sealed(&db, options.clone()).await;
        assert_refused_without_a_marker(&db, &service).await;

        // The next run's drain must not end the client that has the probe's session now.
        let mut other = PgConnection::connect_with(&PostgresDb::convert(options)).await.unwrap();
        other.execute("BEGIN; SELECT 1").await.unwrap();
        PoolOwner::start(&service, LEASE).await.unwrap().end().await.unwrap();
        other.execute("COMMIT").await.unwrap();
    }
}

async fn a_statement_pooler_is_refused(db: PostgresDb) {
    let service = sealed(&db, db.through_pgbouncer("pool_mode = statement")).await;
    assert_refused_without_a_marker(&db, &service).await;
}

/// MySQL gives the errors of ATTACH the same SQLSTATE as a missing privilege.
async fn a_full_set_of_markers_is_not_reported_as_a_missing_grant(db: InnoDb) {
    let service = service(&db).await;
    let mut sessions = Vec::new();
    for _ in 0..32 {
        sessions.push(db.session("attached").await);
    }
    let import = service.job(LEASE, |ctx| {
        Box::pin(async move {
            for session in &mut sessions {
                session.ok(ctx.attach_sql()?).await;
            }
            ctx.fenced_pool().await
        })
    });
    let error = service.run(import.fenced_pool().ttl(HOUR)).await.unwrap_err().into_job().unwrap();
    assert_eq!(error.kind(), ErrorKind::Database, "{error}");
    assert!(error.to_string().contains("32 sessions already"), "{error}");
}

/// The probe's connections keep their sessions, as they can by chance on a busy pooler.
async fn a_transaction_pooler_is_refused_although_a_hook_pins_its_sessions(db: PostgresDb) {
    let pins = PoolOptions::new().after_connect(|conn: &mut PgConnection, _| {
        Box::pin(async { conn.execute("BEGIN").await.map(drop) })
    });
    let builder = |_| db.builder(db.pool().clone());
    let service = Service::<PostgresDb>::new(pins, db.through_pgbouncer(""), builder).await;
    assert_refused_without_a_marker(&db, &service).await;
}
