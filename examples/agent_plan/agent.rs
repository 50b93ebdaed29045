//! The job: it follows one version of a task's plan.

use std::{fmt, path::Path};

use fence_runtime::{FenceCtx, fenced_job};
use serde::Deserialize;
use sqlx::Sqlite;
use tokio::sync::Barrier;

use crate::tools::Tool;

#[derive(Deserialize)]
pub(crate) struct Plan {
    version: i64,
    steps: Vec<Tool>,
}

/// A retry gets the results of finished tool calls from their records. By default a superseded job
/// is dropped. This one continues, to show that its result is rejected.
///
/// `task` must be a random ID. The keys of the messages derive from it, and after a restore, a new
/// task with a lost one's serial ID would send none.
///
/// With `stall`, the second tool call meets the barrier twice before it returns.
#[fenced_job(
    lease = "agent:{task}", once = "plan:{plan}", generation = plan.version, on_lost = "signal"
)]
pub(crate) async fn follow(
    ctx: &FenceCtx<Sqlite>,
    task: &str,
    plan: &Plan,
    directory: &Path,
    stall: Option<&Barrier>,
) -> anyhow::Result<()> {
    let mut results = Vec::new();
    for (step, tool) in (1..).zip(&plan.steps) {
        let call = ctx.effect(format!("tool:{step}"), async |_| {
            let result = tool.call(directory, |name| ctx.idempotency_key(name))?;
            if let (2, Some(stall)) = (step, stall) {
                stall.wait().await;
                stall.wait().await;
            }
            println!("plan {plan}, step {step}: {result}");
            anyhow::Ok(result)
        });
        results.push(call.await?);
    }
    let summary = sqlx::query("UPDATE tasks SET version = $2, summary = $3 WHERE id = $1");
    let summary = summary.bind(task).bind(plan.version).bind(results.join("; "));
    ctx.complete(async |tx| tx.terminal(summary).await).await?;
    Ok(())
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.version.fmt(f)
    }
}
