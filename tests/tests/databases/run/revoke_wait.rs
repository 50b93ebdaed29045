//! `revoke` waits as long as its caller says, whatever timeouts the session has.

use std::time::Duration;

use fence_runtime::{Fence, Revocation, TxOptions};
use fence_tests::{
    conformance,
    owner::{Act::Begin, Owner},
    servers::{PostgresDb, TestDb},
    stepper::within,
};
use sqlx::PgPool;

conformance! { on postgres: session_timeouts_do_not_change_the_wait }

async fn session_timeouts_do_not_change_the_wait(db: PostgresDb) {
    let mut a = Owner::start(&db, "a", "held").await.unwrap();
    a.ok(Begin(TxOptions::new())).await;
    // PostgreSQL 12 starts the statement timer once for a whole message.
    for setting in [("statement_timeout", "1h"), ("lock_timeout", "10ms")] {
        let pool = PgPool::connect_lazy_with(db.options("operator").options([setting]));
        let fence = Fence::builder(pool).build().await.unwrap();
        let revoked = within(
            setting.0,
            fence.admin().revoke(&"held".parse().unwrap(), Duration::ZERO, "why"),
        )
        .await;
        assert_eq!(revoked.expect(setting.0), Revocation::Draining { fence_token: 1 });
    }
}
