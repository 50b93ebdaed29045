//! Runs the job on a SQLite file of its own.

#[path = "../../../tests/tests/scenarios/recipes/forgetful.rs"]
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest of this provider")]
mod forgetful;

use fence_consumer::{AppState, Bank, BankError, Payment, pay_out};
use fence_runtime::RunError;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions};

use self::forgetful::{Answer, Forgetful, HANGS, PENDING, REFUSED, UNAVAILABLE};

/// The amount for which the bank's client panics.
const PANICS: i64 = 500;

impl Bank for Forgetful {
    async fn pay(&self, key: &str, cents: i64) -> Result<String, BankError> {
        assert_ne!(cents, PANICS, "the client cannot encode this amount");
        match self.charge(key, cents).await.map_err(unavailable)? {
            Answer::Paid => Ok(format!("receipt {key}")),
            Answer::Refused => Err(BankError::Refused("no such account".to_owned())),
            Answer::Pending => Err(BankError::Pending),
        }
    }

    async fn find(&self, key: &str) -> Result<Option<Payment>, BankError> {
        match self.find_charge(key).map_err(unavailable)? {
            Some((Answer::Paid, cents)) => {
                Ok(Some(Payment { receipt: format!("receipt {key}"), cents }))
            }
            Some((Answer::Pending, _)) => Err(BankError::Pending),
            Some((Answer::Refused, _)) => Err(BankError::Refused("declined".to_owned())),
            None => Ok(None),
        }
    }
}

fn unavailable(why: &str) -> BankError {
    BankError::Unavailable(why.to_owned())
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
    let (service, bank) = (service(&dir).await, Forgetful::default());
    for (region, cents) in [("eu", 100), ("us", 200), ("eu", 300)] {
        service.add_invoice(region, cents).await.expect("an invoice");
    }
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("paid"), 2);
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("nothing to do"), 0);
    assert_eq!(bank.charged(), [100, 300]);
}

/// The second database is the first one, restored to the time before its invoice.
#[tokio::test]
async fn an_invoice_with_the_id_of_a_lost_one_is_paid() {
    let bank = Forgetful::default();
    for cents in [100, 200] {
        let dir = tempfile::tempdir().expect("a directory");
        let service = service(&dir).await;
        assert_eq!(service.add_invoice("eu", cents).await.expect("an invoice"), 1);
        service.fence.run(pay_out(&bank, "eu")).await.expect("paid");
    }
    assert_eq!(bank.charged(), [100, 200]);
}

#[tokio::test]
async fn the_paid_amount_is_booked_although_it_was_changed_after_a_restore() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Forgetful::default());
    let invoice = service.add_invoice("eu", 100).await.expect("an invoice");
    service.fence.run(pay_out(&bank, "eu")).await.expect("paid");
    let restore = "UPDATE invoices SET fence_token = 0, receipt = NULL; DELETE FROM bookings";
    let pool = service.fence.unfenced("the test restores");
    sqlx::raw_sql(restore).execute(&pool).await.expect("restored");

    assert!(service.change_amount(invoice, 900).await.expect("an edit"));
    service.fence.run(pay_out(&bank, "eu")).await.expect("found");
    assert_eq!(bank.charged(), [100]);
    assert_eq!(numbers(&service, "SELECT cents FROM bookings").await, [100]);
    let flagged = "SELECT id FROM invoices WHERE refusal LIKE '100 cents were paid%'";
    assert_eq!(numbers(&service, flagged).await, [invoice]);
}

async fn numbers(service: &AppState, sql: &'static str) -> Vec<i64> {
    let pool = service.fence.unfenced("the test reads");
    sqlx::query_scalar(sql).fetch_all(&pool).await.expect("rows")
}

#[tokio::test]
async fn a_refusal_closes_its_invoice_and_blocks_no_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let service = service(&dir).await;
    let closed = service.add_invoice("eu", REFUSED).await.expect("an invoice");
    service.add_invoice("eu", 100).await.expect("an invoice");
    assert_eq!(service.fence.run(pay_out(&Forgetful::default(), "eu")).await.expect("paid"), 1);
    let offline = Forgetful::default();
    offline.set_down(true);
    service.fence.run(pay_out(&offline, "eu")).await.expect("no further call");

    assert_eq!(numbers(&service, "SELECT cents FROM bookings").await, [100]);
    let refused = "SELECT id FROM invoices WHERE refusal = 'no such account'";
    assert_eq!(numbers(&service, refused).await, [closed]);
}

/// The bank's answer to 101 cents is lost, and its call for `HANGS` runs into the timeout.
#[tokio::test]
async fn nothing_is_paid_twice_and_a_failing_invoice_blocks_no_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Forgetful::default());
    for cents in [UNAVAILABLE, PANICS, 101, HANGS, 200] {
        service.add_invoice("eu", cents).await.expect("an invoice");
    }
    for is_down in [false, true, false] {
        bank.set_down(is_down);
        assert!(matches!(service.fence.run(pay_out(&bank, "eu")).await, Err(RunError::Job(_))));
    }
    assert_eq!(bank.charged(), [101, 200, HANGS]);
    let booked = numbers(&service, "SELECT cents FROM bookings ORDER BY cents").await;
    assert_eq!(booked, [101, 200, HANGS]);
}

#[tokio::test]
async fn a_pending_payment_fails_no_run_and_is_booked_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Forgetful::default());
    service.add_invoice("eu", PENDING).await.expect("an invoice");
    for _ in 0..2 {
        assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("pending"), 0);
    }
    bank.end_pending(Answer::Paid);
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("found"), 1);
    assert_eq!(bank.charged(), [PENDING]);
}

#[tokio::test]
async fn a_pending_payment_that_is_declined_closes_its_invoice() {
    let dir = tempfile::tempdir().expect("a directory");
    let (service, bank) = (service(&dir).await, Forgetful::default());
    let invoice = service.add_invoice("eu", PENDING).await.expect("an invoice");
    service.fence.run(pay_out(&bank, "eu")).await.expect("pending");
    bank.end_pending(Answer::Refused);
    assert_eq!(service.fence.run(pay_out(&bank, "eu")).await.expect("declined"), 0);
    let declined = "SELECT id FROM invoices WHERE refusal = 'declined'";
    assert_eq!(numbers(&service, declined).await, [invoice]);
    assert_eq!(bank.charged(), [PENDING], "it was submitted only once");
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

    async fn find(&self, _: &str) -> Result<Option<Payment>, BankError> {
        Ok(None)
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
