//! What is special about `.transaction_pooler()`. The race, scheduler, step and protection tests
//! also run through PgBouncer.

use std::time::Duration;

use fence_runtime::{Error, ErrorKind, Fence, FenceBuilder, OnLost, Protect, TxOptions};
use fence_tests::{
    app::{RUNS, count, eventually, insert, on},
    conformance,
    jobs::{free_soon, job, token_of},
    log,
    owner::{Act, Owner},
    parked::HOUR,
    servers::{PostgresDb, TestDb},
    stepper::{Gate, LIMIT, Task},
};
use sqlx::{
    ConnectOptions, Executor, MySqlPool, Postgres,
    migrate::Migrate,
    postgres::{PgConnectOptions, PgPoolOptions},
};

use super::connecting_with;

conformance! { on pgbouncer:
    an_unsuitable_pooler_is_rejected,
    it_works_without_named_statements_and_on_one_server_connection,
    a_hook_that_needs_a_session_is_rejected,
    a_setting_that_stays_in_a_session_is_logged,
    build_needs_half_of_a_thread_s_stack,
    a_migration_waits_for_a_direct_one,
    a_full_pool_costs_the_lease_and_commits_nothing,
    a_frozen_holder_is_ended,
    a_job_that_leaves_its_transaction_never_gets_a_certain_outcome,
    a_failed_nested_begin_lets_no_write_through,
    a_slow_statement_after_a_raw_commit_is_no_certain_rollback,
    a_transaction_that_has_ended_is_gone_although_its_session_is_not,
}

const LEASE: &str = "billing";
const UNTRACKED: &str = "max_prepared_statements = 0";
const NAMES_ITSELF: &str = "SET application_name = 'mine'";
const ONE_CONNECTION: &str = "default_pool_size = 1";

fn through(options: PgConnectOptions) -> FenceBuilder<Postgres> {
    Fence::builder(PgPoolOptions::new().connect_lazy_with(options)).transaction_pooler().migrate()
}

/// Its `after_connect` hook sends two queries.
fn connecting_with_both(first: &'static str, last: &'static str) -> PgPoolOptions {
    PgPoolOptions::new().after_connect(move |conn, _| {
        Box::pin(async move {
            conn.execute(first).await?;
            conn.execute(last).await.map(drop)
        })
    })
}

async fn an_unsuitable_pooler_is_rejected(db: PostgresDb) {
    let with = |settings| through(db.through_pgbouncer(settings));
    for (builder, fix) in [
        (with("pool_mode = statement"), "`pool_mode = transaction`"),
        (with(UNTRACKED), "`max_prepared_statements`"),
        (with("ignore_startup_parameters ="), "`ignore_startup_parameters`"),
        (with("").session_pooler(), "keep one of them"),
        (with("").direct(db.direct("a")), "keep one of them"),
    ] {
        let error = builder.build().await.unwrap_err();
        assert!(error.to_string().contains(fix), "{error}");
    }
    assert_eq!(db.int("SELECT count(*) FROM pg_class WHERE relname ~ '^fenced_'").await, 0);
    let mysql = fence_tests::builder(MySqlPool::connect_lazy("mysql://127.0.0.1:1/none").unwrap());
    assert_eq!(mysql.transaction_pooler().build().await.unwrap_err().kind(), ErrorKind::Config);
}

async fn it_works_without_named_statements_and_on_one_server_connection(db: PostgresDb) {
    for (n, options) in [
        db.through_pgbouncer(UNTRACKED).statement_cache_capacity(0),
        db.through_pgbouncer(ONE_CONNECTION),
        db.direct("without a pooler"),
    ]
    .into_iter()
    .enumerate()
    {
        db.sql("DROP TABLE IF EXISTS runs").await;
        db.sql(RUNS).await;
        // The second one finds the tables and triggers.
        for token in [1, 2] {
            let builder =
                through(options.clone()).table_prefix(format!("n{n}_")).second_fence().receipts();
            let protected = Protect::table("runs").lease(LEASE);
            let fence = builder.history(HOUR).protect(protected).build().await.unwrap();
            let claim = job(LEASE, |ctx| {
                let update = sqlx::query("UPDATE runs SET fence_token = $1");
                Box::pin(ctx.execute(update.bind(ctx.fence_token())))
            });
            fence.run(claim.wait(LIMIT)).await.unwrap();
            assert_eq!(db.int("SELECT fence_token FROM runs").await, token);
        }
    }
}

async fn a_hook_that_needs_a_session_is_rejected(db: PostgresDb) {
    let builder = |pool: PgPoolOptions| db.builder(pool.connect_lazy_with(db.options("a")));
    let names_itself = "SELECT set_config('application_name', 'mine', false)";
    for sql in [
        names_itself,
        "SELECT 1",
        "SET TIME ZONE 'UTC'",
        NAMES_ITSELF,
        "BEGIN; SET LOCAL work_mem = '8MB'; END",
    ] {
        builder(connecting_with::<PostgresDb>(sql)).build().await.unwrap();
    }
    let resets = PgPoolOptions::new()
        .after_release(|conn, _| Box::pin(async { conn.execute("RESET ALL").await.map(|_| true) }));
    builder(resets).build().await.unwrap().run(token_of(LEASE)).await.unwrap();

    let tenant = "SELECT set_config('app.tenant', 'secret', false)";
    let acquires = connecting_with::<PostgresDb>(NAMES_ITSELF).before_acquire(move |conn, _| {
        Box::pin(async move { sqlx::query(tenant).execute(conn).await.map(|_| true) })
    });
    let releases = PgPoolOptions::new().after_release(|conn, _| {
        Box::pin(async { conn.execute("set session work_mem = '8MB'").await.map(|_| true) })
    });
    let connects = connecting_with::<PostgresDb>;
    for (pool, parts) in [
        (acquires, ["`before_acquire`", "set_config"]),
        (releases, ["`after_release`", "set session"]),
        (connects("SELECT 1;\n  LISTEN events"), ["`after_connect`", "\"LISTEN\""]),
        (connects("SET application_name = 'a'; SET jit = off"), ["`after_connect`", "SET jit"]),
        (connecting_with_both(NAMES_ITSELF, "SET jit = off"), ["`after_connect`", "SET jit"]),
        (connecting_with_both(NAMES_ITSELF, tenant), ["`after_connect`", "set_config"]),
        (connects("/* a */ SET search_path = other"), ["`after_connect`", "SET search_path"]),
    ] {
        // A stall of the machine makes the check give up.
        eventually(parts[1], async || {
            let built = builder(pool.clone()).schema("public").build().await;
            let Some(error) = built.err().map(|error| error.to_string()) else { return false };
            assert!(parts.iter().all(|part| error.contains(part)), "{error}");
            assert!(!error.contains("secret"), "{error}");
            true
        })
        .await;
    }

    let options = db.through_pgbouncer(ONE_CONNECTION);
    options.connect().await.unwrap().execute("SET search_path = other").await.unwrap();
    let error = through(options).build().await.unwrap_err();
    assert!(error.to_string().contains("`search_path`"), "{error}");
}

/// The server does not show a hook's earlier queries.
async fn a_setting_that_stays_in_a_session_is_logged(db: PostgresDb) {
    log::capture();
    for (first, count) in [("SET TIME ZONE 'Asia/Tokyo'", 0), ("SET work_mem = '9MB'", 1)] {
        let options = db.through_pgbouncer(ONE_CONNECTION);
        let pool = connecting_with_both(first, NAMES_ITSELF).connect_lazy_with(options);
        db.builder(pool).build().await.unwrap();
        let lines = log::here();
        let settings = Vec::from_iter(lines.iter().filter_map(|line| line.field("settings")));
        assert_eq!(settings, vec!["work_mem"; count]);
    }
}

/// Unoptimized, as in a user's tests. An overflow ends the whole process.
async fn build_needs_half_of_a_thread_s_stack(db: PostgresDb) {
    db.sql(RUNS).await;
    let options = db.options("a");
    let build = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(async {
            let builder = through(options.clone()).keeper_options(options);
            builder.protect(Protect::table("runs").lease(LEASE)).build().await.map(drop)
        }))
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(build).unwrap().join().unwrap().unwrap();
}

async fn a_migration_waits_for_a_direct_one(db: PostgresDb) {
    let mut direct = db.connect("direct").await;
    direct.lock().await.unwrap();
    let build = Task::start("a", db.view(), db.builder(db.pool_as("a", 1)).build());
    let waiting = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND query LIKE 'ROLLBACK /* fence waits%'";
    eventually("it waits", async || db.int(waiting).await > 0).await;
    assert_eq!(
        db.int("SELECT count(*) FROM pg_class WHERE relname = 'fenced_job_leases'").await,
        0
    );
    direct.unlock().await.unwrap();
    build.done().await.unwrap();
    direct.lock().await.unwrap();
}

/// The old owner's BEGIN waits in the pooler's queue until after the takeover.
async fn a_full_pool_costs_the_lease_and_commits_nothing(db: PostgresDb) {
    db.sql(RUNS).await;
    let a = db.fence().await;
    let b = Fence::builder(PgPoolOptions::new().connect_lazy_with(db.direct("b")));
    let (b, holds) = (b.build().await.unwrap(), Gate::new("it holds the lease"));
    let gate = holds.clone();
    let stale = job(LEASE, move |ctx| {
        Box::pin(async move {
            ctx.begin().await?.commit().await?;
            gate.stop().await;
            let mut tx = ctx.begin().await?;
            insert::<PostgresDb>(&mut tx, 2).await.unwrap();
            tx.commit().await
        })
    });
    fence_tests::witness::real_time_without_server(Duration::from_secs(2)).await;
    let stale = stale.ttl(Duration::from_secs(2)).on_lost(OnLost::Signal);
    let stale = Task::start("a", db.view(), a.run(stale));
    holds.reached().await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(db.pool().begin().await.unwrap());
    }
    holds.open();
    assert_eq!(free_soon(&b, LEASE).await, 2);
    assert!(!stale.is_finished());
    drop(clients);
    assert!(stale.done().await.unwrap_err().is_lost());
    assert_eq!(count(&db, 2).await, 0);
}

/// The idle timeout is the default, which a direct connection has as a start-up option.
async fn a_frozen_holder_is_ended(db: PostgresDb) {
    db.sql(RUNS).await;
    let mut a = Owner::start(&db, "a", LEASE).await.unwrap();
    let limit = TxOptions::new().idle_limit(fence_runtime::DEFAULT_TTL);
    a.ok(Act::Begin(limit)).await;
    let timeout = a.ok(Act::Sql("SHOW idle_in_transaction_session_timeout".into())).await;
    assert_eq!(timeout.text().unwrap(), format!("{}s", fence_runtime::DEFAULT_TTL.as_secs()));
    a.ok(Act::Sql("INSERT INTO runs VALUES (2, 'new', 0)".into())).await;
    a.ok(Act::Sql("SET LOCAL idle_in_transaction_session_timeout = 50".into())).await;
    assert!(db.expire(LEASE).await);
    assert_eq!(free_soon(&db.fence().await, LEASE).await, 2);
    a.run(Act::Commit).await.unwrap_err();
    assert_eq!(count(&db, 2).await, 0);
}

async fn a_job_that_leaves_its_transaction_never_gets_a_certain_outcome(db: PostgresDb) {
    db.sql("CREATE TABLE notes (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)").await;
    let fence = db.fence().await;
    let write = "INSERT INTO notes VALUES (1)";
    for (statements, rows) in [
        (&[write, "SELECT 1 / 0"][..], 0),
        (&[write, write], 0),
        (&[write, "COMMIT"], 1),
        (&["ROLLBACK", write], 1),
        (&["ROLLBACK", write, "BEGIN"], 1),
        (&["ROLLBACK", write, "BEGIN", "SELECT 1 / 0"], 1),
        (&[write, "COMMIT", "BEGIN", "SELECT 1 / 0"], 1),
    ] {
        for commits in [true, false] {
            let statements = statements.to_vec();
            let case = format!("{statements:?}, commits: {commits}");
            let leaves = job(LEASE, move |ctx| {
                Box::pin(ctx.transaction(async move |tx| {
                    for sql in statements {
                        _ = on::<PostgresDb>(tx.executor(), sql).await;
                    }
                    if commits { Ok(()) } else { Err(Error::from(sqlx::Error::RowNotFound)) }
                }))
            });
            let error = fence.run(leaves.wait(LIMIT)).await.unwrap_err();
            assert_eq!(db.sql("DELETE FROM notes").await.rows, rows, "{case}");
            assert_eq!(error.is_unknown(), rows > 0, "{case}: {error}");
        }
    }
}

async fn a_failed_nested_begin_lets_no_write_through(db: PostgresDb) {
    db.sql(RUNS).await;
    let ignores_errors = job::<Postgres, _, _>(LEASE, |ctx| {
        Box::pin(async {
            let mut tx = ctx.begin().await?;
            _ = tx.executor().execute("SELECT 1 / 0").await;
            for run in 2..8 {
                let write = format!("INSERT INTO runs VALUES ({run}, 'new', 0)");
                let nested = tx.with_transaction(async |inner| {
                    _ = PostgresDb::run(inner, &write).await;
                    Ok::<_, Error>(())
                });
                _ = nested.await;
                _ = PostgresDb::run(tx.connection(), &write).await;
                _ = on::<PostgresDb>(tx.executor(), write).await;
            }
            tx.commit().await
        })
    });
    db.fence().await.run(ignores_errors).await.unwrap_err();
    assert_eq!(db.int("SELECT count(*) FROM runs").await, 1);
}

async fn a_slow_statement_after_a_raw_commit_is_no_certain_rollback(db: PostgresDb) {
    db.sql(RUNS).await;
    let leaves = job(LEASE, |ctx| {
        Box::pin(async {
            let mut tx = ctx.begin().await?;
            insert::<PostgresDb>(&mut tx, 2).await.unwrap();
            on::<PostgresDb>(tx.executor(), "COMMIT").await.unwrap();
            let slow = on::<PostgresDb>(tx.executor(), "SELECT pg_sleep(60)").await;
            assert!(slow.unwrap_err().to_string().contains("silent"));
            assert!(tx.commit().await.unwrap_err().is_unknown());
            Ok::<_, Error>(())
        })
    });
    let run = db.fence().await.run(leaves.ttl(Duration::from_secs(4)).on_lost(OnLost::Signal));
    assert!(run.await.unwrap_err().is_unknown());
    assert_eq!(count(&db, 2).await, 1);
}

/// The lookup of a lost COMMIT and the watch for silent connections both rely on that.
async fn a_transaction_that_has_ended_is_gone_although_its_session_is_not(db: PostgresDb) {
    let (fence, pool) = (db.fence().await, db.pool().clone());
    let leaves = job::<Postgres, _, _>(LEASE, move |ctx| {
        Box::pin(async move {
            let mut tx = ctx.begin().await?;
            // Another client holds its server session, so that no check runs there.
            let pid = PostgresDb::run(tx.connection(), "ROLLBACK; SELECT pg_backend_pid()").await;
            let (pid, mut other) = (pid.unwrap().int(), pool.begin().await?);
            while PostgresDb::run(&mut other, PostgresDb::PID).await.unwrap().int() != pid {
                other.rollback().await?;
                other = pool.begin().await?;
            }
            ctx.lost().await;
            Ok::<_, Error>(())
        })
    });
    let run = fence.run(leaves.ttl(Duration::from_secs(4)));
    let error = fence_tests::stepper::within("the loss", run).await.unwrap_err();
    assert!(error.to_string().contains("silent"), "{error}");
}
