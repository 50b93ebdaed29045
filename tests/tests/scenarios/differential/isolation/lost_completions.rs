//! A completion has committed, but its run never gets the response.

use std::sync::Arc;

use fence_tests::{
    app::eventually,
    jobs::token_of,
    proxy::{Mode, Proxy, Route},
    servers::ConnectOptionsOf,
    stepper::Task,
};

use super::*;

conformance! { on postgres, pgbouncer, mysql, mariadb:
    a_lost_response_leaves_a_success_at_each_level,
    a_lost_commit_leaves_no_success_at_any_level,
    an_outage_after_the_commit_gives_nothing_up,
    a_takeover_after_the_commit_leaves_the_entry_a_success,
}

/// A run on a fresh database, behind a proxy that switches to `mode` at the COMMIT.
struct Scene<D: TestDb> {
    db: D,
    proxy: Arc<Proxy>,
    run: Task<Result<(), fence_runtime::RunError<anyhow::Error>>>,
}

fn last_attempt() -> Work {
    Work::once("it").max_attempts(1)
}

impl<D: TestDb> Scene<D>
where
    ConnectOptionsOf<D::Db>: Route,
{
    async fn start(first: &D, level: Isolation, work: Work, mode: Mode) -> Self {
        let db = first.another().await;
        db.sql("CREATE TABLE bills (n int)").await;
        let (proxy, builder) = Proxy::before_pool(&db, 2).await;
        let fence = builder.isolation(level).history(HOUR).build().await.unwrap();
        let proxy = Arc::new(proxy);
        let of_job = proxy.clone();
        let bills = job("job", move |ctx: &Ctx<D>| {
            Box::pin(ctx.complete(async move |tx| {
                tx.terminal(sqlx::query("INSERT INTO bills VALUES (1)")).await?;
                of_job.set(mode);
                anyhow::Ok(())
            }))
        });
        let run = Task::start("a", db.view(), fence.run(bills.ttl(HOUR).work(work)));
        Self { db, proxy, run }
    }

    async fn committed(first: &D, level: Isolation, work: Work) -> Self {
        let scene = Self::start(first, level, work, Mode::SwallowAnswers).await;
        let is_billed = async || scene.db.int("SELECT COUNT(*) FROM bills").await == 1;
        eventually("the commit", is_billed).await;
        scene
    }

    /// Closes the run's connections, and awaits its end.
    async fn cut(self, afterwards: Mode) -> D {
        self.proxy.cut().await;
        self.proxy.set(afterwards);
        let error = self.run.done().await.unwrap_err();
        assert!(error.is_unknown(), "{error}");
        self.db
    }
}

async fn history<D: TestDb>(db: &D) -> Vec<String> {
    let entries = db.sql("SELECT outcome FROM fenced_job_history ORDER BY fence_token").await;
    entries.values.into_iter().flatten().map(Option::unwrap_or_default).collect()
}

async fn a_lost_response_leaves_a_success_at_each_level<D: TestDb>(first: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    fence_tests::witness::real_time(&first, std::time::Duration::from_secs(3)).await;
    let with_a_key = LEVELS.map(|level| (level, last_attempt()));
    let without = [(Isolation::RepeatableRead, Work::unnamed())];
    for (level, work) in with_a_key.into_iter().chain(without) {
        let db = Scene::committed(&first, level, work).await.cut(Mode::Pass).await;
        assert_eq!(history(&db).await, ["succeeded"], "{level:?}");
        let outcome = db.text("SELECT outcome FROM fenced_job_leases").await;
        assert_eq!(outcome.unwrap(), "succeeded", "{level:?}");
        assert_eq!(db.int("SELECT COUNT(*) FROM fenced_job_work").await, 0, "{level:?}");
    }
}

async fn a_lost_commit_leaves_no_success_at_any_level<D: TestDb>(first: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    for level in LEVELS {
        let scene = Scene::start(&first, level, last_attempt(), Mode::Swallow).await;
        eventually("the job ends", async || scene.proxy.mode() == Mode::Swallow).await;
        let db = scene.cut(Mode::Pass).await;
        assert_eq!(history(&db).await, ["given_up", "unknown"], "{level:?}");
    }
}

/// Only the renewal connection reaches the database, and releases the lease.
async fn an_outage_after_the_commit_gives_nothing_up<D: TestDb>(first: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead] {
        let db = Scene::committed(&first, level, last_attempt()).await.cut(Mode::Cut).await;
        assert_eq!(history(&db).await, ["succeeded"], "{level:?}");
    }
}

async fn a_takeover_after_the_commit_leaves_the_entry_a_success<D: TestDb>(first: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    for level in [Isolation::ReadCommitted, Isolation::RepeatableRead] {
        let scene = Scene::committed(&first, level, last_attempt()).await;
        scene.db.expire("job").await;
        fence_at(&scene.db, level).await.run(token_of("job")).await.unwrap();
        assert_eq!(history(&scene.db).await, ["succeeded"; 2], "{level:?}");
    }
}
