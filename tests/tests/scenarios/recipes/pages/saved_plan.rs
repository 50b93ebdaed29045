//! The recipe for a saved plan. This file supplies its agent.

use fence_runtime::Fence;
use fence_tests::{
    app::eventually,
    servers::{PostgresDb, TestDb, postgres},
    stepper::within,
};
use sqlx::PgPool;
use tokio::sync::Notify;

include!("../../../../../examples/recipes/saved_plan.rs");

struct Agent {
    pool: PgPool,
    fence: Fence<Postgres>,
    /// Its slow plans never end.
    is_slow: bool,
    has_started: Notify,
}

impl Agent {
    async fn new(db: &PostgresDb, is_slow: bool) -> Arc<Self> {
        let (pool, fence) = (db.pool().clone(), db.fence().await);
        Arc::new(Self { pool, fence, is_slow, has_started: Notify::new() })
    }

    async fn work(&self, plan: &str) -> anyhow::Result<String> {
        self.has_started.notify_one();
        if self.is_slow {
            std::future::pending::<()>().await;
        }
        Ok(format!("result of {plan}"))
    }
}

#[tokio::test]
async fn postgres_a_new_plan_replaces_the_running_one_and_survives_a_deploy() {
    let db = postgres().await;
    db.sql("CREATE TABLE tasks (id text PRIMARY KEY, version bigint, plan text, result text)")
        .await;
    let (a, b) = (Agent::new(&db, true).await, Agent::new(&db, true).await);
    for (agent, plan) in [(&a, "the first"), (&b, "the second")] {
        agent.save("task", plan).await.unwrap();
        within("the plan starts", agent.has_started.notified()).await;
    }
    within("the first plan ends", a.fence.released()).await;

    assert_eq!(b.fence.shutdown(Duration::ZERO).await.len(), 1);
    let successor = Agent::new(&db, false).await;
    let resuming = tokio::spawn(successor.clone().resume());
    let result = async || db.text("SELECT result FROM tasks").await;
    eventually("the plan is finished", async || result().await.is_some()).await;
    resuming.abort();
    assert_eq!(result().await.unwrap(), "result of the second");
    let open = "SELECT count(*) FROM fenced_job_work WHERE required = 1";
    assert_eq!(db.int(open).await, 0);
}
