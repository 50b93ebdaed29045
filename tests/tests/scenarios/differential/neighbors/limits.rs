//! A program that exceeds a limit of `transactions.md` gets a message with the remedy.

use std::future::{pending, ready};

use fence_tests::{log, witness};
use sqlx::pool::PoolOptions;

use super::*;

conformance! { on sqlite:
    the_wait_behind_an_unpolled_run_names_start,
    the_error_beside_an_unpolled_branch_names_the_stream,
}

const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);

async fn fence_with_one_connection<D: TestDb>(db: &D) -> Fence<D::Db> {
    witness::real_time(db, ACQUIRE_TIMEOUT).await;
    let pool = PoolOptions::new().acquire_timeout(ACQUIRE_TIMEOUT);
    let builder = db.builder(pool.connect_lazy_with(db.options("a")));
    builder.fenced_connections(1).default_ttl(HOUR).build().await.unwrap()
}

async fn the_wait_behind_an_unpolled_run_names_start<D: TestDb>(db: D) {
    log::capture();
    let fence = fence_with_one_connection(&db).await;
    let (opened, is_open) = tokio::sync::oneshot::channel();
    let mut unpolled = pin!(fence.run(job("first", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let _read = ctx.read().await?;
            opened.send(()).unwrap();
            pending::<Result<()>>().await
        })
    })));
    tokio::select! {
        ended = &mut unpolled => panic!("{ended:?}"),
        _ = is_open => {}
    }
    let second = job("second", |ctx: &Ctx<D>| ctx.read().map(|read| read.map(drop)).boxed());
    let is_warning =
        |it: &log::Line| it.message.contains("has waited") && it.message.contains("`fence.start`");
    tokio::select! {
        ended = fence.run(second) => panic!("{ended:?}"),
        () = eventually("the warning", || ready(log::here().iter().any(is_warning))) => {}
    }
}

async fn the_error_beside_an_unpolled_branch_names_the_stream<D: TestDb>(db: D) {
    let nests = job("job", |ctx: &Ctx<D>| {
        Box::pin(async move {
            let first = ctx.begin().await?;
            let mut unpolled = pin!(tokio::task::unconstrained(ctx.begin()));
            assert!(unpolled.as_mut().now_or_never().is_none());
            first.commit().await?;
            ctx.begin().await?.commit().await
        })
    });
    let error = fence_with_one_connection(&db).await.run(nests).await.unwrap_err().to_string();
    assert!(error.contains("`fenced_connections` above 1, or collect the results"), "{error}");
}
