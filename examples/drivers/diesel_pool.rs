// A fenced pool for Diesel with r2d2, on PostgreSQL.

use diesel::{PgConnection, connection::SimpleConnection, r2d2};
use fence_runtime::{FenceCtx, fenced_job, sqlx::Postgres};

#[derive(Debug)]
struct Attach(String);

impl r2d2::CustomizeConnection<PgConnection, r2d2::Error> for Attach {
    fn on_acquire(&self, conn: &mut PgConnection) -> Result<(), r2d2::Error> {
        conn.batch_execute(&self.0).map_err(r2d2::Error::QueryError)
    }
}

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>, url: String) -> anyhow::Result<()> {
    let pool = r2d2::Pool::builder()
        .min_idle(Some(0))
        .connection_customizer(Box::new(Attach(ctx.attach_sql()?)))
        .build_unchecked(r2d2::ConnectionManager::new(url));
    tokio::task::spawn_blocking(move || end_trials(&pool)).await?
}
