//! The example `backfill` with each type of key, and a naive backfill as the control.

use fence_runtime::{FencedJob, Work};
use fence_tests::{conformance, parked::HOUR};
use uuid::Uuid;

use crate::recipes::{
    handler::Handler,
    jobs::Jobs,
    service::{Service, integers},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_backfill_converts_integer_keys_once,
    a_backfill_converts_text_keys_once,
    a_backfill_converts_uuid_keys_once,
    a_backfill_continues_after_a_deleted_page,
    a_backfill_ends_at_its_recorded_bound,
}

/// MySQL and MariaDB reject the naive job's SQL.
mod control {
    use super::*;

    conformance! { on postgres, sqlite:
        a_naive_backfill_multiplies_new_rows,
        a_naive_backfill_repeats_text_keys,
    }
}

/// The job's statement that converts the second page, after the bound and three others.
const SECOND_UPDATE: u32 = 5;
const DELETE_FIRST_150: &str = "DELETE FROM prices WHERE id <= 300";

#[derive(Clone, Copy)]
enum Key {
    Integer,
    /// In mixed case, with a collation whose order differs from Rust's.
    Text,
    Uuid,
}

impl Key {
    fn column_type<D: Jobs>(self) -> &'static str {
        match (self, D::NAME) {
            (Self::Integer, _) => "bigint",
            (Self::Text, "postgres") => r#"text COLLATE "en-x-icu""#,
            (Self::Text, "mysql") => "varchar(20) COLLATE utf8mb4_general_ci",
            (Self::Text, _) => "text COLLATE NOCASE",
            (Self::Uuid, "postgres") => "uuid",
            (Self::Uuid, "mysql") => "binary(16)",
            (Self::Uuid, _) => "blob",
        }
    }

    fn literal<D: Jobs>(self, number: i64) -> String {
        let uuid = Uuid::new_v5(&Uuid::nil(), &number.to_be_bytes()).simple();
        match self {
            Self::Integer => number.to_string(),
            Self::Text if number % 3 == 0 => format!("'a{number:04}'"),
            Self::Text => format!("'A{number:04}'"),
            Self::Uuid if D::NAME == "postgres" => format!("'{uuid}'"),
            Self::Uuid => format!("X'{uuid}'"),
        }
    }

    /// An INSERT of prices. Each is worth as many euros as its number.
    fn insert<D: Jobs>(self, unit: &str, numbers: impl IntoIterator<Item = i64>) -> String {
        let factor = if unit == "cent" { 100 } else { 1 };
        let rows = numbers.into_iter().map(|number| {
            format!("({}, {number}, {}, '{unit}')", self.literal::<D>(number), number * factor)
        });
        format!("INSERT INTO prices VALUES {}", Vec::from_iter(rows).join(", "))
    }
}

/// Creates 450 prices in euros, with the even numbers from 2 to 900.
async fn start<D: Jobs>(db: D, key: Key) -> Service<D> {
    let id = key.column_type::<D>();
    let columns = format!("id {id} PRIMARY KEY, number bigint, amount bigint, unit varchar(4)");
    db.sql(format!("CREATE TABLE prices ({columns})")).await;
    db.sql(key.insert::<D>("euro", (2..=900).step_by(2))).await;
    Service::new(db).await
}

/// The numbers of the prices that do not have the right amount in cents.
async fn wrong_prices<D: Jobs>(db: &D) -> Vec<i64> {
    let sql = "SELECT number FROM prices WHERE amount <> number * 100 OR unit <> 'cent' ORDER BY 1";
    integers::<1>(db, sql).await.concat()
}

/// The job is killed at a statement of its second batch, continued, stopped by a deploy and
/// finished. Meanwhile handlers write behind its cursor, ahead of it, and beyond its bound.
async fn run_beside_handlers<D: Jobs, J: FencedJob<Db = D::Db>>(
    service: &Service<D>,
    key: Key,
    killed_at: u32,
    job: fn() -> J,
) {
    let db = &service.db;
    let late = Handler::beside_updater(db, key.insert::<D>("cent", [1, 701, 801])).await;
    service.kill_at(killed_at, job).await;
    assert_eq!(wrong_prices(db).await.len(), 350, "only the first batch has committed");

    db.sql(key.insert::<D>("cent", [3, 703, 903])).await;
    db.sql("DELETE FROM prices WHERE number % 50 = 0").await;
    service.advance(HOUR).await;
    service.deploy_at(2, job).await;
    assert!(db.int("SELECT count(*) FROM prices WHERE unit = 'euro'").await > 0);

    late.commit(db).await;
    db.sql("UPDATE prices SET amount = 88800, unit = 'cent' WHERE number = 888").await;
    service.advance(HOUR).await;
    service.run_due(job).await;
}

async fn assert_converts_once<D: Jobs, J: FencedJob<Db = D::Db>>(db: D, key: Key, job: fn() -> J) {
    let service = start(db, key).await;
    run_beside_handlers(&service, key, SECOND_UPDATE, job).await;
    assert_eq!(wrong_prices(&service.db).await, [0_i64; 0]);
}

async fn a_backfill_converts_integer_keys_once<D: Jobs>(db: D) {
    assert_converts_once(db, Key::Integer, D::backfill_by_integer).await;
}

async fn a_backfill_converts_text_keys_once<D: Jobs>(db: D) {
    assert_converts_once(db, Key::Text, D::backfill_by_text).await;
}

async fn a_backfill_converts_uuid_keys_once<D: Jobs>(db: D) {
    assert_converts_once(db, Key::Uuid, D::backfill_by_uuid).await;
}

async fn a_backfill_continues_after_a_deleted_page<D: Jobs>(db: D) {
    let service = start(db, Key::Integer).await;
    service.run_against(DELETE_FIRST_150, D::backfill_by_integer).await;
    assert_eq!(wrong_prices(&service.db).await, [0_i64; 0]);
}

async fn a_backfill_ends_at_its_recorded_bound<D: Jobs>(db: D) {
    let mut service = start(db, Key::Integer).await;
    service.kill_at(SECOND_UPDATE, D::backfill_by_integer).await;
    // An old replica still writes euros.
    service.db.sql(Key::Integer.insert::<D>("euro", [-1, 901])).await;
    service.advance(HOUR).await;
    service.run_due(D::backfill_by_integer).await;
    assert_eq!(wrong_prices(&service.db).await, [-1, 901]);

    service.edit = Some(Work::once("to-cents-again"));
    service.run_due(D::backfill_by_integer).await;
    assert_eq!(wrong_prices(&service.db).await, [0_i64; 0]);
}

async fn a_naive_backfill_multiplies_new_rows<D: Jobs>(db: D) {
    let service = start(db, Key::Integer).await;
    run_beside_handlers(&service, Key::Integer, 2, D::naive_backfill_by_integer).await;
    assert_eq!(wrong_prices(&service.db).await, [701, 703, 801, 888, 903]);
}

async fn a_naive_backfill_repeats_text_keys<D: Jobs>(db: D) {
    let service = start(db, Key::Text).await;
    service.run_due(D::naive_backfill_by_text).await;
    assert_eq!(wrong_prices(&service.db).await, [200, 398, 596, 794]);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn postgres_a_naive_backfill_ends_at_a_deleted_page() {
    use fence_tests::servers::{PostgresDb, postgres};

    let service = start(postgres().await, Key::Integer).await;
    service.run_against(DELETE_FIRST_150, PostgresDb::naive_backfill_by_integer).await;
    assert_eq!(wrong_prices(&service.db).await.len(), 300);
}
