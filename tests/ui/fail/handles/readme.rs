//! The job of `README.md`, with its write through a pool.

use fence_runtime::{FenceCtx, fenced_job};

#[fenced_job(lease = "admin:reconciliation", once = "{run}")]
async fn reconcile(ctx: &FenceCtx<sqlx::Postgres>, run: i64, app: App) -> anyhow::Result<()> {
    let sql = "UPDATE reconciliation_runs SET status = 'done',
                   balance = (SELECT coalesce(sum(cents), 0) FROM entries WHERE run_id = $1)
               WHERE id = $1 AND status = 'open'";
    let finish = sqlx::query(sql).bind(run);
    finish.execute(&app.pool).await?;
    Ok(())
}

struct App {
    pool: sqlx::PgPool,
}

fn main() {}

// Correction:
//- run: i64, app: App
//+ run: i64

//- finish.execute(&app.pool).await?;
//+ ctx.complete(async |tx| tx.terminal(finish).await).await?; // fails if no row changes

//- struct App {
//-     pool: sqlx::PgPool,
//- }
