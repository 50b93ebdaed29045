//! Prepared statements on PostgreSQL.

use std::sync::{Arc, Mutex};

use fence_runtime::{Error, Fence, Work};
use fence_tests::{
    app::{RUNS, eventually, insert, on},
    conformance,
    jobs::job,
    parked::HOUR,
    proxy::Proxy,
    servers::{PostgresDb, TestDb},
};
use sqlx::{Executor, Postgres, postgres::PgPoolOptions};

use super::run_tenants;
use crate::schedule::sets::run_next_period;

conformance! { on postgres:
    a_hook_may_deallocate,
    a_job_may_deallocate,
    plans_from_empty_tables_suit_large_ones,
    a_job_keeps_its_planner_settings,
    an_unchanged_session_is_not_restored,
    a_hook_may_change_the_session_at_any_time,
    the_updates_of_a_run_can_be_hot,
}

/// Inserts row `n`, then runs `sql`, and commits. Returns the last number that `sql` selects.
async fn write(fence: &Fence<Postgres>, n: i64, sql: &str, completes: bool) -> i64 {
    let sql = sql.to_owned();
    let writes = job("job", move |ctx| {
        Box::pin(async move {
            let body = async |tx: &mut fence_runtime::FencedTx<'_, Postgres, _>| {
                insert::<PostgresDb>(tx, n).await.unwrap();
                Ok::<_, Error>(on::<PostgresDb>(tx.executor(), sql).await.unwrap().int())
            };
            if completes { ctx.complete(body).await } else { ctx.transaction(body).await }
        })
    });
    fence.run(writes.work(Work::once(n.to_string()))).await.unwrap()
}

async fn assert_written(db: &PostgresDb, runs: i64) {
    assert_eq!(db.int("SELECT count(*) FROM runs WHERE run_id > 1").await, runs);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, runs);
}

async fn a_hook_may_deallocate(db: PostgresDb) {
    db.sql(RUNS).await;
    let pool = PgPoolOptions::new()
        .after_release(|conn, _| {
            Box::pin(async { conn.execute("DEALLOCATE ALL").await.map(|_| true) })
        })
        .connect_lazy_with(db.options("a"));
    let fence = db.builder(pool).fenced_connections(1).build().await.unwrap();
    let backend = write(&fence, 2, "SELECT pg_backend_pid()", true).await;
    for n in 3..6 {
        assert_eq!(write(&fence, n, "SELECT pg_backend_pid()", true).await, backend);
    }
    assert_written(&db, 4).await;
}

/// In a connection's first transaction and in a later one, before either kind of commit.
async fn a_job_may_deallocate(db: PostgresDb) {
    const PREPARED: &str = "SELECT count(*) FROM pg_prepared_statements WHERE name = 'fence_guard'";
    db.sql(RUNS).await;
    for (n, is_warm, completes) in
        [(10, false, false), (20, false, true), (30, true, false), (40, true, true)]
    {
        let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
        if is_warm {
            assert_eq!(write(&fence, n, PREPARED, true).await, 1);
        }
        for n in [n + 1, n + 2] {
            assert_eq!(
                write(&fence, n, &format!("DEALLOCATE ALL; {PREPARED}"), completes).await,
                0
            );
        }
    }
    assert_written(&db, 10).await;
}

/// Nothing analyzes the tables after they have grown, so no cached plan is replaced.
async fn plans_from_empty_tables_suit_large_ones(db: PostgresDb) {
    let builder = db.builder(db.pool_as("a", 1)).fenced_connections(1).history(HOUR).receipts();
    let fence = builder.build().await.unwrap();
    let tables = [
        ("leases (lease_name, owner_token, fence_token, leased_until)", "'', 1, 'epoch'"),
        ("done (lease_name, work_key, fence_token, done_at)", "'', 1, now()"),
        (
            "schedules (lease_name, schedule_id, job, state, state_since, required, \
             allows_extra_runs, catch_up, has_max_runtime, has_scheduler, ordinal, on_track_at, \
             version, updated_at)",
            "1, '', 'active', 0, 0, 0, 0, 0, 0, 0, 0, 0, 0",
        ),
        ("names (lease_name, job, schedule_id, is_shared, bound_at)", "'closure', 1, 0, 0"),
        ("spans (lease_name, schedule_id, kind, starts_at, ends_at)", "1, 'gap', 0, 0"),
        (
            "work (lease_name, work_key, job, kind, state, required, has_steps, has_scheduler, \
             completion_key, units, attempts, forgiven_attempts, backoff, version, updated_at)",
            "'', '', 'once', 'unfinished', 1, 0, 0, '', 1, 0, 0, 0, 0, 0",
        ),
        ("generations (lease_name, generation, pending)", "1, false"),
        (
            "history (lease_name, fence_token, id, job, holder, started_at, kept_until)",
            "1, '', '', '', n, 9e18",
        ),
    ];
    for (table, _) in tables {
        let table = table.split_once(' ').unwrap().0;
        db.sql(format!("ALTER TABLE fenced_job_{table} SET (autovacuum_enabled = off)")).await;
        db.sql(format!("VACUUM ANALYZE fenced_job_{table}")).await;
    }
    // The later periods are claimed as sets, so those statements are planned on small tables too.
    for _ in 0..3 {
        run_next_period(&fence).await;
    }
    run_tenants::<PostgresDb>(&fence, 0..24).await;
    let mut loader = db.connect("loader").await;
    PostgresDb::run(&mut loader, "SET track_counts = off").await.unwrap();
    for (table, rest) in tables {
        let rows = format!("SELECT n, {rest} FROM generate_series(100000, 199999) n");
        PostgresDb::run(&mut loader, &format!("INSERT INTO fenced_job_{table} {rows}"))
            .await
            .unwrap();
    }
    run_tenants::<PostgresDb>(&fence, 24..48).await;
    for _ in 0..2 {
        run_next_period(&fence).await;
    }
    // Without the rows of the loader, and of skipped periods.
    let runs = "SELECT count(*) FROM fenced_job_history WHERE job <> '' AND fence_token > 0";
    let runs = PostgresDb::run(&mut loader, runs).await.unwrap().int();

    // A connection reports its statistics when it closes. The dropped scheduler's last query can
    // return its connection after a shutdown, so the shutdown is repeated.
    let reported = "SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = 'fenced_job_history'";
    eventually("the statistics are complete", async || {
        fence.shutdown(HOUR).await;
        db.view().pids("a").await.is_empty() && db.int(reported).await == runs
    })
    .await;
    // After a minute, the background sweep reads a page every 20 s. With these statistics, each
    // page scans the completion records. A run's statement would scan them at least 12 times.
    let scanned = "SELECT relname, seq_tup_read, idx_tup_fetch, idx_blks_read + idx_blks_hit \
        FROM pg_stat_user_tables JOIN pg_statio_user_tables USING (relname) \
        WHERE seq_tup_read + idx_tup_fetch >= \
                CASE WHEN relname = 'fenced_job_done' THEN 1000000 ELSE 100000 END \
           OR idx_blks_read + idx_blks_hit > 100 + 10 * (idx_scan + n_tup_ins + n_tup_upd)";
    assert_eq!(db.sql(scanned).await.values, Vec::<Vec<_>>::new());
}

async fn a_job_keeps_its_planner_settings(db: PostgresDb) {
    db.sql(RUNS).await;
    db.sql(
        "CREATE TABLE seen (setting text);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
           $$ BEGIN INSERT INTO seen SELECT current_setting('enable_seqscan'); RETURN NULL; END $$;
         CREATE CONSTRAINT TRIGGER note AFTER INSERT ON runs INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION note()",
    )
    .await;
    let (fence, is_on) = (db.fence().await, "SELECT current_setting('enable_seqscan')::bool::int");
    assert_eq!(write(&fence, 2, is_on, true).await, 1);
    write(&fence, 3, "SET enable_seqscan = off; SELECT 1", true).await;
    assert_eq!(write(&fence, 4, is_on, true).await, 0);
    assert_eq!(db.text("SELECT string_agg(setting, ' ') FROM seen").await.unwrap(), "on off off");
}

/// The pool's hooks have run before each run but the first.
async fn an_unchanged_session_is_not_restored(db: PostgresDb) {
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let (proxy, fence) = (Arc::new(proxy), builder.fenced_connections(1).build().await.unwrap());
    // The ping after the previous run may be counted too, and the first runs prepare and check.
    eventually("a run sends only BEGIN, the settings and the fencing check", async || {
        let proxy = proxy.clone();
        let begins = job("job", move |ctx| {
            Box::pin(async move {
                let before = proxy.statements();
                let tx = ctx.begin().await?;
                let sent = proxy.statements() - before;
                tx.commit().await.map(|()| sent)
            })
        });
        fence.run(begins).await.unwrap() == 3
    })
    .await;
}

/// With a TTL of its own, a job sets the idle timeout for its transaction. That must not hide the
/// session's.
async fn a_hook_may_change_the_session_at_any_time(db: PostgresDb) {
    const SETTINGS: &str = "SELECT current_setting('default_transaction_read_only') || ' ' \
        || current_setting('idle_in_transaction_session_timeout')";
    for (change, ttl) in [
        ("SET default_transaction_read_only = off", HOUR),
        ("SET idle_in_transaction_session_timeout = 0", HOUR),
        ("SET idle_in_transaction_session_timeout = 0", HOUR * 2),
    ] {
        let hook = Arc::new(Mutex::new("SELECT 1"));
        let in_hook = hook.clone();
        let pool = PgPoolOptions::new().before_acquire(move |conn, _| {
            let sql = *in_hook.lock().unwrap();
            Box::pin(async move { conn.execute(sql).await.map(|_| true) })
        });
        let builder = db.builder(pool.connect_lazy_with(db.options("a"))).default_ttl(HOUR);
        let fence = builder.fenced_connections(1).receipts().build().await.unwrap();
        let settings = async || {
            let reads = job("job", |ctx| {
                Box::pin(async move {
                    let mut tx = ctx.begin().await?;
                    let session = format!("ROLLBACK; {SETTINGS}");
                    let seen = on::<PostgresDb>(tx.executor(), session).await.unwrap().text();
                    tx.rollback().await;
                    Ok::<_, Error>(seen.unwrap())
                })
            });
            fence.run(reads.ttl(ttl)).await.unwrap()
        };
        let first = settings().await;
        assert!(first.starts_with("on ") && first != "on 0", "{first}");
        for sql in ["SELECT 1", change, change] {
            *hook.lock().unwrap() = sql;
            assert_eq!(settings().await, first, "after {sql}");
        }
    }
}

/// An update stays on its page if there is room, and if no index has a column that it changes.
async fn the_updates_of_a_run_can_be_hot(db: PostgresDb) {
    drop(db.fence().await);
    let sql = "SELECT string_agg(concat_ws(' ', relname, reloptions, attname), ', '
            ORDER BY relname, attname)
        FROM pg_class c JOIN pg_index i ON indrelid = c.oid
            JOIN pg_attribute ON attrelid = c.oid AND attnum = ANY (indkey)
        WHERE relname IN ('fenced_job_leases', 'fenced_job_schedules')";
    assert_eq!(
        db.text(sql).await.unwrap(),
        "fenced_job_leases {fillfactor=50} lease_name, \
         fenced_job_schedules {fillfactor=50} lease_name, \
         fenced_job_schedules {fillfactor=50} schedule_id"
    );
}
