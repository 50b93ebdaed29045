//! Runs the job on a SQLite file of its own.

use std::sync::Mutex;

use fence_consumer::{AppState, Bank, BankError, pay_out};
use fence_runtime::RunError;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions};

/// What was paid, by key.
#[derive(Default)]
struct Books(Mutex<Vec<(String, i64)>>);

impl Bank for Books {
    async fn pay(&self, key: &str, cents: i64) -> Result<String, BankError> {
        let mut books = self.0.lock().expect("nobody panics with the books open");
        if cents > 1_000_000 {
            return Err(BankError::Refused(format!("{cents} is too much")));
        }
        let at = books.iter().position(|(paid, _)| paid == key).unwrap_or_else(|| {
            books.push((key.to_owned(), cents));
            books.len() - 1
        });
        Ok(format!("receipt {}", at + 1))
    }
}

async fn service(dir: &tempfile::TempDir) -> AppState {
    let file =
        SqliteConnectOptions::new().filename(dir.path().join("service.db")).create_if_missing(true);
    let pool =
        SqlitePoolOptions::new().connect_lazy_with(file.journal_mode(SqliteJournalMode::Wal));
    AppState::new(pool).await.expect("a service")
}

#[tokio::test]
async fn each_invoice_is_paid_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Books::default());
    for (region, cents) in [("eu", 100), ("us", 200), ("eu", 300)] {
        service.add_invoice(region, cents).await.expect("an invoice");
    }
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("paid"), 2);
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("nothing to do"), 0);
    let paid: Vec<i64> =
        bank.0.lock().expect("the books").iter().map(|(_, cents)| *cents).collect();
    assert_eq!(paid, [100, 300]);
}

/// The second database is the first one, restored to the time before its invoice.
#[tokio::test]
async fn an_invoice_with_the_id_of_a_lost_one_is_paid() {
    let bank = Books::default();
    for cents in [100, 200] {
        let dir = tempfile::tempdir().expect("a directory");
        let service = service(&dir).await;
        assert_eq!(service.add_invoice("eu", cents).await.expect("an invoice"), 1);
        service.fence.run(pay_out(&bank, "eu")).await.expect("paid");
    }
    assert_eq!(bank.0.lock().expect("the books").len(), 2);
}

async fn numbers(service: &AppState, sql: &'static str) -> Vec<i64> {
    let pool = service.fence.unfenced("the test reads");
    sqlx::query_scalar(sql).fetch_all(&pool).await.expect("rows")
}

#[tokio::test]
async fn a_refusal_closes_its_invoice_and_blocks_no_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = service(&dir).await;
    let large = service.add_invoice("eu", 2_000_000).await.expect("an invoice");
    service.add_invoice("eu", 100).await.expect("an invoice");
    assert_eq!(service.fence.run(pay_out(&Books::default(), "eu")).await.expect("paid"), 1);
    service.fence.run(pay_out(&Offline, "eu")).await.expect("no further call");

    assert_eq!(numbers(&service, "SELECT cents FROM bookings").await, [100]);
    let refused = "SELECT id FROM invoices WHERE refusal = '2000000 is too much'";
    assert_eq!(numbers(&service, refused).await, [large]);
}

struct Offline;

impl Bank for Offline {
    async fn pay(&self, _: &str, _: i64) -> Result<String, BankError> {
        Err(BankError::Unavailable("timeout".to_owned()))
    }
}

#[tokio::test]
async fn the_next_run_pays_after_a_timeout() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = service(&dir).await;
    service.add_invoice("eu", 100).await.expect("an invoice");
    assert!(matches!(service.fence.run(pay_out(&Offline, "eu")).await, Err(RunError::Job(_))));
    assert_eq!(service.fence.run(pay_out(&Books::default(), "eu")).await.expect("paid"), 1);
}

/// During each payment, a handler tries to change invoices 1 and 2 to 900 cents.
struct EditsMeanwhile<'a>(&'a AppState);

impl Bank for EditsMeanwhile<'_> {
    async fn pay(&self, _: &str, cents: i64) -> Result<String, BankError> {
        for invoice in [1, 2] {
            self.0.change_amount(invoice, 900).await.expect("an edit");
        }
        Ok(cents.to_string())
    }
}

#[tokio::test]
async fn an_amount_can_change_until_its_invoice_is_claimed() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = service(&dir).await;
    for cents in [100, 200] {
        service.add_invoice("eu", cents).await.expect("an invoice");
    }
    service.fence.run(pay_out(&EditsMeanwhile(&service), "eu")).await.expect("paid");
    for amounts in [
        "SELECT cents FROM invoices ORDER BY id",
        "SELECT CAST(receipt AS integer) FROM invoices ORDER BY id",
        "SELECT cents FROM bookings ORDER BY invoice",
    ] {
        assert_eq!(numbers(&service, amounts).await, [100, 900], "{amounts}");
    }
}
