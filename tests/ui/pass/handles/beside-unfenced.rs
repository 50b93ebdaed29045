//! Writes through the value of `unfenced`, and through what is made from it.

#![forbid(deprecated)]

use fence_runtime::Fence;
use fence_tests_ui::service::*;

#[fenced_job(lease = "ui:handles")]
async fn job(_: &FenceCtx<Postgres>, fence: &Fence<Postgres>, app: &App) -> Res {
    query("DELETE FROM t").execute(&fence.unfenced("audit")).await?;
    fence.unfenced("audit").execute("DELETE FROM t").await?;

    let audit = fence.unfenced("audit");
    for _ in 0..2 {
        finish(audit.begin().await?).await?;
    }
    if let Ok(mut conn) = audit.acquire().await {
        purge().execute(&mut *conn).await?;
    }
    match audit.acquire().await {
        Ok(mut conn) => drop(purge().execute(&mut *conn).await?),
        Err(_) => {}
    }
    let mut conn = audit.acquire().await?;
    conn.execute("DELETE FROM t").await?;

    let db = sea_orm::DatabaseConnection::from(audit.clone());
    model().insert(&db).await?;
    let audit = audit.clone();
    tokio::spawn(async move { query("DELETE FROM t").execute(&audit).await });
    Ok(())
}
