//! The hooks and the connect options of the service's pool apply to the fenced pool.

use fence_tests::{
    tenant::{self, TENANT},
    users::{drop_user, login, new_user},
};
use futures_util::future::BoxFuture;
use sqlx::Database;

use super::*;

conformance! { on postgres, mysql, mariadb:
    hooks_see_the_tenant_of_the_acquiring_task,
    a_hook_that_releases_the_marker_is_refused,
    harmless_hooks_keep_the_pool_fenced,
    a_running_job_gets_a_new_password,
}

mod postgres_only {
    use super::*;

    conformance! { on postgres:
        a_role_that_a_hook_sets_can_drain,
        the_pool_works_behind_a_session_pooler,
    }
}

fn run_sql<'c, D: PoolDb>(
    conn: &'c mut <D::Sqlx as Database>::Connection,
    sql: impl AsRef<str> + Send + 'c,
) -> BoxFuture<'c, sqlx::Result<bool>> {
    Box::pin(async move {
        let result = D::send(conn, sql.as_ref()).await;
        result.map(|_| true).map_err(|error| sqlx::Error::Protocol(error.to_string()))
    })
}

/// A's pool writes, and stops at a takeover by the same fence.
pub(super) async fn assert_fenced<D: PoolDb>(db: &D, fence: &Service<D>, lease: &str) {
    let a = fence.owner(lease).await.unwrap();
    let before = db.int(READ).await;
    let mut stale = a.pool().acquire().await.unwrap();
    D::send(&mut stale, &format!("{WRITE}; COMMIT")).await.unwrap();
    db.expire(lease).await;

    let b = fence.owner(lease).await.unwrap();
    D::send(&mut stale, &format!("{WRITE}; COMMIT")).await.unwrap_err();
    through::<D>(&b.pool(), format!("{WRITE}; COMMIT")).await.unwrap();
    assert_eq!(db.int(READ).await, before + 2);
    b.end().await.unwrap();
}

async fn hooks_see_the_tenant_of_the_acquiring_task<D: PoolDb>(db: D) {
    let hooks = PoolOptions::new()
        .after_connect(|conn, _| {
            Box::pin(async { run_sql::<D>(conn, tenant::set_sql::<D>()).await.map(drop) })
        })
        .before_acquire(|conn, _| run_sql::<D>(conn, tenant::set_sql::<D>()));
    let fence = Service::with_pool(&db, hooks).await;
    let a = fence.owner(LEASE).await.unwrap();
    let mut held = Vec::new();
    // The first reuses the idle session, and the others open one.
    for tenant in 7..10 {
        let mut conn = TENANT.scope(tenant, a.pool().acquire()).await.unwrap();
        let seen = D::send(&mut conn, &format!("SELECT {}", tenant::of_session::<D>())).await;
        assert_eq!(seen.unwrap().int(), tenant);
        held.push(conn);
    }
}

async fn a_hook_that_releases_the_marker_is_refused<D: PoolDb>(db: D) {
    let mut resets = vec![release_locks::<D>()];
    resets.extend((D::NAME == "postgres").then_some("DISCARD ALL"));
    for reset in resets {
        let after_release =
            PoolOptions::new().after_release(move |conn, _| run_sql::<D>(conn, reset));
        let before_acquire =
            PoolOptions::new().before_acquire(move |conn, _| run_sql::<D>(conn, reset));
        for options in [after_release, before_acquire] {
            let result = Service::with_pool(&db, options).await.owner(LEASE).await;
            let error = result.unwrap_err().into_job().unwrap();
            assert_eq!(error.kind(), ErrorKind::Config, "{error}");
            assert!(error.to_string().contains("`after_release` or `before_acquire`"), "{error}");
        }
    }
}

async fn harmless_hooks_keep_the_pool_fenced<D: PoolDb>(db: D) {
    create_table(&db).await;
    let discards = PoolOptions::new().before_acquire(|_, _| Box::pin(async { Ok(false) }));
    assert_fenced(&db, &Service::with_pool(&db, discards).await, "discards").await;

    let changes = match D::NAME {
        "postgres" => PoolOptions::new().after_release(|conn, _| run_sql::<D>(conn, "RESET ALL")),
        // An ATTACH that did not commit would block the takeover.
        _ => PoolOptions::new().after_connect(|conn, _| {
            Box::pin(async { run_sql::<D>(conn, "SET autocommit = 0").await.map(drop) })
        }),
    };
    let fence = Service::with_pool(&db, changes).await;
    let idle = fence.owner("idle").await.unwrap();
    take_over(&db, "idle").await;
    drop(idle);
    assert_fenced(&db, &fence, "changes").await;
}

async fn a_running_job_gets_a_new_password<D: PoolDb>(db: D) {
    let user = new_user(&db, 20).await;
    let options = login(&db, &user, "first");
    let fence = Service::<D>::new(PoolOptions::new(), options, |pool| db.builder(pool)).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let _first = pool.acquire().await.unwrap();

    let clause = if D::NAME == "mysql" { "IDENTIFIED BY" } else { "PASSWORD" };
    db.sql(format!("ALTER USER {user} {clause} 'second'")).await;
    fence.pool.set_connect_options(D::convert(login(&db, &user, "second")));
    eventually("a second session opens", async || pool.acquire().await.is_ok()).await;
    drop_user(&db, &user).await;
}

async fn a_role_that_a_hook_sets_can_drain(db: PostgresDb) {
    service(&db).await;
    let user = new_user(&db, 20).await;
    let role = format!("{user}_role");
    db.sql(format!(
        "CREATE ROLE {role} ROLE {user}; GRANT ALL ON SCHEMA public TO {role};
         GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
    ))
    .await;
    let set_role = &*format!("SET ROLE {role}").leak();
    let options = PoolOptions::new().after_connect(move |conn, _| {
        Box::pin(async move { run_sql::<PostgresDb>(conn, set_role).await.map(drop) })
    });
    let fence = Service::new(options, login(&db, &user, "first"), |pool| db.verifier(pool)).await;
    assert_fenced(&db, &fence, LEASE).await;
    drop_user(&db, &role).await;
    drop_user(&db, &user).await;
}

async fn the_pool_works_behind_a_session_pooler(db: PostgresDb) {
    create_table(&db).await;
    let options = db.through_pgbouncer("pool_mode = session\ndefault_pool_size = 20");
    let builder = |pool| db.builder(pool).session_pooler();
    assert_fenced(&db, &Service::new(PoolOptions::new(), options, builder).await, LEASE).await;
}
