//! fence's own queries for a job finish even if the job stops polling them.

use fence_runtime::testing::explore;
use fence_tests::{parked::row, stepper::LIMIT};
use futures_util::future::maybe_done;
use sqlx::pool::PoolOptions;
use tokio::sync::watch;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    a_step_does_not_wait_for_the_branch_that_began_to_load_the_records,
    a_failed_load_of_the_records_is_repeated,
    progress_notes_keep_their_order,
    a_callback_that_blocks_its_worker_can_report_progress,
    a_blocked_callback_does_not_keep_the_process_from_exiting,
    an_exit_without_a_shutdown_drops_a_job_at_its_next_note,
    a_dropped_note_that_waits_for_a_connection_is_not_stored,
    a_hook_that_needs_the_jobs_task_still_runs_there,
    the_test_kit_explores_a_job_with_unpolled_checks,
}

#[cfg(feature = "servers")]
mod guards {
    use fence_tests::servers::PostgresDb;
    use futures_util::future::poll_immediate;

    use super::*;

    conformance! { on postgres: a_ticker_beside_guards_can_use_a_guard }

    /// The first guard checks the table of receipts, and each one looks up its commit.
    async fn a_ticker_beside_guards_can_use_a_guard(db: PostgresDb) {
        db.sql("CREATE TABLE items (item integer)").await;
        let pool = db.pool().clone();
        let guards = job("job", |ctx: &Ctx<PostgresDb>| {
            Box::pin(async move {
                let insert = || {
                    ctx.guarded(async |guard| {
                        let sql =
                            format!("BEGIN; {}; INSERT INTO items VALUES (1); COMMIT", guard.sql());
                        anyhow::Ok(on::<PostgresDb>(&pool, sql).await?)
                    })
                };
                let mut all = try_join_all((0..8).map(|_| insert()));
                assert!(poll_immediate(&mut all).await.is_none());
                insert().await?;
                while poll_immediate(&mut all).await.transpose()?.is_none() {
                    ctx.progress("working").await?;
                }
                anyhow::Ok(())
            })
        });
        within("the job", fence_with(&db, PoolOptions::new()).await.run(guards)).await.unwrap();
        assert_eq!(db.int("SELECT count(*) FROM items").await, 9);
    }
}

const HIDE_STEPS: &str = "ALTER TABLE fenced_job_steps RENAME TO hidden";
const RESTORE_STEPS: &str = "ALTER TABLE hidden RENAME TO fenced_job_steps";

async fn fence_with<D: TestDb>(db: &D, pool: PoolOptions<D::Db>) -> Fence<D::Db> {
    let pool = pool.acquire_timeout(HOUR).connect_lazy_with(db.options("a"));
    db.builder(pool).default_ttl(HOUR).build().await.unwrap()
}

/// Each query needs a new connection, whose hook waits while the flag is false.
fn gated_pool<D: TestDb>() -> (PoolOptions<D::Db>, watch::Sender<bool>) {
    let may_connect = watch::Sender::new(true);
    let for_hook = may_connect.clone();
    let pool = PoolOptions::<D::Db>::new().max_lifetime(Duration::from_micros(1));
    let pool = pool.after_connect(move |_, _| {
        let mut may_connect = for_hook.subscribe();
        Box::pin(async move {
            may_connect.wait_for(|it| *it).await.unwrap();
            Ok(())
        })
    });
    (pool, may_connect)
}

async fn poll_until_it_connects(call: impl Future, may_connect: &watch::Sender<bool>) {
    may_connect.send_replace(false);
    let is_waiting = || std::future::ready(may_connect.receiver_count() > 0);
    tokio::select! {
        _ = call => panic!("the call has opened no connection"),
        () = eventually("the hook waits", is_waiting) => {}
    }
}

async fn a_step_does_not_wait_for_the_branch_that_began_to_load_the_records<D: TestDb>(db: D) {
    let (pool, may_connect) = gated_pool::<D>();
    let steps = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let mut effect = pin!(ctx.effect("effect", async |_| anyhow::Ok(1)));
            poll_until_it_connects(&mut effect, &may_connect).await;
            may_connect.send_replace(true);
            let step = ctx.step("step", async |_| anyhow::Ok(2)).await?;
            anyhow::Ok([effect.await?, step])
        })
    });
    let fence = fence_with(&db, pool).await;
    assert_eq!(within("the job", fence.run(steps.work(Work::once("a")))).await.unwrap(), [1, 2]);
}

async fn a_failed_load_of_the_records_is_repeated<D: TestDb>(db: D) {
    let fence = fence_with(&db, PoolOptions::new()).await;
    let db = std::sync::Arc::new(db);
    let in_job = db.clone();
    let steps = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            in_job.sql(HIDE_STEPS).await;
            ctx.step("step", async |_| anyhow::Ok(1)).await.unwrap_err();
            in_job.sql(RESTORE_STEPS).await;
            ctx.step("step", async |_| anyhow::Ok(2)).await
        })
    });
    assert_eq!(fence.run(steps.work(Work::once("a"))).await.unwrap(), 2);
}

/// An unpolled note is stored at once, so it cannot replace a later one when its branch resumes.
async fn progress_notes_keep_their_order<D: TestDb>(db: D) {
    let (pool, may_connect) = gated_pool::<D>();
    let fence = fence_with(&db, pool).await;
    let observer = db.fence().await;
    let notes = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let stored = || row(&observer, "job").map(|row| row.progress.unwrap_or_default());
            let mut first = pin!(ctx.progress("first"));
            poll_until_it_connects(&mut first, &may_connect).await;
            may_connect.send_replace(true);
            eventually("the first note", || stored().map(|note| note == "first")).await;
            ctx.progress("second").await?;
            first.await?;
            anyhow::Ok(stored().await)
        })
    });
    assert_eq!(fence.run(notes).await.unwrap(), "second");
}

/// Polls without yielding to tokio, as a library's synchronous callback would.
async fn a_callback_that_blocks_its_worker_can_report_progress<D: TestDb>(db: D) {
    let reports = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let mut note = pin!(ctx.progress("working"));
            let started = std::time::Instant::now();
            loop {
                if let Some(stored) = note.as_mut().now_or_never() {
                    return stored;
                }
                assert!(started.elapsed() < LIMIT, "the query has not run");
                std::thread::sleep(Duration::from_millis(5));
            }
        })
    });
    fence_with(&db, PoolOptions::new()).await.start(reports).await.unwrap().await.unwrap();
}

/// A runtime's drop waits for its blocked threads, as at the end of `main`.
async fn a_blocked_callback_does_not_keep_the_process_from_exiting<D: TestDb>(db: D) {
    let (reports, has_reported) = flume::unbounded();
    let import = job("job", move |ctx: &Ctx<D>| {
        Box::pin(async move {
            let runtime = tokio::runtime::Handle::current();
            tokio::task::block_in_place(|| -> Result<()> {
                loop {
                    runtime.block_on(ctx.progress("working"))?;
                    reports.send(())?;
                }
            })
        })
    });
    let (exits, has_exited) = flume::bounded(1);
    std::thread::spawn(move || {
        fence_tests::servers::block_on(async {
            fence_with(&db, PoolOptions::new()).await.start(import).await.unwrap();
            has_reported.recv_async().await.unwrap();
        });
        exits.send(db).ok();
    });
    within("the runtime is dropped", has_exited.recv_async()).await.unwrap();
}

/// The job computes while its runtime begins to shut down, as when `main` returns.
async fn an_exit_without_a_shutdown_drops_a_job_at_its_next_note<D: TestDb>(db: D) {
    let db = std::sync::Arc::new(db);
    let observer = db.fence().await;
    for nesting in [0, 1, 3] {
        let lease = format!("job {nesting}");
        let (computes, is_computing) = flume::bounded(1);
        let (continues, has_continued) = flume::bounded(1);
        let import = job(&lease, move |ctx: &Ctx<D>| {
            Box::pin(async move {
                let cancelled_at_exit = tokio::spawn(std::future::pending::<()>());
                computes.send(())?;
                while !cancelled_at_exit.is_finished() {
                    std::thread::sleep(Duration::from_millis(1));
                }
                let note = async { ctx.progress("working").await }.boxed();
                let noted = (0..nesting).fold(note, |note, _| among_idle_branches(note)).await;
                continues.send(())?;
                anyhow::Ok(noted?)
            })
        });
        let import = import.work(Work::once("key").max_attempts(1));
        let (exits, has_exited) = flume::bounded(1);
        let db = db.clone();
        std::thread::spawn(move || {
            fence_tests::servers::block_on(async {
                fence_with(&*db, PoolOptions::new()).await.start(import).await.unwrap();
                is_computing.recv_async().await.unwrap();
            });
            exits.send(()).ok();
        });
        within("the runtime is dropped", has_exited.recv_async()).await.unwrap();
        assert!(has_continued.is_empty(), "the job has continued, at depth {nesting}");
        eventually("it is released", async || row(&observer, &lease).await.remaining.is_none())
            .await;
        assert_eq!(row(&observer, &lease).await.outcome.as_deref(), Some("dropped"));
    }
    assert_eq!(db.int("SELECT max(attempts - forgiven_attempts) FROM fenced_job_work").await, 0);
}

/// `FuturesUnordered` polls a branch that has woken itself again, before its own task yields.
fn among_idle_branches<T: Send + 'static>(branch: BoxFuture<'_, T>) -> BoxFuture<'_, T> {
    let mut branches = stream::FuturesUnordered::from_iter([branch]);
    branches.extend((0..200).map(|_| std::future::pending().boxed()));
    async move { branches.next().await.unwrap() }.boxed()
}

async fn a_dropped_note_that_waits_for_a_connection_is_not_stored<D: TestDb>(db: D) {
    let (pool, may_connect) = gated_pool::<D>();
    let fence = fence_with(&db, pool).await;
    let observer = db.fence().await;
    let notes = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            ctx.progress("kept").await?;
            poll_until_it_connects(ctx.progress("dropped"), &may_connect).await;
            within("the hook is dropped", may_connect.closed()).await;
            may_connect.send_replace(true);
            ctx.check().await?;
            anyhow::Ok(row(&observer, "job").await.progress)
        })
    });
    assert_eq!(fence.run(notes).await.unwrap().as_deref(), Some("kept"));
}

async fn a_hook_that_needs_the_jobs_task_still_runs_there<D: TestDb>(db: D) {
    let pool = PoolOptions::<D::Db>::new().after_connect(|_, _| {
        assert_eq!(TENANT.get(), 101);
        Box::pin(async { Ok(()) })
    });
    let effects = job("job", |ctx: &Ctx<D>| {
        let effect = |item| ctx.effect(format!("{item}"), async move |_| anyhow::Ok(item));
        try_join_all((0..4).map(effect)).boxed()
    });
    let service = async { fence_with(&db, pool).await.run(effects.work(Work::once("a"))).await };
    assert_eq!(TENANT.scope(101, service).await.unwrap(), [0, 1, 2, 3]);
}

async fn the_test_kit_explores_a_job_with_unpolled_checks<D: TestDb>(db: D) {
    db.sql("CREATE TABLE items (item integer)").await;
    let checks_and_writes = || {
        let writes = job("job", |ctx: &Ctx<D>| {
            Box::pin(async move {
                let mut checks = pin!(maybe_done(try_join_all((0..5).map(|_| ctx.check()))));
                checks.as_mut().now_or_never();
                let insert = "INSERT INTO items VALUES (1)".to_owned();
                ctx.step("insert", async |tx| write::<D>(tx, insert).await).await?;
                checks.await;
                anyhow::Ok(())
            })
        });
        writes.work(Work::once("a"))
    };
    let setup = async || {
        db.sql("DELETE FROM items").await;
        Ok(())
    };
    let check = async || {
        assert_eq!(db.int("SELECT count(*) FROM items").await, 1);
        Ok(())
    };
    let fence = fence_with(&db, PoolOptions::new()).await;
    explore(&fence, setup, checks_and_writes, check).await.unwrap();
}
