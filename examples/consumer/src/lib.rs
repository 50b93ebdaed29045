//! A service that pays invoices: one fenced job, its terminal writes, and the state that its web
//! handlers share.
//!
//! The invoices of a region are paid by one replica at a time. A replica that was paused and comes
//! back late cannot mark anything as paid any more: its transaction fails. A terminal write
//! outside of a fenced transaction does not compile, and `tests/misuse.rs` checks that.
//! `tests/faults.rs` runs the job under takeovers, crashes and lost commits.
//!
//! One run tries a region's invoices in turn. To give each payment its own retries and a limit of
//! attempts, and to alert on one that is stuck, follow the recipe "Payments" in
//! `fence_runtime::manual::side_effects`.

use std::{fmt, future::Future, panic::AssertUnwindSafe, time::Duration};

use fence_runtime::{
    Error, Fence, FenceCtx, FencedTx, Lease, RawHandle, Written, fenced_job, terminal_write,
};
use futures_util::FutureExt;
use sqlx::{Sqlite, SqlitePool};

/// The bank's key derives from the random `reference`. After a restore, a new invoice can get the
/// `id` of a lost one, and the bank would take it for a repeat.
const TABLES: &str = "CREATE TABLE IF NOT EXISTS invoices (
    id integer PRIMARY KEY AUTOINCREMENT, region text NOT NULL, cents integer NOT NULL,
    reference text NOT NULL DEFAULT (hex(randomblob(16))),
    fence_token integer NOT NULL DEFAULT 0, receipt text, refusal text);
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

    /// A web handler's edit. Returns false once a job has claimed the invoice, because the bank may
    /// already have paid the old amount.
    ///
    /// # Errors
    /// Returns database errors.
    pub async fn change_amount(&self, invoice: i64, cents: i64) -> sqlx::Result<bool> {
        let pool = self.fence.unfenced("http handler: an unclaimed invoice");
        let change = sqlx::query("UPDATE invoices SET cents = ? WHERE id = ? AND fence_token = 0");
        let changed = change.bind(cents).bind(invoice).execute(&pool).await?;
        Ok(changed.rows_affected() == 1)
    }
}

/// The lease of the payouts of one region.
#[derive(Debug, Lease)]
#[lease(name = "payouts:{region}", ttl = "30s")]
pub struct Payouts {
    /// The region.
    pub region: String,
}

/// A bank that detects a repeat by its idempotency key, but may forget the key after a while.
pub trait Bank: Sync {
    /// Pays and returns the receipt. The bank keeps `key` as the payment's reference.
    fn pay(&self, key: &str, cents: i64) -> impl Future<Output = Result<String, BankError>> + Send;

    /// Returns the payment with this reference, or the error `Pending` or `Refused`. It must know
    /// each payment from the moment that the bank accepts it. With a lookup that lags, a later run
    /// could pay again.
    fn find(&self, key: &str) -> impl Future<Output = Result<Option<Payment>, BankError>> + Send;
}

/// What the bank has paid.
#[derive(Debug)]
pub struct Payment {
    /// The bank's receipt.
    pub receipt: String,
    /// The amount. After a restore, a handler may have changed an invoice that was already paid.
    pub cents: i64,
}

/// Why the bank returned no receipt.
#[derive(Debug)]
pub enum BankError {
    /// The bank has not paid, and never will for this key. An HTTP 409 or 429 is `Unavailable`.
    Refused(String),
    /// The bank has accepted the payment, but may take days to pay or refuse it.
    Pending,
    /// The bank may have paid, as after a timeout.
    Unavailable(String),
}

/// Why payouts ended early.
#[derive(Debug)]
#[non_exhaustive]
pub enum PayoutError {
    /// The lease was lost, or the database failed.
    Fence(Error),
    /// A call to the bank failed. The next run repeats it.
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
            Self::Bank(BankError::Refused(why) | BankError::Unavailable(why)) => {
                write!(f, "the payment failed: {why}")
            }
            Self::Bank(BankError::Pending) => write!(f, "the payment is pending"),
        }
    }
}

impl std::error::Error for PayoutError {}

/// Claims an invoice for the current lease holder: a previous holder that comes back finds another
/// token in the invoice's row. Returns the amount, which handlers can no longer change.
///
/// # Errors
/// Fails if the invoice is already paid, a later holder has claimed it, or the database fails.
#[terminal_write]
pub async fn claim(
    tx: &mut FencedTx<'_, Sqlite, Payouts>,
    invoice: i64,
) -> Result<(i64, Written), Error> {
    let token = tx.fence_token();
    let claim = "UPDATE invoices SET fence_token = ?1 \
                 WHERE id = ?2 AND fence_token <= ?1 AND receipt IS NULL RETURNING cents";
    tx.terminal_returning(sqlx::query_scalar(claim).bind(token).bind(invoice)).fetch_one().await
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

/// Closes an invoice whose amount cannot be paid. Alert on such rows. A corrected payment needs a
/// new invoice, so that it gets a new idempotency key.
#[terminal_write]
async fn mark_refused(
    tx: &mut FencedTx<'_, Sqlite, Payouts>,
    invoice: i64,
    why: &str,
) -> Result<Written, Error> {
    let token = tx.fence_token();
    let refused = "UPDATE invoices SET refusal = ? WHERE id = ? AND fence_token = ?";
    tx.terminal(sqlx::query(refused).bind(why).bind(invoice).bind(token)).await
}

/// Pays and books the open invoices of a region; returns how many it has paid.
#[fenced_job(lease = Payouts { region: region.to_owned() })]
pub async fn pay_out<B: Bank>(
    ctx: &FenceCtx<Sqlite, Payouts>,
    bank: &B,
    region: &str,
) -> Result<usize, PayoutError> {
    let mut read = ctx.read().await?;
    let open = "SELECT id, reference FROM invoices \
                WHERE region = ? AND receipt IS NULL AND refusal IS NULL ORDER BY id";
    let open: Vec<(i64, String)> =
        sqlx::query_as(open).bind(region).fetch_all(read.executor()).await?;
    read.close().await?;
    let mut paid = 0;
    let mut failure = None;
    for (invoice, reference) in open {
        match pay_invoice(ctx, bank, invoice, &reference).await {
            Ok(is_paid) => paid += usize::from(is_paid),
            Err(error) if ctx.is_lost() => return Err(error),
            // This is no failure. The next run looks the payment up.
            Err(PayoutError::Bank(BankError::Pending)) => {}
            // One invoice must not block the others. The next run tries it again.
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(paid), Err)
}

/// Returns false if the bank refuses the payment.
async fn pay_invoice(
    ctx: &FenceCtx<Sqlite, Payouts>,
    bank: &impl Bank,
    invoice: i64,
    reference: &str,
) -> Result<bool, PayoutError> {
    // An earlier run may have paid, so long ago that the bank no longer detects a repeat.
    let key = ctx.idempotency_key(&format!("invoice:{reference}"));
    let earlier = match call_bank(async { bank.find(&key).await }).await {
        Ok(payment) => payment.map(Ok),
        Err(refusal @ BankError::Refused(_)) => Some(Err(refusal)),
        Err(error) => return Err(PayoutError::Bank(error)),
    };
    // The claim is fenced, so a run that lost its lease during the lookup pays nothing.
    let (cents, _) = ctx.transaction(async |tx| claim(tx, invoice).await).await?;
    let payment = match earlier {
        Some(answer) => answer,
        None => {
            let receipt = call_bank(async { bank.pay(&key, cents).await }).await;
            receipt.map(|receipt| Payment { receipt, cents })
        }
    };
    let payment = match payment {
        Ok(payment) => payment,
        // A retry would be refused too.
        Err(BankError::Refused(why)) => {
            ctx.transaction(async |tx| mark_refused(tx, invoice, &why).await).await?;
            return Ok(false);
        }
        Err(error) => return Err(PayoutError::Bank(error)),
    };
    ctx.transaction(async |tx| {
        let book = sqlx::query("INSERT INTO bookings (invoice, cents) VALUES (?, ?)");
        tx.terminal(book.bind(invoice).bind(payment.cents)).await?;
        if payment.cents != cents {
            let why = format!("{} cents were paid before the amount was changed", payment.cents);
            mark_refused(tx, invoice, &why).await?;
        }
        mark_paid(tx, invoice, &payment.receipt).await
    })
    .await?;
    Ok(true)
}

/// A call that hangs would keep the region's lease for ever, and one that panics would keep each
/// run from reaching the later invoices.
async fn call_bank<T>(call: impl Future<Output = Result<T, BankError>>) -> Result<T, BankError> {
    let call = AssertUnwindSafe(call).catch_unwind();
    match tokio::time::timeout(Duration::from_secs(15), call).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_panic)) => Err(BankError::Unavailable("the bank's client panicked".to_owned())),
        Err(elapsed) => Err(BankError::Unavailable(elapsed.to_string())),
    }
}
