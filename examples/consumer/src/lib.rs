//! A service that pays invoices: one fenced job, its terminal writes, and the state that its web
//! handlers share.
//!
//! The invoices of a region are paid by one replica at a time. A replica that was paused and comes
//! back late cannot mark anything as paid any more: its transaction fails. A terminal write
//! outside of a fenced transaction does not compile, and `tests/misuse.rs` checks that.
//! `tests/faults.rs` runs the job under takeovers, crashes and lost commits.

use std::{fmt, future::Future};

use fence_runtime::{
    Error, Fence, FenceCtx, FencedTx, Lease, RawHandle, Written, fenced_job, terminal_write,
};
use sqlx::{Sqlite, SqlitePool};

/// Without AUTOINCREMENT, a new invoice could get the ID and idempotency key of a deleted one.
const TABLES: &str = "CREATE TABLE IF NOT EXISTS invoices (
    id integer PRIMARY KEY AUTOINCREMENT, region text NOT NULL, cents integer NOT NULL,
    fence_token integer NOT NULL DEFAULT 0, receipt text);
    CREATE TABLE IF NOT EXISTS bookings (invoice integer NOT NULL, cents integer NOT NULL)";

/// The state that the web handlers share. No job may take it, because `fence.unfenced` bypasses
/// the fence.
#[derive(Debug)]
pub struct AppState {
    /// Runs the jobs, and owns the pool.
    pub fence: Fence<Sqlite>,
}

impl RawHandle for AppState {}

impl AppState {
    /// Builds the fence, and creates missing tables.
    ///
    /// # Errors
    /// Returns database errors.
    pub async fn new(pool: SqlitePool) -> Result<Self, Error> {
        sqlx::raw_sql(TABLES).execute(&pool).await?;
        Ok(Self { fence: Fence::builder(pool).migrate().build().await? })
    }

    /// A web handler's write. It needs no fence: no job owns a new invoice yet.
    ///
    /// # Errors
    /// Returns database errors.
    pub async fn add_invoice(&self, region: &str, cents: i64) -> sqlx::Result<i64> {
        let added = sqlx::query("INSERT INTO invoices (region, cents) VALUES (?, ?)")
            .bind(region)
            .bind(cents);
        Ok(added
            .execute(&self.fence.unfenced("http handler: a new invoice"))
            .await?
            .last_insert_rowid())
    }
}

/// The lease of the payouts of one region.
#[derive(Debug, Lease)]
#[lease(name = "payouts:{region}", ttl = "30s")]
pub struct Payouts {
    /// The region.
    pub region: String,
}

/// A bank that pays only once for each idempotency key.
pub trait Bank: Sync {
    /// Pays and returns the receipt, or returns that of the earlier payment with this key.
    fn pay(&self, key: &str, cents: i64) -> impl Future<Output = Result<String, BankError>> + Send;
}

/// The reason why the bank declined a payment.
#[derive(Debug)]
pub struct BankError(pub String);

/// Why payouts ended early.
#[derive(Debug)]
#[non_exhaustive]
pub enum PayoutError {
    /// The lease was lost, or the database failed.
    Fence(Error),
    /// The bank declined a payment.
    Bank(BankError),
}

impl From<Error> for PayoutError {
    fn from(error: Error) -> Self {
        Self::Fence(error)
    }
}

impl From<sqlx::Error> for PayoutError {
    fn from(error: sqlx::Error) -> Self {
        Self::Fence(error.into())
    }
}

impl fmt::Display for PayoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fence(error) => error.fmt(f),
            Self::Bank(BankError(why)) => write!(f, "the bank declined the payment: {why}"),
        }
    }
}

impl std::error::Error for PayoutError {}

/// Claims an invoice for the current lease holder: a previous holder that comes back finds another
/// token in the invoice's row.
///
/// # Errors
/// Fails if the invoice is already paid, a later holder has claimed it, or the database fails.
#[terminal_write]
pub async fn claim(tx: &mut FencedTx<'_, Sqlite, Payouts>, invoice: i64) -> Result<Written, Error> {
    let token = tx.fence_token();
    let claim = "UPDATE invoices SET fence_token = ?1 \
                 WHERE id = ?2 AND fence_token <= ?1 AND receipt IS NULL";
    tx.terminal(sqlx::query(claim).bind(token).bind(invoice)).await
}

/// Marks an invoice as paid.
///
/// # Errors
/// Fails if this holder has not claimed the invoice, or the database fails.
#[terminal_write]
pub async fn mark_paid(
    tx: &mut FencedTx<'_, Sqlite, Payouts>,
    invoice: i64,
    receipt: &str,
) -> Result<Written, Error> {
    let (token, region) = (tx.fence_token(), tx.lease().region.clone());
    let paid = "UPDATE invoices SET receipt = ? \
                WHERE id = ? AND region = ? AND fence_token = ? AND receipt IS NULL";
    tx.terminal(sqlx::query(paid).bind(receipt).bind(invoice).bind(region).bind(token)).await
}

/// Pays and books the open invoices of a region; returns how many there were.
#[fenced_job(lease = Payouts { region: region.to_owned() })]
pub async fn pay_out<B: Bank>(
    ctx: &FenceCtx<Sqlite, Payouts>,
    bank: &B,
    region: &str,
) -> Result<usize, PayoutError> {
    let mut read = ctx.read().await?;
    let open = "SELECT id, cents FROM invoices WHERE region = ? AND receipt IS NULL ORDER BY id";
    let open: Vec<(i64, i64)> =
        sqlx::query_as(open).bind(region).fetch_all(read.executor()).await?;
    read.close().await?;
    for &(invoice, cents) in &open {
        ctx.transaction(async |tx| claim(tx, invoice).await).await?;
        // No transaction is open meanwhile. The key is the same for every holder: a successor that
        // repeats the payment pays nothing twice.
        let key = ctx.idempotency_key(&format!("invoice:{invoice}"));
        let receipt = bank.pay(&key, cents).await.map_err(PayoutError::Bank)?;
        ctx.transaction(async |tx| {
            let book = sqlx::query("INSERT INTO bookings (invoice, cents) VALUES (?, ?)");
            tx.terminal(book.bind(invoice).bind(cents)).await?;
            mark_paid(tx, invoice, &receipt).await
        })
        .await?;
    }
    Ok(open.len())
}
