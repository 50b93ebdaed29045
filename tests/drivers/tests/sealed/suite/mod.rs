//! The tests of one driver, which the parent module selects.

use std::time::Duration;

use anyhow::{Result, bail};
use fence_runtime::{ErrorKind, Fence, Fenced, TxOptions, Work, sqlx::Postgres};
use fence_tests::{
    app::eventually,
    conformance,
    parked::HOUR,
    proxy::{Mode, Proxy, Route},
    servers::{PostgresDb, TestDb},
};
use fence_tests_drivers::PAYOUTS;

use super::driver::{self, Pool, pay, send};
use crate::{
    Ctx, LEASE, assert_has, kind,
    payout::{Payout, payout},
};

mod commits;
mod steps;
mod takeovers;
mod transactions;

/// The table `payouts` is not protected and the pool can write, so only the fence rejects a write.
struct Rig {
    db: PostgresDb,
    fence: Fence<Postgres>,
    pool: Pool,
    sealed: Fenced<Pool>,
}

impl Rig {
    async fn new(db: PostgresDb) -> Self {
        db.sql(PAYOUTS).await;
        let pool = driver::pool(db.url(), 4);
        Self { fence: db.fence().await, sealed: Fenced::new(pool.clone()), pool, db }
    }

    async fn behind_proxy(db: PostgresDb) -> (Proxy, Self) {
        let server = db.options("driver").server();
        let proxy = Proxy::to(&server).await.unwrap();
        let url = db.url().replace(&server, &format!("127.0.0.1:{}", proxy.port()));
        let pool = driver::pool(&url, 1);
        (proxy, Self { sealed: Fenced::new(pool.clone()), pool, ..Self::new(db).await })
    }

    /// Pays with the token of the run, and completes.
    async fn pay(&self, ctx: &Ctx) -> Result<()> {
        let token = ctx.fence_token().get();
        ctx.on(&self.sealed).complete(async |tx| pay(tx.connection(), token).await.map(drop)).await
    }

    /// Sends each message in the last transaction, and ignores its error.
    async fn script(&self, ctx: &Ctx, messages: &[&str], end: Result<()>) -> Result<()> {
        let completed = ctx.on(&self.sealed).complete(async |tx| {
            for sql in messages {
                _ = send(tx.connection(), sql).await;
            }
            end
        });
        completed.await
    }

    fn correct(&self) -> Payout<'_> {
        payout(|ctx, _| Box::pin(self.pay(ctx)))
    }

    async fn paid(&self) -> String {
        let tokens = "SELECT string_agg(token::text, ' ' ORDER BY token) FROM payouts";
        self.db.text(tokens).await.unwrap_or_default()
    }

    async fn count(&self, table: &str) -> i64 {
        self.db.int(format!("SELECT count(*) FROM {table}")).await
    }

    async fn until_a_session_waits(&self, event: &str) {
        let sessions = format!(
            "pg_stat_activity WHERE datname = current_database() AND wait_event = '{event}'"
        );
        eventually(event, async || self.count(&sessions).await > 0).await;
    }
}
