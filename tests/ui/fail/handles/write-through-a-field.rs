//! An update through the pool in the state of the service.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

struct AppState {
    pool: PgPool,
}

#[fenced_job(lease = "ui:write-through-a-field")]
async fn job(ctx: &FenceCtx<Postgres>, state: &AppState) -> anyhow::Result<()> {
    let total: i64 = sqlx::query_scalar("SELECT count(*) FROM runs").fetch_one(&state.pool).await?;
    sqlx::query("UPDATE runs SET total = $1").bind(total).execute(&state.pool).await?;
    let mut lines = sqlx::QueryBuilder::<Postgres>::new("INSERT INTO lines SELECT * FROM runs");
    lines.build().execute(&state.pool).await?;
    Ok(())
}

fn main() {}

// Correction:
//- sqlx::query("UPDATE runs SET total = $1").bind(total).execute(&state.pool).await?;
//+ ctx.execute(sqlx::query("UPDATE runs SET total = $1").bind(total)).await?;

//- lines.build().execute(&state.pool).await?;
//+ ctx.execute(lines.build()).await?;
