//! The pool's hooks run on the fence's connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Error, Fence};
use fence_tests::{
    app::{RUNS, count, eventually, insert, on},
    conformance,
    jobs::{job, token_of},
    owner::{Act, FOR_GOOD, Owner},
    servers::{PostgresDb, TestDb},
};
use sqlx::{Connection, pool::PoolOptions, postgres::PgPoolOptions};

use super::{connecting_with, write};

conformance! { on postgres:
    a_search_path_does_not_reach_another_run,
    before_acquire_runs_for_each_read_in_the_runs_task,
    after_release_runs_while_the_job_continues,
    a_full_reset_costs_no_login,
    a_failing_hook_is_named,
    renewal_skips_a_hook_that_needs_the_services_task,
}

mod every_driver {
    fence_tests::conformance! { on postgres, mysql, mariadb, sqlite:
        no_hook_makes_a_connection_writable,
        a_hook_that_begins_a_transaction_is_rejected,
    }
    use super::*;
}

tokio::task_local!(static TENANT: u32);

fn releasing_with<D: TestDb>(sql: &'static str) -> PoolOptions<D::Db> {
    PoolOptions::new()
        .after_release(move |conn, _| Box::pin(async move { Ok(D::run(conn, sql).await.is_ok()) }))
}

async fn build<D: TestDb>(db: &D, pool: PoolOptions<D::Db>) -> Result<Fence<D::Db>, Error> {
    db.builder(pool.connect_lazy_with(db.options("a"))).fenced_connections(1).build().await
}

async fn a_search_path_does_not_reach_another_run(db: PostgresDb) {
    db.sql("CREATE SCHEMA a; CREATE TABLE a.t (n int); CREATE TABLE t (n int)").await;
    for reset in ["RESET search_path", "DISCARD ALL"] {
        let fence = build(&db, releasing_with::<PostgresDb>(reset)).await.unwrap();
        let backend = write::<PostgresDb>(&fence, "SELECT pg_backend_pid()").await.unwrap();
        write::<PostgresDb>(&fence, "SET search_path = a").await.unwrap();
        write::<PostgresDb>(&fence, "INSERT INTO t VALUES (1)").await.unwrap();
        // Nor that of a run which is still going on.
        let mut other =
            Owner::start_on::<PostgresDb>(&fence, "a", "other", FOR_GOOD, db.view()).await.unwrap();
        other.ok(Act::Begin(Default::default())).await;
        other.ok(Act::Sql("SET search_path = a".into())).await;
        other.ok(Act::Commit).await;
        write::<PostgresDb>(&fence, "INSERT INTO t VALUES (2)").await.unwrap();
        other.end().await.unwrap();
        assert_eq!(db.int("SELECT count(*) FROM a.t").await, 0);
        let now = write::<PostgresDb>(&fence, "SELECT pg_backend_pid()").await.unwrap();
        assert_eq!(now, backend);
    }
}

async fn a_full_reset_costs_no_login(db: PostgresDb) {
    db.sql("CREATE TABLE t (backend int, path text)").await;
    for reset in ["RESET ALL", "DISCARD ALL"] {
        let fence = build(&db, releasing_with::<PostgresDb>(reset)).await.unwrap();
        let insert =
            "INSERT INTO public.t VALUES (pg_backend_pid(), current_setting('search_path'));
                      SET search_path = leaked";
        for _ in 0..2 {
            let writes = job("job", |ctx| {
                Box::pin(async move {
                    for _ in 0..3 {
                        let mut tx = ctx.begin().await?;
                        on::<PostgresDb>(tx.executor(), insert).await.unwrap();
                        tx.commit().await?;
                    }
                    Ok::<_, Error>(())
                })
            });
            fence.run(writes).await.unwrap();
        }
        assert_eq!(db.int("SELECT count(DISTINCT backend) FROM t").await, 1, "{reset}");
        assert_eq!(db.sql("DELETE FROM t WHERE path <> 'leaked'").await.rows, 6, "{reset}");
    }
}

async fn before_acquire_runs_for_each_read_in_the_runs_task(db: PostgresDb) {
    let calls = Arc::new(AtomicU32::new(0));
    let counted = calls.clone();
    let pool = PgPoolOptions::new().before_acquire(move |conn, _| {
        counted.fetch_add(1, SeqCst);
        let sql = format!("SET app.tenant = {}", TENANT.get());
        Box::pin(async move { Ok(PostgresDb::run(conn, &sql).await.is_ok()) })
    });
    let fence = build(&db, pool).await.unwrap();
    // As in a pool, a new connection runs only `after_connect`.
    write::<PostgresDb>(&fence, "SET app.tenant = 0").await.unwrap();
    for tenant in [1, 2] {
        let reads = job("job", move |ctx| {
            Box::pin(async move {
                for _ in 0..3 {
                    let mut read = ctx.read().await?;
                    let seen = on::<PostgresDb>(read.executor(), "SHOW app.tenant").await.unwrap();
                    assert_eq!(seen.int(), i64::from(tenant));
                    read.close().await?;
                }
                Ok::<_, Error>(())
            })
        });
        TENANT.scope(tenant, fence.run(reads)).await.unwrap();
    }
    assert_eq!(calls.load(SeqCst), 6);
}

async fn after_release_runs_while_the_job_continues(db: PostgresDb) {
    let (released, mut releases) = tokio::sync::mpsc::unbounded_channel();
    let pool = PgPoolOptions::new().after_release(move |_, _| {
        let is_sent = released.send(()).is_ok();
        Box::pin(async move { Ok(is_sent) })
    });
    let fence = build(&db, pool).await.unwrap();
    let waits = job("job", move |ctx| {
        Box::pin(async move {
            ctx.begin().await?.commit().await?;
            eventually("the hook runs", || std::future::ready(releases.try_recv().is_ok())).await;
            Ok::<_, Error>(())
        })
    });
    fence.run(waits).await.unwrap();
}

async fn no_hook_makes_a_connection_writable<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let resets = match D::NAME {
        "postgres" => "SET default_transaction_read_only = off",
        "mysql" => "SET SESSION TRANSACTION READ WRITE; SET autocommit = 1",
        _ => "PRAGMA query_only = 0",
    };
    let replaces = PoolOptions::new().before_acquire(|_, _| Box::pin(async { Ok(false) }));
    for pool in [releasing_with::<D>(resets), releasing_with::<D>("fails"), replaces] {
        let fence = build(&db, pool).await.unwrap();
        write::<D>(&fence, "DELETE FROM runs").await.unwrap();
        let escapes = job("job", |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                D::run(tx.connection(), "ROLLBACK").await.unwrap();
                _ = insert::<D>(&mut tx, 2).await;
                tx.commit().await
            })
        });
        fence.run(escapes).await.unwrap_err();
        assert_eq!(count(&db, 2).await, 0);
    }
}

async fn a_failing_hook_is_named(db: PostgresDb) {
    let limit = Duration::from_secs(2);
    fence_tests::witness::real_time(&db, limit).await;
    let pool = connecting_with::<PostgresDb>("SET ROLE nobody").acquire_timeout(limit);
    let error = build(&db, pool).await.unwrap_err().to_string();
    assert!(error.contains("`after_connect` hook did not succeed"), "{error}");
}

async fn renewal_skips_a_hook_that_needs_the_services_task(db: PostgresDb) {
    let pool = PgPoolOptions::new().after_connect(|_, _| {
        TENANT.get();
        Box::pin(async { Ok(()) })
    });
    let service = async {
        let fence = build(&db, pool).await.unwrap();
        for token in [1, 2] {
            assert_eq!(fence.run(token_of("job")).await.unwrap(), token);
        }
    };
    TENANT.scope(1, service).await;
}

/// A test may do that, to roll back whatever it writes.
async fn a_hook_that_begins_a_transaction_is_rejected<D: TestDb>(db: D) {
    let through_sqlx = PoolOptions::<D::Db>::new()
        .after_connect(|conn, _| Box::pin(async { conn.begin().await.map(std::mem::forget) }));
    for pool in [connecting_with::<D>("BEGIN"), through_sqlx] {
        let error = build(&db, pool.max_connections(1)).await.unwrap_err().to_string();
        assert!(error.contains("Jobs use their own connections"), "{error}");
    }
}
