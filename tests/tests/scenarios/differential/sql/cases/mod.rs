//! The cases by topic. Each topic is one test on each database.

mod columns;
mod constraints;
mod migrations;
mod routines;
mod sessions;
mod transactions;
mod writes;

use fence_tests::{conformance, servers::TestDb};

use super::{case::Case, compare::assert_same, driver::Driver};

pub fn all() -> Vec<Case> {
    [
        columns::cases(),
        constraints::cases(),
        migrations::cases(),
        routines::cases(),
        sessions::cases(),
        transactions::cases(),
        writes::cases(),
    ]
    .concat()
}

conformance! {
    on postgres, mysql, mariadb, sqlite:
    columns_match_plain_sqlx,
    constraints_match_plain_sqlx,
    migrations_match_plain_sqlx,
    routines_match_plain_sqlx,
    sessions_match_plain_sqlx,
    transactions_match_plain_sqlx,
    writes_match_plain_sqlx,
}

async fn columns_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, columns::cases()).await;
}

async fn constraints_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, constraints::cases()).await;
}

async fn migrations_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, migrations::cases()).await;
}

async fn routines_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, routines::cases()).await;
}

async fn sessions_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, sessions::cases()).await;
}

async fn transactions_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, transactions::cases()).await;
}

async fn writes_match_plain_sqlx<D: TestDb<Db: Driver>>(db: D) {
    assert_same(&db, writes::cases()).await;
}
