//! Ports whose writes are all fenced pass the test.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use fence_runtime::testing::explore;
use fence_tests::{app::on, stepper::Gate};

use super::*;

conformance! { on postgres, mysql, mariadb:
    the_pool_passes_in_tasks_and_on_a_detached_connection,
    a_pool_with_attach_sql_passes,
    the_pool_passes_beside_transactions_and_steps,
    a_write_that_does_not_commit_is_ignored,
    each_kind_of_work_passes,
    a_job_may_postpone_its_work,
    an_exempt_table_is_ignored,
    tests_in_two_databases_do_not_meet,
    a_passing_test_logs_no_error,
    a_write_to_another_database_is_not_seen,
}

async fn the_pool_passes_in_tasks_and_on_a_detached_connection<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.passes(|ctx, service| {
        Box::pin(async move {
            through::<D>(&service, COUNT).await?;
            let pool = ctx.fenced_pool().await?;
            D::run(&mut pool.acquire().await?.detach(), AUDIT).await?;
            let tasks = [pool.clone(), pool].map(|pool| {
                tokio::spawn(async move { through::<D>(&pool, INSERT).await.map(drop) })
            });
            for task in tasks {
                task.await??;
            }
            Ok(())
        })
    })
    .await;
}

/// After the takeover, this pool retries its rejected session for an hour.
async fn a_pool_with_attach_sql_passes<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.passes(|ctx, service| {
        Box::pin(async move {
            let options = attaching::<D>(ctx)?.acquire_timeout(fence_tests::parked::HOUR);
            through::<D>(&connect::<D>(options, &service), INSERT).await.unwrap();
            Ok(())
        })
    })
    .await;
}

async fn the_pool_passes_beside_transactions_and_steps<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let port: Port<D> = |ctx, service| {
        Box::pin(async move {
            // The job unwraps the error of the takeover.
            writes_through_the_pool::<D>(ctx, service).await.unwrap();
            ctx.execute(sqlx::query(AUDIT)).await?;
            ctx.step("audit", async |tx| anyhow::Ok(on::<D>(tx.executor(), AUDIT).await?.rows))
                .await?;
            ctx.complete(async |tx| Ok(on::<D>(tx.executor(), AUDIT).await.map(drop)?)).await
        })
    };
    let once = || app.job(port).work(Work::once("import"));
    assert_fenced(&app.fence, async || Ok(()), once).await;
    assert_eq!(db.int("SELECT count(*) FROM audit").await, 6);

    // The test has reset the work and its steps.
    app.fence.run(once()).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM audit").await, 9);
}

async fn a_write_that_does_not_commit_is_ignored<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    db.sql("CREATE TABLE unique_keys (n integer PRIMARY KEY)").await;
    app.passes(|ctx, service| {
        Box::pin(async move {
            let mut tx = service.begin().await?;
            D::run(&mut tx, AUDIT).await?;
            tx.rollback().await?;
            through::<D>(&service, "INSERT INTO unique_keys VALUES (1), (1)").await.unwrap_err();
            writes_through_the_pool::<D>(ctx, service).await
        })
    })
    .await;
}

async fn each_kind_of_work_passes<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let day = Duration::from_secs(24 * 3600);
    for work in [
        Work::once("import").max_attempts(1),
        Work::every(day, Duration::ZERO),
        Work::cron("0 2 * * *", "UTC"),
    ] {
        let sound = || app.job(writes_through_the_pool::<D>).work(work.clone());
        assert_fenced(&app.fence, async || Ok(()), sound).await;
        let unsound = || app.job(forgets_a_repository::<D>).work(work.clone());
        let failure = failure_of(assert_fenced(&app.fence, async || Ok(()), unsound)).await;
        assert!(failure.unwrap().contains(".audit\""));
    }

    let tenants = AtomicU32::new(0);
    let new_tenant = || -> TestJob<D> {
        let service = db.pool().clone();
        let lease = format!("tenant:{}", tenants.fetch_add(1, SeqCst));
        job(lease, move |ctx| writes_through_the_pool::<D>(ctx, service)).fenced_pool()
    };
    assert_fenced(&app.fence, async || Ok(()), new_tenant).await;
}

async fn a_job_may_postpone_its_work<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let runs = Arc::new(AtomicU32::new(0));
    let polls = || -> TestJob<D> {
        let (runs, service) = (runs.clone(), db.pool().clone());
        job(LEASE, move |ctx| {
            Box::pin(async move {
                if runs.fetch_add(1, SeqCst) == 0 {
                    return Err(ctx.postpone(fence_tests::parked::HOUR).into());
                }
                forgets_a_repository::<D>(ctx, service).await
            })
        })
    };
    let polls = || polls().fenced_pool().work(Work::once("import"));
    let failure = failure_of(assert_fenced(&app.fence, async || Ok(()), polls)).await.unwrap();
    assert!(failure.contains("without a fault") && failure.contains(".audit\""), "{failure}");
}

async fn an_exempt_table_is_ignored<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let logs = || app.job(forgets_a_repository::<D>);
    assert_fenced(&app.fence, async || Ok(()), logs).except("audit").await;
}

/// Both have the same lease. The unsound port writes while the sound one's test is recording.
async fn tests_in_two_databases_do_not_meet<D: TestDb>(db: D) {
    let other_db = db.another().await;
    let (app, other) = (App::new(&db).await, App::new(&other_db).await);
    let gate = Gate::new("the sound job");
    let waits = || {
        let gate = gate.clone();
        app.job(writes_through_the_pool::<D>).after(async move { gate.stop().await })
    };
    let meanwhile = async {
        gate.reached().await;
        other.fails(forgets_a_repository::<D>).await;
        gate.open();
    };
    tokio::join!(assert_fenced(&app.fence, async || Ok(()), waits).into_future(), meanwhile);
}

async fn a_passing_test_logs_no_error<D: TestDb>(db: D) {
    use tracing::instrument::WithSubscriber;

    let app = App::new(&db).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    let errors = errors.with_writer(Arc::new(file.reopen().unwrap())).finish();
    let job = || app.job(writes_through_the_pool::<D>);
    let tests = async {
        assert_fenced(&app.fence, async || Ok(()), job).await;
        explore(&app.fence, async || Ok(()), job, async || Ok(())).await.unwrap();
    };
    tests.with_subscriber(errors).await;
    assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "");
}

/// The test installs nothing there, so the manual must warn of it.
async fn a_write_to_another_database_is_not_seen<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let other = db.another().await;
    other.sql("CREATE TABLE audit (n integer)").await;
    let before = objects(&other).await;
    let setup = async || {
        assert_eq!(objects(&other).await, before);
        Ok(())
    };
    let port = || -> TestJob<D> {
        let in_a_static = other.pool().clone();
        job(LEASE, |ctx| forgets_a_repository::<D>(ctx, in_a_static)).fenced_pool()
    };
    assert_fenced(&app.fence, setup, port).await;
    let page = include_str!("../../../../../fence-runtime/docs/testing.md");
    assert!(page.contains("Give every pool the test's URL"));
}
