//! A PostgreSQL database whose clock the test sets.

use fence_tests::servers::{PostgresDb, TestDb};

use super::EFFECTS;

/// Affects connections that are opened afterwards. The clock keeps running.
pub(super) async fn install(db: &PostgresDb, now: &str) {
    let name = db.text("SELECT current_database()::text").await.unwrap();
    db.sql(format!(
        "{EFFECTS}; CREATE TABLE clock AS SELECT '{now}Z'::timestamptz AS now, now() AS since;
         CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz VOLATILE LANGUAGE plpgsql AS
           'BEGIN RETURN (SELECT now + (pg_catalog.clock_timestamp() - since) FROM clock); END';
         ALTER DATABASE {name} SET search_path = public, pg_catalog"
    ))
    .await;
}

/// `now` is in UTC.
pub(super) async fn set(db: &PostgresDb, now: &str) {
    db.sql(format!("UPDATE clock SET now = '{now}Z', since = now()")).await;
}
