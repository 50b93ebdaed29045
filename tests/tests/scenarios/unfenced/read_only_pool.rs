//! `Fence::read_only_pool`.

use std::sync::{Arc, Mutex};

use fence_tests::{app::eventually, conformance, cut::cut, log};
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    no_route_writes_and_the_log_names_the_fix,
    each_hook_runs_once_and_after_connect_leaves_no_writable_session,
    a_rejecting_hook_or_a_cancellation_leaves_no_writable_session,
    it_is_lazy_and_follows_the_services_pool,
}

fn make_writable<D: TestDb>() -> &'static str {
    match D::NAME {
        "postgres" => "RESET ALL; SET default_transaction_read_only = off",
        "mysql" => "SET SESSION TRANSACTION READ WRITE",
        _ => "PRAGMA query_only = 0",
    }
}

async fn no_route_writes_and_the_log_names_the_fix<D: TestDb>(db: D) {
    log::capture();
    db.sql(ENTRIES).await;
    let fence = db.fence().await;
    for route in Route::ALL {
        let lease = log::lease("read-only");
        let pool = fence.read_only_pool().unwrap();
        let writes = job(&lease, move |_: &Ctx<D>| Box::pin(route.insert::<D>(pool)));
        fence.run(writes.work(Work::once("insert"))).await.unwrap_err();
        let lines = log::about(&lease);
        assert!(
            lines.iter().any(|it| it.message.contains("inside `ctx.transaction`")),
            "{lines:?}"
        );
    }
    for route in Route::ALL {
        route.insert::<D>(db.pool().clone()).await.unwrap();
    }
    assert_eq!(run::<D>(&fence.read_only_pool().unwrap(), COUNT).await.unwrap().int(), 6);
}

async fn each_hook_runs_once_and_after_connect_leaves_no_writable_session<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let (set_tenant, tenant) = match D::NAME {
        "postgres" => ("PREPARE tenant AS SELECT 7", "EXECUTE tenant"),
        "mysql" => ("SET @tenant = 7", "SELECT @tenant"),
        _ => ("PRAGMA cache_size = 7", "PRAGMA cache_size"),
    };
    let calls = Arc::new(Mutex::new(Vec::new()));
    let acquires = calls.clone();
    let releases = calls.clone();
    let service = PoolOptions::new()
        .after_connect(move |conn, _| {
            Box::pin(async move {
                D::run(conn, &format!("{set_tenant}; {}", make_writable::<D>())).await.unwrap();
                Ok(())
            })
        })
        .before_acquire(move |conn, _| {
            acquires.lock().unwrap().push("acquire");
            Box::pin(async { Ok(D::run(conn, COUNT).await.is_ok()) })
        })
        .after_release(move |conn, _| {
            releases.lock().unwrap().push("release");
            Box::pin(async { Ok(D::run(conn, COUNT).await.is_ok()) })
        });
    let fence = db.builder(service.connect_lazy_with(db.options("a"))).build().await.unwrap();
    let pool = fence.read_only_pool().unwrap();
    calls.lock().unwrap().clear();
    for _ in 0..2 {
        let mut conn = pool.acquire().await.unwrap();
        assert_eq!(D::run(&mut conn, tenant).await.unwrap().int(), 7);
        D::run(&mut conn, INSERT).await.unwrap_err();
        conn.return_to_pool().await;
    }
    assert_eq!(*calls.lock().unwrap(), ["release", "acquire", "release"]);
    for route in Route::ALL {
        route.insert::<D>(pool.clone()).await.unwrap_err();
    }
    assert_eq!(db.int(COUNT).await, 0);
}

async fn a_rejecting_hook_or_a_cancellation_leaves_no_writable_session<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    for service in [
        PoolOptions::new(),
        PoolOptions::new().before_acquire(|_, _| Box::pin(async { Ok(false) })),
        PoolOptions::new().after_release(|_, _| Box::pin(async { Ok(false) })),
    ] {
        let service = service.max_connections(1).connect_lazy_with(db.options("a"));
        let fence = db.builder(service).build().await.unwrap();
        let pool = fence.read_only_pool().unwrap();
        for polls in 0..5 {
            drop(cut(polls, pool.acquire()).await);
            let mut conn = pool.acquire().await.unwrap();
            D::run(&mut conn, INSERT).await.unwrap_err();
            assert_eq!(D::run(&mut conn, COUNT).await.unwrap().int(), 0);
            conn.return_to_pool().await;
        }
    }
}

/// The options of another database show a change as clearly as another password would.
async fn it_is_lazy_and_follows_the_services_pool<D: TestDb>(db: D) {
    let other = db.another().await;
    other.sql(ENTRIES).await;
    let service = PoolOptions::new().min_connections(1).connect_lazy_with(db.options("a"));
    let fence = db.builder(service.clone()).build().await.unwrap();
    let pool = fence.read_only_pool().unwrap();
    fence.run(fence_tests::jobs::token_of("job")).await.unwrap();
    assert_eq!(pool.size(), 0);

    let before = format!("{:?}", pool.connect_options());
    service.set_connect_options(other.options("a"));
    eventually("the update", async || format!("{:?}", pool.connect_options()) != before).await;
    assert_eq!(run::<D>(&pool, COUNT).await.unwrap().int(), 0);
    service.close().await;
    eventually("it is closed", async || pool.is_closed() && pool.size() == 0).await;
}

#[tokio::test]
async fn a_panic_in_direct_with_keeps_the_former_options() {
    let db = fence_tests::servers::sqlite().await;
    let vault = Arc::new(Mutex::new(Some(db.options("a"))));
    let source = vault.clone();
    let builder = db.builder(db.pool().clone());
    let direct = move || source.lock().unwrap().clone().expect("the vault is down");
    let fence = builder.direct_with(direct).build().await.unwrap();
    fence.read_only_pool().unwrap();
    *vault.lock().unwrap() = None;
    let options = fence.read_only_pool().unwrap().connect_options();
    assert_eq!(options.get_filename(), db.options("a").get_filename());
}

#[cfg(feature = "servers")]
mod without_autocommit {
    use super::*;

    conformance! { on mysql, mariadb: a_hook_leaves_no_writable_transaction }

    async fn a_hook_leaves_no_writable_transaction<D: TestDb>(db: D) {
        db.sql(ENTRIES).await;
        let service = PoolOptions::new().after_connect(|conn, _| {
            let sql = format!("{}; SET autocommit = 0; {COUNT}", make_writable::<D>());
            Box::pin(async move {
                D::run(conn, &sql).await.unwrap();
                Ok(())
            })
        });
        let fence = db.builder(service.connect_lazy_with(db.options("a"))).build().await.unwrap();
        let pool = fence.read_only_pool().unwrap();
        pool.acquire().await.unwrap().return_to_pool().await;
        run::<D>(&pool, INSERT).await.unwrap_err();
    }
}

#[cfg(feature = "servers")]
mod sessions {
    use fence_tests::servers::PostgresDb;

    use super::*;

    conformance! { on postgres, pgbouncer: a_reset_keeps_it_read_only_or_a_role_is_advised }

    async fn a_reset_keeps_it_read_only_or_a_role_is_advised(db: PostgresDb) {
        db.sql(ENTRIES).await;
        let pool = db.fence().await.read_only_pool();
        if db.is_pooled() {
            return assert!(pool.unwrap_err().to_string().contains("ALTER ROLE"));
        }
        let mut conn = pool.unwrap().acquire().await.unwrap();
        PostgresDb::run(&mut conn, "DISCARD ALL").await.unwrap();
        assert_eq!(PostgresDb::run(&mut conn, INSERT).await.unwrap_err().code, "25006");
    }
}
