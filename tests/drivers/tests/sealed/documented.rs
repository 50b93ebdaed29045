//! The recipes for `ctx.on` and for a guard.

use fence_runtime::{Fence, FencedJob, sqlx::Postgres, testing::assert_fenced};
use fence_tests::servers::{PostgresDb, TestDb};
use fence_tests_drivers::pools;

use crate::{assert_has, payout::payout};

/// Tests the job with `assert_fenced`, and then runs it twice. Returns the ledger's sum.
async fn booked<J: FencedJob<Db = Postgres>>(
    db: &PostgresDb,
    fence: &Fence<Postgres>,
    job: impl Fn() -> J + Send + Sync,
) -> i64 {
    db.sql("CREATE TABLE ledger (id bigint, cents bigint)").await;
    db.sql("CREATE TABLE orders AS SELECT 7 AS id, 200 AS cents, false AS booked").await;
    let setup = async || {
        db.sql("DELETE FROM ledger; UPDATE orders SET booked = false").await;
        Ok(())
    };
    assert_fenced(fence, setup, &job).await;

    setup().await.unwrap();
    assert!(fence.run(job()).await.is_ok());
    assert!(fence.run(job()).await.is_err_and(|error| error.is_done()));
    db.int("SELECT sum(cents)::bigint FROM ledger").await
}

/// Asserts that a write after a raw COMMIT fails on this sealed pool.
macro_rules! assert_read_only {
    ($fence:expr, $driver:ident, $sealed:expr) => {
        let sealed = $sealed;
        let job = payout(|ctx, _| {
            Box::pin(async move {
                let escape = "COMMIT; CREATE TABLE escaped ()";
                let escaped = ctx
                    .on(&sealed)
                    .transaction(async |tx| pools::$driver::send(tx.connection(), escape).await);
                assert_has(escaped.await, "read-only transaction");
                Ok(())
            })
        });
        assert!($fence.run(job).await.unwrap_err().is_unknown());
    };
}

mod on_diesel_async {
    use super::*;

    include!("../../../../examples/drivers/diesel_async_transactions.rs");

    fence_tests::conformance! { on postgres: it_is_fenced_and_its_pool_is_read_only }

    async fn it_is_fenced_and_its_pool_is_read_only(db: PostgresDb) {
        let (fence, sealed) = start(db.url()).await.unwrap();
        assert_eq!(booked(&db, &fence, || sale(sealed.clone(), 7)).await, 200);
        assert_read_only!(fence, diesel_async, sealed);
    }
}

mod on_sqlx08 {
    use super::*;

    include!("../../../../examples/drivers/sqlx08_transactions.rs");

    fence_tests::conformance! { on postgres:
        it_is_fenced_and_its_pool_is_read_only,
        it_is_fenced_on_a_writable_pool,
    }

    async fn it_is_fenced_and_its_pool_is_read_only(db: PostgresDb) {
        let fence = db.fence().await;
        let sealed = sqlx_pool(db.url()).unwrap();
        assert_eq!(booked(&db, &fence, || fee(sealed.clone(), 7)).await, -30);
        assert_read_only!(fence, sqlx08, sealed);
    }

    async fn it_is_fenced_on_a_writable_pool(db: PostgresDb) {
        let sealed = Fenced::new(sqlx::PgPool::connect_lazy(db.url()).unwrap());
        assert_eq!(booked(&db, &db.fence().await, || fee(sealed.clone(), 7)).await, -30);
    }
}

mod on_deadpool_postgres {
    use super::*;

    include!("../../../../examples/drivers/deadpool_postgres_transactions.rs");

    fence_tests::conformance! { on postgres: it_is_fenced_and_its_pool_is_read_only }

    async fn it_is_fenced_and_its_pool_is_read_only(db: PostgresDb) {
        let fence = db.fence().await;
        let sealed = clients(db.url()).unwrap();
        assert_eq!(booked(&db, &fence, || bonus(sealed.clone(), 7)).await, 5);
        assert_read_only!(fence, deadpool_postgres, sealed);
    }
}

mod on_diesel {
    use super::*;

    include!("../../../../examples/drivers/diesel_guard.rs");

    fence_tests::conformance! { on postgres: its_guard_is_fenced }

    async fn its_guard_is_fenced(db: PostgresDb) {
        assert_eq!(booked(&db, &db.fence().await, || open_ledger(db.url().into())).await, 1000);
    }
}
