//! The service's test suite, its migrator, and its own writes.

use fence_runtime::Protect;
use fence_tests::{
    parked::{OFTEN, renewals},
    servers::PostgresDb,
};
use sqlx::{Executor, migrate::Migrate};

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    jobs_run_after_a_cleaner_or_a_schema_dump,
    the_fence_ends_with_its_pool,
}

mod migrator {
    use super::*;

    conformance! { on postgres, pgbouncer: an_index_is_built_while_fence_waits_for_the_lock }
}

mod one_file {
    use super::*;

    conformance! { on sqlite, sqlite_rollback: handlers_write_between_batches }
}

async fn jobs_run_after_a_cleaner_or_a_schema_dump<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let pay = || inserts::<D>("pay").work(Work::once("pay"));
    db.fence().await.run(pay()).await.unwrap();
    for (keeps_migrations, migrates) in [(true, true), (false, false), (false, true)] {
        let tables = ["leases", "done", "work", "schedules", "names", "spans", "import"];
        for table in tables.into_iter().chain((!keeps_migrations).then_some("migrations")) {
            db.sql(format!("DELETE FROM fenced_job_{table}")).await;
        }
        let pool = db.pool().clone();
        let builder = if migrates { db.builder(pool) } else { db.verifier(pool) };
        let fence = builder.build().await.unwrap();
        assert_eq!(fence.scheduler().job(pay).run_due().await.unwrap().succeeded, 1);
        fence.admin().lease(&"pay".parse().unwrap()).await.unwrap().unwrap();
    }

    // While older schedulers can run, the missing row means that the migration was interrupted.
    db.sql("DELETE FROM fenced_job_import").await;
    db.sql("ALTER TABLE fenced_job_state RENAME COLUMN revision_6 TO revision").await;
    let error = db.builder(db.pool().clone()).build().await.unwrap_err();
    assert!(error.to_string().contains("lacks the row"), "{error}");
}

/// `#[sqlx::test]` closes the pool and drops the database, while a server task still has the fence.
async fn the_fence_ends_with_its_pool<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let observer = db.fence().await;
    let pool = db.pool_as("a", 2);
    let fence = db.builder(pool.clone()).build().await.unwrap();
    let gate = Gate::new("the job runs");
    let in_job = gate.clone();
    let once = move || inserts_after::<D>(&in_job).ttl(HOUR).renew(OFTEN).work(Work::once("a"));
    let relay = || -> TestJob<D> {
        job("relay", |ctx| {
            Box::pin(async {
                insert::<D>(ctx).await?;
                ctx.stopping().await;
                Ok(())
            })
        })
    };
    let scheduler = fence.scheduler().job(once).continuous(relay).spawn();
    let repeated = tokio::spawn(fence.repeat(HOUR, || token_of("repeated")));
    gate.reached().await;
    eventually("the relay runs", async || db.int(COUNT).await == 1).await;

    pool.close().await;
    renewals(&observer, "gated", 2).await;
    gate.open();
    within("the scheduler ends", scheduler).await.unwrap();
    within("`repeat` ends", repeated).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 1);
    if db.view().is_there() {
        eventually("it disconnects", async || db.view().pids("a").await.is_empty()).await;
    }
}

async fn an_index_is_built_while_fence_waits_for_the_lock(db: PostgresDb) {
    db.sql(ENTRIES).await;
    let mut migrator = db.connect("migrator").await;
    // So that a deadlock ends this session's statement, and not fence's.
    migrator.execute("SET deadlock_timeout = '10ms'").await.unwrap();
    let builder = || db.builder(db.pool_as("a", 1));
    let protecting = builder().protect(Protect::table("entries").lease("job"));
    for builder in [builder(), protecting] {
        migrator.lock().await.unwrap();
        let since = db.text("SELECT now()::text").await.unwrap();
        let build = tokio::spawn(builder.build());
        let waiting = format!(
            "SELECT count(*) FROM pg_stat_activity
             WHERE datname = current_database() AND query_start > '{since}'
                 AND (wait_event = 'advisory' OR query LIKE 'ROLLBACK /* fence waits%')"
        );
        eventually("fence waits", || async { db.int(&waiting).await > 0 }).await;
        migrator.execute("CREATE INDEX CONCURRENTLY ON entries (n)").await.unwrap();
        assert!(!build.is_finished());
        migrator.unlock().await.unwrap();
        build.await.unwrap().unwrap();
    }
}

async fn handlers_write_between_batches(db: SqliteDb) {
    let busy_timeout = Duration::from_secs(5);
    fence_tests::witness::real_time(&db, busy_timeout).await;
    db.sql(ENTRIES).await;
    let handlers = sqlx::SqlitePool::connect_lazy_with(db.options("a").busy_timeout(busy_timeout));
    let (batch, mut batches) = tokio::sync::watch::channel(());
    let backfill = job("backfill", |ctx: &Ctx<SqliteDb>| {
        Box::pin(ctx.batches("rows", (), async move |_, ()| {
            let has_handlers = batch.send(()).is_ok();
            tokio::time::sleep(Duration::from_millis(330)).await;
            anyhow::Ok(has_handlers.then_some(()))
        }))
    });
    let run = db.fence().await.start(backfill.work(Work::once("all"))).await.unwrap();
    for _ in 0..4 {
        batches.mark_unchanged();
        batches.changed().await.unwrap();
        handlers.execute(INSERT).await.unwrap();
    }
    drop(batches);
    run.await.unwrap();
}
