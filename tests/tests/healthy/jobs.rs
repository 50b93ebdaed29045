//! The service's jobs. They catch up, so that a slow machine skips no period.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use anyhow::Result;
use fence_runtime::{FenceCtx, ReadTx, fenced_job};
use fence_tests::{
    app::on,
    pool_owner::through,
    servers::TestDb,
    stepper::Gate,
    tenant::{self, TENANT},
};
use futures_util::future::try_join_all;
use sqlx::Pool;

use crate::service::Route;

pub const TENANTS: [i64; 3] = [101, 102, 103];
pub const BRANCHES: usize = 8;
pub const PARTITIONS: usize = 4;

/// The state of the jobs.
pub struct App<D: TestDb> {
    pub read_only: Pool<D::Db>,
    pub route: Route,
}

impl<D: TestDb> App<D> {
    /// Behind a transaction pooler no hook may set the tenant, so each transaction does.
    fn as_tenant(&self, sql: String) -> String {
        match self.route {
            Route::TransactionPooler => format!("SET LOCAL app.tenant = {}; {sql}", TENANT.get()),
            _ => sql,
        }
    }

    /// Inserts the task's tenant, the session's tenant, and `more` columns.
    pub fn insert(&self, table: &str, more: &str) -> String {
        let seen = tenant::of_session::<D>();
        self.as_tenant(format!("INSERT INTO {table} VALUES ({}, {seen}{more})", TENANT.get()))
    }

    async fn tenant_of(&self, read: &mut ReadTx<'_, D::Db>) -> Result<i64> {
        let select = self.as_tenant(format!("SELECT {}", tenant::of_session::<D>()));
        Ok(on::<D>(read.executor(), select).await?.int())
    }

    async fn look_up_tenant<L>(&self, ctx: &FenceCtx<D::Db, L>) -> Result<i64> {
        let mut read = ctx.read().await?;
        let seen = self.tenant_of(&mut read).await?;
        read.close().await?;
        Ok(seen)
    }

    /// SQLite and a transaction pooler have no fenced pool.
    pub fn has_fenced_pool(&self) -> bool {
        D::NAME != "sqlite" && self.route != Route::TransactionPooler
    }

    async fn count_entries(&self, since: i64, till: i64) -> Result<i64> {
        let in_period = format!("booked_at >= {since} AND booked_at < {till}");
        let count = format!("SELECT count(*) FROM entries WHERE {in_period}");
        Ok(D::run(&mut *self.read_only.acquire().await?, &count).await?.int())
    }
}

/// The values of the columns `since` and `till`.
fn period_columns<D: TestDb, L>(ctx: &FenceCtx<D::Db, L>) -> Result<String> {
    let period = ctx.period()?.unix_seconds();
    Ok(format!("{}, {}", period.start, period.end))
}

/// The tutorial's job, in SQL that every database understands.
#[fenced_job(lease = "ledger:closing", every = "4s", delay = "3s", required = true, catch_up = 100)]
pub async fn close_books<D: TestDb>(ctx: &FenceCtx<D::Db>, app: &'static App<D>) -> Result<()> {
    let period = ctx.period()?.unix_seconds();
    let entries = app.count_entries(period.start, period.end).await?;
    let close =
        format!("INSERT INTO closings VALUES ({}, {}, {entries})", period.start, period.end);
    let close = sqlx::raw_sql(sqlx::AssertSqlSafe(close));
    ctx.complete(async |tx| tx.terminal(close).await).await?;
    Ok(())
}

/// Steps, with a read inside a read and a read inside a transaction.
#[fenced_job(lease = "tenant:{tenant}:billing", every = "4s", required = true, catch_up = 100)]
pub async fn bill<D: TestDb>(
    ctx: &FenceCtx<D::Db>,
    app: &'static App<D>,
    tenant: i64,
) -> Result<()> {
    let period = period_columns::<D, _>(ctx)?;
    let billing = async {
        let mut stream = ctx.read().await?;
        let outer = app.tenant_of(&mut stream).await?;
        let inner = app.look_up_tenant(ctx).await?;
        stream.close().await?;
        ctx.step("charge", async |tx| {
            for seen in [outer, inner, app.look_up_tenant(ctx).await?] {
                let charge = format!("INSERT INTO charges VALUES ({tenant}, {seen}, {period})");
                on::<D>(tx.executor(), charge).await?;
            }
            anyhow::Ok(())
        })
        .await?;
        ctx.step("invoice", async |tx| {
            on::<D>(tx.executor(), app.insert("invoices", &format!(", {period}"))).await?;
            anyhow::Ok(())
        })
        .await
    };
    TENANT.scope(tenant, billing).await
}

/// A fan-out of transactions that each outlast the second after which the pool could grow.
#[fenced_job(
    lease = "export",
    every = "8s",
    ttl = "2m",
    renew = "1s",
    required = true,
    catch_up = 100
)]
pub async fn export<D: TestDb>(ctx: &FenceCtx<D::Db>, app: &'static App<D>) -> Result<()> {
    let period = &period_columns::<D, _>(ctx)?;
    // On SQLite, a transaction blocks every handler.
    let upload = Duration::from_millis(if D::NAME == "sqlite" { 20 } else { 1500 });
    let open = &AtomicUsize::new(0);
    let branches = (0..BRANCHES).map(|branch| {
        ctx.step(format!("part {branch}"), async move |tx| {
            let at_once = open.fetch_add(1, SeqCst) + 1;
            on::<D>(tx.executor(), app.insert("exports", &format!(", {period}, {at_once}")))
                .await?;
            tokio::time::sleep(upload).await;
            open.fetch_sub(1, SeqCst);
            anyhow::Ok(())
        })
    });
    TENANT.scope(106, try_join_all(branches)).await?;
    Ok(())
}

/// Holds more reads than the shared connections allow, so the pool must grow.
#[fenced_job(lease = "report", every = "7s", required = true, catch_up = 100)]
pub async fn report<D: TestDb>(ctx: &FenceCtx<D::Db>, app: &'static App<D>) -> Result<()> {
    let period = period_columns::<D, _>(ctx)?;
    let reporting = async {
        let mut rows = Vec::new();
        for mut read in try_join_all((0..PARTITIONS).map(|_| ctx.read())).await? {
            rows.push(format!("({}, {}, {period})", TENANT.get(), app.tenant_of(&mut read).await?));
            read.close().await?;
        }
        let insert = format!("INSERT INTO reports VALUES {}", rows.join(", "));
        ctx.complete(async |tx| anyhow::Ok(on::<D>(tx.executor(), insert).await?)).await
    };
    TENANT.scope(107, reporting).await?;
    Ok(())
}

/// An existing helper on the fenced pool. Every second run ends with `ctx.complete`.
#[fenced_job(lease = "sync", every = "1s", required = true, catch_up = 100, fenced_pool = true)]
pub async fn sync<D: TestDb>(ctx: &FenceCtx<D::Db>, app: &'static App<D>) -> Result<()> {
    let period = period_columns::<D, _>(ctx)?;
    let syncing = async {
        let pool = ctx.fenced_pool().await?;
        through::<D>(&pool, app.insert("syncs", &format!(", {period}"))).await?;
        if ctx.fence_token().get() % 2 == 0 {
            ctx.complete(async |_| anyhow::Ok(())).await?;
        }
        Ok(())
    };
    TENANT.scope(109, syncing).await
}

/// A handler starts this job.
#[fenced_job(lease = "payout", once = "march")]
pub async fn pay<D: TestDb>(ctx: &FenceCtx<D::Db>, app: &'static App<D>, bank: Gate) -> Result<()> {
    bank.stop().await;
    let booking = ctx.complete(async |tx| {
        on::<D>(tx.executor(), app.insert("payouts", "")).await?;
        anyhow::Ok(())
    });
    TENANT.scope(108, booking).await
}
