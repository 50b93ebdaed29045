// Saving a task's plan replaces the running one at once, on whichever replica that is. `Agent` is
// your struct, with the service's `pool`, its `fence`, and the method `work`. The table is
// `tasks (id text PRIMARY KEY, version bigint, plan text, result text)`.

use std::{sync::Arc, time::Duration};

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Postgres, query, query_as};

#[derive(Clone, sqlx::FromRow)]
struct Plan {
    id: String,
    version: i64,
    plan: String,
}

const SAVE: &str = "
    INSERT INTO tasks (id, version, plan) VALUES ($1, 1, $2)
    ON CONFLICT (id) DO UPDATE SET version = tasks.version + 1, plan = $2, result = NULL
    RETURNING id, version, plan";
const UNFINISHED: &str = "SELECT id, version, plan FROM tasks WHERE result IS NULL";
/// A newer plan may be saved, and not yet started.
const FINISH: &str = "UPDATE tasks SET result = $3 WHERE id = $1 AND version = $2";

impl Agent {
    #[fenced_job(lease = "task:{plan.id}", once = "plan:{plan.version}", generation = plan.version)]
    async fn follow(self: Arc<Self>, ctx: &FenceCtx<Postgres>, plan: Plan) -> anyhow::Result<()> {
        let result = self.work(&plan.plan).await?;
        let finish = query(FINISH).bind(&plan.id).bind(plan.version).bind(result);
        ctx.complete(async |tx| finish.execute(tx.executor()).await).await?;
        Ok(())
    }

    /// A handler calls this. The plan is saved first, so that a crash cannot lose it.
    async fn save(self: &Arc<Self>, id: &str, plan: &str) -> anyhow::Result<()> {
        let saved = query_as(SAVE).bind(id).bind(plan).fetch_one(&self.pool).await?;
        self.start(saved).await;
        Ok(())
    }

    /// Every replica runs this in a task, to continue plans after a crash, a failure or a deploy.
    async fn resume(self: Arc<Self>) -> ! {
        loop {
            match query_as(UNFINISHED).fetch_all(&self.pool).await {
                Ok(plans) => {
                    for plan in plans {
                        self.start(plan).await;
                    }
                }
                Err(error) => tracing::warn!("the unfinished plans could not be read: {error}"),
            }
            tokio::time::sleep(Duration::from_secs(30)).await;
        }
    }

    /// A skip is normal: the plan is running elsewhere, or a newer one has replaced it.
    async fn start(self: &Arc<Self>, plan: Plan) {
        match self.fence.start(self.clone().follow(plan)).await {
            Err(error) if !error.is_skipped() => tracing::warn!("not started yet: {error}"),
            _ => {}
        }
    }
}
