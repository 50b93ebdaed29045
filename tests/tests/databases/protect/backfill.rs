//! Runs the manual's backfill recipe as a sqlx migration.

use fence_tests::conformance;
use sqlx::{
    Acquire, AssertSqlSafe, Database, Pool, SqlSafeStr,
    migrate::{Migration, MigrationType, Migrator},
};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb: the_recipe_works_and_leaves_no_bypass }

const MANUAL: &str = include_str!("../../../../fence-runtime/docs/incidents.md");

fn excerpt(after: &str, before: &str) -> &'static str {
    MANUAL.split_once(after).expect(after).1.split_once(before).expect(before).0
}

async fn migrate<D: TestDb>(pool: &Pool<D::Db>, version: i64, sql: &str) -> sqlx::Result<()>
where
    for<'c> &'c mut <D::Db as Database>::Connection: Acquire<'c, Database = D::Db>,
{
    let sql = AssertSqlSafe(sql).into_sql_str();
    let migration = Migration::new(version, "backfill".into(), MigrationType::Simple, sql, false);
    let mut migrator = Migrator::with_migrations(vec![migration]);
    migrator.set_ignore_missing(true);

    let mut conn = pool.acquire().await?;
    conn.close_on_drop();
    migrator.run(&mut *conn).await?;
    Ok(())
}

#[test]
fn the_manual_runs_migrations_as_this_test_does() {
    let advice = "Acquire one, call `close_on_drop()`, and run the migrator on that connection.";
    assert!(MANUAL.contains(advice));
}

async fn the_recipe_works_and_leaves_no_bypass<D: TestDb>(db: D)
where
    for<'c> &'c mut <D::Db as Database>::Connection: Acquire<'c, Database = D::Db>,
{
    let recipe = match D::NAME {
        "postgres" => excerpt("-- PostgreSQL", "\n\n"),
        "mysql" => excerpt("-- MySQL", "\n\n"),
        _ => excerpt("-- SQLite", "```"),
    };
    let (recipe, pool) = (format!("-- {recipe}"), db.pool_as("migrator", 1));
    let pay = async || D::run(&mut pool.acquire().await.unwrap(), PAY).await;
    db.sql(INVOICES).await;
    migrate::<D>(&pool, 1, &recipe).await.unwrap();

    db.sql("INSERT INTO invoices (id, tenant) VALUES (7, 1)").await;
    protect(&db, invoices()).await;
    migrate::<D>(&pool, 2, &recipe).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM invoices WHERE status = 'open'").await, 1);
    assert_rejected(pay().await);

    migrate::<D>(&pool, 3, &recipe.replace("SET status", "SET missing")).await.unwrap_err();
    assert_rejected(pay().await);
}
