//! `unfenced` exempts its own value, and no other pool.

#![allow(unused)]

use fence_runtime::Fence;
use fence_tests_ui::service::*;

#[fenced_job(lease = "ui:handles")]
async fn job(_: &FenceCtx<Postgres>, fence: &Fence<Postgres>, app: &App) -> Res {
    let (audit, pool) = (fence.unfenced("audit"), app.pool.clone());
    query("INSERT INTO audit DEFAULT VALUES").execute(&audit).await?;
    query("DELETE FROM t").execute(&app.pool).await?;
    query("DELETE FROM u").execute(&pool).await?;
    let audit = app.pool.clone();
    let mut conn = audit.acquire().await?;
    query("DELETE FROM v").execute(&mut *conn).await?;
    Ok(())
}

fn main() {}
