//! A free function cannot write through the pool of its state, as a method cannot.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Executor, Sqlite, SqlitePool, query, query_as};

struct State(SqlitePool);

#[fenced_job(lease = "ui:handles")]
async fn job(_: &FenceCtx<Sqlite>, state: &State) -> Result<(), Error> {
    let pool = &state.0;
    pool.execute("UPDATE runs SET status = 'done'").await?;
    let earlier = query("DELETE FROM runs");
    earlier.execute(pool).await?;
    query_as::<_, (i64,)>("DELETE FROM runs RETURNING id").fetch_one(&state.0).await?;
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:handles")]
//+ #[expect(deprecated)]
//+ #[fenced_job(lease = "ui:handles")]
