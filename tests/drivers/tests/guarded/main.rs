//! `ctx.guarded` and `ctx.complete_guarded` with diesel-async, tokio-postgres and sqlx 0.8.

use std::time::Duration;

use fence_runtime::{Error, ErrorKind, Fence, FenceCtx, Protect, Work, sqlx::Postgres};
use fence_tests::{
    app::eventually,
    owner::Named,
    parked::HOUR,
    servers::{PostgresDb, TestDb},
};
use fence_tests_drivers::{
    Client, Driver, PAYOUTS,
    Step::{Await, Fail, Pay, Sql},
};

use crate::payout::{Payout, payout};

/// Runs `async fn name(rig: Rig)` with each driver, directly and through PgBouncer.
macro_rules! with_each_driver {
    ($($test:ident),+ $(,)?) => {
        with_each_driver!(@one diesel Diesel $($test)+);
        with_each_driver!(@one tokio_postgres Tokio $($test)+);
        with_each_driver!(@one sqlx_08 Sqlx $($test)+);
    };
    (@one $module:ident $driver:ident $($test:ident)+) => {
        mod $module {
            fence_tests::conformance! { on postgres, pgbouncer: $($test),+ }
            $(async fn $test(db: crate::PostgresDb) {
                super::$test(crate::Rig::new(db, crate::Driver::$driver).await).await
            })+
        }
    };
}

mod assertion;
mod commits;
mod isolation;
mod leftovers;
mod misuse;
mod payout;
mod runs;
mod stalls;
mod takeovers;
mod verdicts;

const LEASE: &str = "payout:7";

type Ctx = FenceCtx<Postgres, Named>;

struct Rig {
    db: PostgresDb,
    driver: Driver,
    fence: Fence<Postgres>,
}

impl Rig {
    /// The table `payouts` is not protected, so only the guard can reject a write.
    async fn new(db: PostgresDb, driver: Driver) -> Self {
        db.default_to_the_fences_level().await;
        db.sql(PAYOUTS).await;
        Self { fence: db.fence().await, db, driver }
    }

    async fn protect(&self) {
        let builder = self.db.builder(self.db.pool().clone());
        builder.protect(Protect::table("payouts").lease(LEASE)).build().await.unwrap();
    }

    async fn client(&self) -> Client {
        self.driver.connect(self.db.url()).await.unwrap()
    }

    /// Pays once, with the token of its run.
    async fn correct(&self) -> Payout<'static> {
        let mut client = self.client().await;
        payout(move |ctx, _| Box::pin(async move { pay(ctx, &mut client).await }))
    }

    /// The token of each payout.
    async fn paid(&self) -> String {
        let tokens = "SELECT string_agg(token::text, ' ' ORDER BY token) FROM payouts";
        self.db.text(tokens).await.unwrap_or_default()
    }

    /// Waits until a session of this database meets the condition, and returns its process ID.
    async fn session_where(&self, condition: &str) -> i64 {
        let find = format!(
            "SELECT COALESCE(max(pid), 0) FROM pg_stat_activity
             WHERE datname = current_database() AND {condition}"
        );
        eventually(condition, async || self.db.int(&find).await > 0).await;
        self.db.int(&find).await
    }

    async fn is_done(&self) -> bool {
        self.db.int("SELECT count(*) FROM fenced_job_done").await == 1
    }
}

async fn pay(ctx: &Ctx, client: &mut Client) -> anyhow::Result<()> {
    let token = ctx.fence_token().get();
    ctx.complete_guarded(async |guard| client.transaction(vec![Sql(guard.sql()), Pay(token)]).await)
        .await
}

/// `None` for an error that is not fence's.
fn kind<T: std::fmt::Debug>(result: &anyhow::Result<T>) -> Option<ErrorKind> {
    result.as_ref().unwrap_err().downcast_ref().map(Error::kind)
}

fn assert_has<T: std::fmt::Debug>(result: anyhow::Result<T>, part: &str) {
    let text = format!("{:#}", result.unwrap_err());
    assert!(text.contains(part), "{text}");
}
