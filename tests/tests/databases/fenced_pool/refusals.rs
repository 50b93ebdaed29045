//! Where the fenced pool cannot work, the run fails before it acquires its lease.

use fence_runtime::{Error, ErrorKind, RunError};
use fence_tests::{ReadLeases, conformance, jobs::job, pool_owner::PoolOwner, servers::TestDb};

conformance! { on sqlite, pgbouncer: the_option_is_refused_before_the_acquire }

mod without_the_option {
    use super::*;

    conformance! { on sqlite, postgres: both_calls_name_the_option }
}

async fn the_option_is_refused_before_the_acquire<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let Err(RunError::Fence(error)) = PoolOwner::start(&fence, "sync").await else { panic!() };
    let reason = if db.is_pooled() { "a pooler in transaction mode" } else { "on SQLite" };
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains(reason), "{error}");
    assert!(fence.lease_statuses().await.unwrap().is_empty());
}

async fn both_calls_name_the_option<D: TestDb>(db: D) {
    let import = job("sync", |ctx| {
        Box::pin(async {
            Ok::<_, Error>([ctx.fenced_pool().await.unwrap_err(), ctx.attach_sql().unwrap_err()])
        })
    });
    for error in db.fence().await.run(import).await.unwrap() {
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.to_string().contains("`fenced_pool = true`"), "{error}");
    }
}
