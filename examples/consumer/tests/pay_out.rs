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
            return Err(BankError(format!("{cents} is too much")));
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

#[tokio::test]
async fn what_the_bank_refuses_stays_open_and_is_paid_by_the_next_run() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Books::default());
    let small = service.add_invoice("eu", 100).await.expect("an invoice");
    let large = service.add_invoice("eu", 2_000_000).await.expect("an invoice");
    match service.fence.run(pay_out(&bank, "eu")).await {
        Err(RunError::Job(error)) => {
            assert_eq!(error.to_string(), "the bank declined the payment: 2000000 is too much")
        }
        other => panic!("{other:?}"),
    }
    let pool = service.fence.unfenced("the test looks");
    let open: Vec<i64> = sqlx::query_scalar("SELECT id FROM invoices WHERE receipt IS NULL")
        .fetch_all(&pool)
        .await
        .expect("rows");
    assert_eq!((open, small), (vec![large], 1));
    sqlx::query("UPDATE invoices SET cents = 5 WHERE id = ?")
        .bind(large)
        .execute(&pool)
        .await
        .expect("mended");
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("paid"), 1);
}
