// Pass a job's error through this function, so that the outage of a Citus worker uses no attempts.
// A job with short periods also needs `catch_up`.

use std::time::Duration;

use fence_runtime::{FenceCtx, sqlx};

pub fn postpone_in_outage<L>(
    ctx: &FenceCtx<sqlx::Postgres, L>,
    error: anyhow::Error,
) -> anyhow::Error {
    let is_outage = error.chain().any(|cause| {
        let of_fence = cause.downcast_ref::<fence_runtime::Error>().and_then(|it| it.as_sqlx());
        let of_server = of_fence.or(cause.downcast_ref()).and_then(sqlx::Error::as_database_error);
        of_server.and_then(|it| it.code()).is_some_and(|code| code.starts_with("08"))
    });
    if is_outage {
        drop(ctx.postpone(Duration::from_secs(10)));
    }
    error
}
