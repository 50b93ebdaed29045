//! `testing::assert_fenced`. The package of the other drivers tests it with those.

use std::{panic::AssertUnwindSafe, sync::Mutex, time::Duration};

use fence_runtime::{Error, Fence, testing::assert_fenced};
use fence_tests::{
    app::on,
    conformance,
    jobs::{Body, Job},
    parked::HOUR,
};
use futures_util::FutureExt;
use sqlx::{Connection, Database};

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    it_finds_each_route_through_a_pool,
    it_finds_a_new_connection_and_a_detached_task,
    it_names_the_point_before_the_write,
    it_finds_each_kind_of_change_unless_exempt,
    it_passes_correct_jobs,
    it_fails_if_it_cannot_test,
    it_says_that_it_cannot_judge_a_nested_job,
    it_passes_no_unfenced_write_of_a_nested_job,
    it_judges_a_job_whose_nested_job_is_exempt,
}

type TestJob<D> = Job<'static, <D as TestDb>::Db, (), Error>;

struct App<D: TestDb> {
    db: D,
    fence: Fence<D::Db>,
}

impl<D: TestDb> App<D> {
    async fn new(db: D) -> Self {
        db.sql(format!("{ENTRIES}; CREATE TABLE audit (n integer)")).await;
        Self { fence: db.fence().await, db }
    }

    /// The message of the assertion, or "passed".
    async fn verdict(&self, job: &dyn Fn() -> TestJob<D>) -> String {
        let setup = async || {
            self.db.sql("DELETE FROM entries; INSERT INTO entries VALUES (5), (5)").await;
            Ok(())
        };
        let assertion = assert_fenced(&self.fence, setup, job).except("audit").into_future();
        match AssertUnwindSafe(assertion).catch_unwind().await {
            Ok(()) => "passed".into(),
            Err(panic) => *panic.downcast().unwrap(),
        }
    }

    /// Tests a job that has the service's pool.
    async fn expect(
        &self,
        part: &str,
        body: impl Fn(&Ctx<D>, Pool<D::Db>) -> Body<'_, (), Error> + Clone + Send + 'static,
    ) {
        let lease = fence_tests::log::lease("job");
        let make = || {
            let body = body.clone();
            let pool = self.db.pool().clone();
            job(&lease, move |ctx| body(ctx, pool)).work(Work::once("key"))
        };
        let verdict = self.verdict(&make).await;
        assert!(verdict.contains(part), "{part:?} is not in {verdict:?}");
    }
}

const FOUND: &str = ".entries\". Run it on the connection of a fenced transaction";

async fn step<D: TestDb>(ctx: &Ctx<D>, name: &str) -> Result<(), Error> {
    ctx.step(name, async |tx| tx.terminal(sqlx::query(INSERT)).await.map(drop)).await
}

async fn bypass<D: TestDb>(pool: Pool<D::Db>, sql: &str) -> Result<(), Error> {
    run::<D>(&pool, sql).await.unwrap();
    Ok(())
}

async fn it_finds_each_route_through_a_pool<D: TestDb>(db: D) {
    let app = App::new(db).await;
    for route in Route::ALL {
        app.expect(FOUND, move |_, pool| Box::pin(route.insert::<D>(pool).map(|_| Ok(())))).await;
    }
}

async fn it_finds_a_new_connection_and_a_detached_task<D: TestDb>(db: D) {
    static URLS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let app = App::new(db).await;
    let index = {
        let mut urls = URLS.lock().unwrap();
        urls.push(app.db.url().to_owned());
        urls.len() - 1
    };
    app.expect(FOUND, move |_, _| {
        Box::pin(async move {
            let url = URLS.lock().unwrap()[index].clone();
            let mut conn = <D::Db as Database>::Connection::connect(&url).await?;
            D::run(&mut conn, INSERT).await.unwrap();
            Ok(())
        })
    })
    .await;
    app.expect(FOUND, |ctx, pool| {
        Box::pin(async move {
            step::<D>(ctx, "first").await?;
            tokio::spawn(bypass::<D>(pool, INSERT));
            Ok(())
        })
    })
    .await;
}

async fn it_names_the_point_before_the_write<D: TestDb>(db: D) {
    let app = App::new(db).await;
    app.expect("takeover after transaction 1: an unfenced", |ctx, pool| {
        Box::pin(async move {
            step::<D>(ctx, "first").await?;
            bypass::<D>(pool, INSERT).await?;
            step::<D>(ctx, "second").await
        })
    })
    .await;
    app.expect("commits disabled at the start of the job: an unfenced", |ctx, pool| {
        Box::pin(async move {
            ctx.check().await?;
            bypass::<D>(pool, INSERT).await
        })
    })
    .await;
    app.expect("run 2, takeover after read 1: an unfenced", |ctx, pool| {
        Box::pin(async move {
            let mut read = ctx.read().await?;
            let is_submitted = on::<D>(read.executor(), COUNT).await.unwrap().int() > 2;
            read.close().await?;
            if is_submitted {
                return bypass::<D>(pool, INSERT).await;
            }
            step::<D>(ctx, "submit").await?;
            Err(ctx.postpone(HOUR))
        })
    })
    .await;
    // On SQLite, such a write waits for the fenced transaction, and fails by itself.
    if D::NAME != "sqlite" {
        app.expect("failed commit of transaction 2: an unfenced", |ctx, pool| {
            Box::pin(async move {
                step::<D>(ctx, "first").await?;
                ctx.complete(async |_| bypass::<D>(pool, INSERT).await).await
            })
        })
        .await;
    }
}

async fn it_finds_each_kind_of_change_unless_exempt<D: TestDb>(db: D) {
    let app = App::new(db).await;
    for sql in ["UPDATE entries SET n = NULL", "UPDATE entries SET n = 6", "DELETE FROM entries"] {
        app.expect(FOUND, move |_, pool| Box::pin(bypass::<D>(pool, sql))).await;
    }
    app.expect("passed", |ctx, pool| {
        Box::pin(async move {
            bypass::<D>(pool, "INSERT INTO audit VALUES (1)").await?;
            step::<D>(ctx, "first").await
        })
    })
    .await;
}

async fn it_passes_correct_jobs<D: TestDb>(db: D) {
    let app = App::new(db).await;
    app.expect("passed", |ctx, _| {
        Box::pin(async move {
            let (first, second) = tokio::join!(step::<D>(ctx, "a"), step::<D>(ctx, "b"));
            first.and(second)?;
            ctx.effect("call", async |_| Ok(())).await
        })
    })
    .await;
    let daily = Work::every(HOUR * 24, Duration::ZERO).required(true).max_attempts(1);
    for (lease, work) in [("daily", daily), ("plain", Work::unnamed().max_attempts(1))] {
        let retries = || {
            let job = job(lease, |ctx: &Ctx<D>| {
                Box::pin(async move {
                    while ctx.execute(sqlx::query(INSERT)).await.is_err_and(|it| !it.is_lost()) {}
                    Ok(())
                })
            });
            job.work(work.clone())
        };
        assert_eq!(app.verdict(&retries).await, "passed");
    }
}

async fn it_fails_if_it_cannot_test<D: TestDb>(db: D) {
    let app = App::new(db).await;
    app.expect("committed nothing", |_, _| Box::pin(async { Ok(()) })).await;
    app.expect("committed nothing", |ctx, pool| {
        Box::pin(async move {
            let due = ctx.transaction(async |tx| {
                let none_is_due = "UPDATE entries SET n = 6 WHERE n = 4";
                Ok::<_, Error>(on::<D>(tx.executor(), none_is_due).await.unwrap().rows)
            });
            if due.await? > 0 { bypass::<D>(pool, INSERT).await } else { Ok(()) }
        })
    })
    .await;
    app.expect("without a fault", |ctx, _| Box::pin(step::<D>(ctx, ""))).await;
    app.db.sql("CREATE TABLE holds (n integer); INSERT INTO holds VALUES (1)").await;
    app.expect("holds\" only in its first run", |ctx, pool| {
        Box::pin(async move {
            step::<D>(ctx, "first").await?;
            bypass::<D>(pool, "DELETE FROM holds").await
        })
    })
    .await;
    app.db.sql("INSERT INTO holds VALUES (1)").await;
    app.expect("at the start of the job: an unfenced write", |ctx, pool| {
        Box::pin(async move {
            bypass::<D>(pool, "DELETE FROM holds").await?;
            step::<D>(ctx, "first").await
        })
    })
    .await;
    app.expect(FOUND, |ctx, pool| {
        Box::pin(async move {
            bypass::<D>(pool, INSERT).await?;
            step::<D>(ctx, "").await
        })
    })
    .await;
    let fill = "INSERT INTO audit VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9);
        CREATE TABLE big AS SELECT a.n FROM audit a, audit b, audit c, audit d, audit e;
        INSERT INTO big VALUES (1)";
    app.db.sql(fill).await;
    app.expect("more than 100000 rows", |_, _| unreachable!("the job must not start")).await;
}

const NESTED: &str = "cannot judge a nested job";

/// Tests a job that commits a step, and then awaits `inner` on another fence.
async fn verdict_around<D: TestDb>(app: &App<D>, inner: &dyn Fn() -> TestJob<D>) -> String {
    let other = app.db.fence().await;
    let lease = fence_tests::log::lease("outer");
    let outer = || {
        let inner = Box::pin(other.run(inner().ttl(HOUR)));
        let outer = job(&lease, |ctx| {
            Box::pin(async move {
                step::<D>(ctx, "first").await?;
                _ = inner.await;
                Ok(())
            })
        });
        outer.work(Work::once("key"))
    };
    app.verdict(&outer).await
}

fn fenced_write<D: TestDb>(sql: &'static str) -> TestJob<D> {
    job("inner", move |ctx| Box::pin(async move { ctx.execute(sqlx::query(sql)).await.map(drop) }))
}

async fn it_says_that_it_cannot_judge_a_nested_job<D: TestDb>(db: D) {
    let verdict = verdict_around(&App::new(db).await, &|| fenced_write::<D>(INSERT)).await;
    assert!(verdict.contains(NESTED) && verdict.contains("\"inner\""), "{verdict}");
}

async fn it_passes_no_unfenced_write_of_a_nested_job<D: TestDb>(db: D) {
    let app = App::new(db).await;
    for work in [Work::once("only in the first run"), Work::unnamed()] {
        let inner = || {
            let pool = app.db.pool().clone();
            job("inner", |_| Box::pin(bypass::<D>(pool, INSERT))).work(work.clone())
        };
        let verdict = verdict_around(&app, &inner).await;
        assert!(verdict.contains(NESTED), "{verdict}");
    }
}

async fn it_judges_a_job_whose_nested_job_is_exempt<D: TestDb>(db: D) {
    let inner = || fenced_write::<D>("INSERT INTO audit VALUES (1)");
    assert_eq!(verdict_around(&App::new(db).await, &inner).await, "passed");
}
