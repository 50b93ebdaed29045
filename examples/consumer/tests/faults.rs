//! Tests the payouts with `fence_runtime::testing`. Each of three variants of the job has a planted
//! bug that a run without a fault does not show.

use std::{collections::BTreeMap, sync::Mutex};

use fence_consumer::{
    AppState, Bank, BankError, Payment, PayoutError, Payouts, claim, mark_paid, pay_out,
};
use fence_runtime::{
    ErrorKind, FenceCtx, FencedJob, fenced_job,
    testing::{self, Failure, Fault, Point, Report},
};
use sqlx::{Sqlite, SqlitePool};

type Ctx = FenceCtx<Sqlite, Payouts>;

fn eu() -> Payouts {
    Payouts { region: "eu".into() }
}

/// The payments, by idempotency key.
#[derive(Default)]
struct FakeBank(Mutex<BTreeMap<String, i64>>);

impl Bank for FakeBank {
    async fn pay(&self, key: &str, cents: i64) -> Result<String, BankError> {
        self.0.lock().unwrap().insert(key.to_owned(), cents);
        Ok(format!("receipt {key}"))
    }

    async fn find(&self, key: &str) -> Result<Option<Payment>, BankError> {
        let paid = self.0.lock().unwrap().get(key).copied();
        Ok(paid.map(|cents| Payment { receipt: format!("receipt {key}"), cents }))
    }
}

/// Whatever goes wrong, both invoices are paid once, booked once and marked as paid.
async fn explore<J: FencedJob<Db = Sqlite>>(
    pool: &SqlitePool,
    bank: &FakeBank,
    job: impl FnMut() -> J,
) -> Result<Report, Failure> {
    let service = AppState::new(pool.clone()).await.unwrap();
    let setup = async || {
        bank.0.lock().unwrap().clear();
        let sql = "DELETE FROM bookings; DELETE FROM invoices;
                   INSERT INTO invoices (region, cents) VALUES ('eu', 100), ('eu', 300)";
        sqlx::raw_sql(sql).execute(pool).await?;
        Ok(())
    };
    let check = async || {
        let sum = |sql: &'static str| sqlx::query_scalar::<_, i64>(sql).fetch_one(pool);
        assert_eq!(bank.0.lock().unwrap().values().sum::<i64>(), 400, "paid");
        assert_eq!(sum("SELECT sum(cents) FROM bookings").await?, 400, "booked");
        assert_eq!(sum("SELECT count(receipt) FROM invoices").await?, 2, "marked");
        Ok(())
    };
    testing::explore(&service.fence, setup, job, check).await
}

#[sqlx::test]
async fn only_a_claimed_invoice_can_be_marked_as_paid(pool: SqlitePool) {
    let service = AppState::new(pool).await.unwrap();
    let id = service.add_invoice("eu", 100).await.unwrap();
    let unclaimed =
        testing::transaction(&service.fence, eu(), async |tx| mark_paid(tx, id, "r").await);
    assert_eq!(unclaimed.await.unwrap_err().kind(), ErrorKind::Unwritten);
    let claimed = testing::transaction(&service.fence, eu(), async |tx| {
        claim(tx, id).await?;
        mark_paid(tx, id, "r").await
    });
    claimed.await.unwrap();
}

#[sqlx::test]
async fn a_takeover_after_the_payment_pays_nothing_twice(pool: SqlitePool) {
    let (service, bank) = (AppState::new(pool).await.unwrap(), FakeBank::default());
    service.add_invoice("eu", 100).await.unwrap();
    let (fence, job) = (&service.fence, || pay_out(&bank, "eu"));
    let point = Point::BeforeTransaction(2);
    let (old, new) = testing::takeover(fence, job(), point, fence.run(job())).await.unwrap();
    assert!(old.unwrap_err().is_lost());
    assert_eq!((new.unwrap(), bank.0.lock().unwrap().len()), (1, 1));
}

#[sqlx::test]
async fn the_job_survives_every_fault(pool: SqlitePool) {
    let bank = FakeBank::default();
    let report = explore(&pool, &bank, || pay_out(&bank, "eu")).await.unwrap();
    assert_eq!(report.scenarios.len(), 37);
}

// The planted bugs, and the steps that they share.

const BOOK: &str = "INSERT INTO bookings (invoice, cents) VALUES (?, ?)";

#[derive(sqlx::FromRow)]
struct Invoice {
    id: i64,
    reference: String,
    cents: i64,
}

async fn open_invoices(ctx: &Ctx) -> sqlx::Result<Vec<Invoice>> {
    let open = sqlx::query_as("SELECT id, reference, cents FROM invoices WHERE receipt IS NULL");
    open.fetch_all(ctx.read().await?.executor()).await
}

async fn pay(ctx: &Ctx, bank: &FakeBank, invoice: &Invoice) -> Result<String, PayoutError> {
    let key = ctx.idempotency_key(&format!("invoice:{}", invoice.reference));
    bank.pay(&key, invoice.cents).await.map_err(PayoutError::Bank)
}

async fn pay_and_mark(ctx: &Ctx, bank: &FakeBank, invoice: &Invoice) -> Result<(), PayoutError> {
    ctx.transaction(async |tx| claim(tx, invoice.id).await).await?;
    let receipt = pay(ctx, bank, invoice).await?;
    ctx.transaction(async |tx| mark_paid(tx, invoice.id, &receipt).await).await?;
    Ok(())
}

#[track_caller]
fn assert_found(result: Result<Report, Failure>, fault: Fault, point: Point, broken: &str) {
    let failure = result.unwrap_err();
    assert_eq!(failure.scenario(), Some((fault, point)), "{failure}");
    assert!(failure.to_string().contains(broken), "{failure}");
}

/// Bug: the batch commits apart from the receipts that would keep a successor from repeating it.
#[fenced_job(lease = eu())]
async fn books_a_batch(
    ctx: &FenceCtx<Sqlite, Payouts>,
    bank: &FakeBank,
) -> Result<(), PayoutError> {
    let batch = "INSERT INTO bookings SELECT id, cents FROM invoices WHERE receipt IS NULL";
    ctx.transaction(async |tx| sqlx::query(batch).execute(tx.executor()).await).await?;
    for invoice in open_invoices(ctx).await? {
        pay_and_mark(ctx, bank, &invoice).await?;
    }
    Ok(())
}

#[sqlx::test]
async fn finds_a_batch_that_is_applied_twice_on_resume(pool: SqlitePool) {
    let bank = FakeBank::default();
    let result = explore(&pool, &bank, || books_a_batch(&bank)).await;
    assert_found(result, Fault::LostResponse, Point::Commit(1), "booked");
}

/// A repository whose pool the macro cannot see.
struct Ledger(SqlitePool);

impl Ledger {
    async fn book(&self, id: i64, cents: i64) -> sqlx::Result<()> {
        sqlx::query(BOOK).bind(id).bind(cents).execute(&self.0).await.map(drop)
    }
}

/// Bug: the booking is not fenced, so the old owner makes it after a takeover.
#[fenced_job(lease = eu())]
async fn books_through_a_pool(
    ctx: &FenceCtx<Sqlite, Payouts>,
    bank: &FakeBank,
    ledger: &Ledger,
) -> Result<(), PayoutError> {
    for invoice in open_invoices(ctx).await? {
        ledger.book(invoice.id, invoice.cents).await?;
        pay_and_mark(ctx, bank, &invoice).await?;
    }
    Ok(())
}

#[sqlx::test]
async fn finds_a_write_through_a_hidden_pool(pool: SqlitePool) {
    let (bank, ledger) = (FakeBank::default(), Ledger(pool.clone()));
    let result = explore(&pool, &bank, || books_through_a_pool(&bank, &ledger)).await;
    assert_found(result, Fault::Takeover, Point::AfterRead(1), "booked");
}

/// Bug: the invoice counts as paid before the bank has paid it.
#[fenced_job(lease = eu())]
async fn marks_first(ctx: &FenceCtx<Sqlite, Payouts>, bank: &FakeBank) -> Result<(), PayoutError> {
    for invoice in open_invoices(ctx).await? {
        ctx.transaction(async |tx| {
            claim(tx, invoice.id).await?;
            tx.terminal(sqlx::query(BOOK).bind(invoice.id).bind(invoice.cents)).await?;
            mark_paid(tx, invoice.id, "sent").await
        })
        .await?;
        pay(ctx, bank, &invoice).await?;
    }
    Ok(())
}

#[sqlx::test]
async fn finds_a_success_that_is_recorded_before_the_work(pool: SqlitePool) {
    let bank = FakeBank::default();
    let result = explore(&pool, &bank, || marks_first(&bank)).await;
    assert_found(result, Fault::LostResponse, Point::Commit(1), "paid");
}
