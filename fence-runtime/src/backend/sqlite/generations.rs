//! Generations on SQLite.

use sqlx::{
    FromRow, SqlSafeStr, Sqlite, SqliteConnection,
    query::Query,
    sqlite::{SqliteArguments, SqliteRow},
};
use sqlx_core::transaction::TransactionManager;

use super::{
    super::{
        GENERATIONS, Generations, Recorded, Tables,
        generations::{current, replaced, select, settle},
        run_outcome::SUPERSEDED,
    },
    Depth, Lite,
    leases::expire,
    short, text,
};
use crate::model::lease::LeaseName;

impl Generations for Lite {
    async fn record_generation(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
        replaces: Option<i64>,
    ) -> Result<Recorded, sqlx::Error> {
        // A run with nothing to record must not wait for the holder's transaction.
        if replaces.is_none()
            && let Some(found) = Self::read_generation(conn, tables, name).await?
            && (found.generation > generation || (found.generation == generation && !found.pending))
        {
            return Ok(found);
        }
        let n = text(name.as_str());
        let record = format!(
            "INSERT INTO {} (lease_name, generation, pending) VALUES ({n}, {generation}, TRUE) \
             ON CONFLICT (lease_name) \
             DO UPDATE SET generation = {generation}, pending = TRUE WHERE generation {}",
            tables.name(GENERATIONS),
            replaced(generation, replaces)
        );
        let expire = format!(
            "{} AND EXISTS (SELECT 1 {} AND pending)",
            expire(tables, &n, SUPERSEDED),
            current(tables, &n, generation)
        );
        let rows = short(conn, &[record, expire, select(tables, &n, "0")]).await?;
        recorded(&rows)?.ok_or(sqlx::Error::RowNotFound)
    }

    async fn read_generation(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
    ) -> Result<Option<Recorded>, sqlx::Error> {
        recorded(&short(conn, &[select(tables, &text(name.as_str()), "0")]).await?)
    }

    async fn settle_generation(
        conn: &mut SqliteConnection,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
    ) -> Result<(), sqlx::Error> {
        short(conn, &[settle(tables, &text(name.as_str()), generation)]).await.map(drop)
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        error.as_database_error().is_some_and(|error| error.message().contains("no such table"))
    }
}

fn recorded(rows: &[SqliteRow]) -> Result<Option<Recorded>, sqlx::Error> {
    rows.last().map(|row| <(_, _, _)>::from_row(row).map(Recorded::from)).transpose()
}

/// Runs `acquire`, which returns a row if it got the lease, and in that case `tracked`. `None`: the
/// generation is not the recorded one.
pub(super) async fn acquire_if_current(
    conn: &mut SqliteConnection,
    tables: &Tables,
    name: &LeaseName,
    generation: Option<i64>,
    acquire: Query<'_, Sqlite, SqliteArguments>,
    tracked: &str,
) -> Result<Option<Vec<SqliteRow>>, sqlx::Error> {
    if generation.is_none() && tracked.is_empty() {
        return acquire.fetch_all(conn).await.map(Some);
    }
    Depth::begin(conn, Some("BEGIN IMMEDIATE".into_sql_str())).await?;
    if generation.is_some()
        && Lite::read_generation(conn, tables, name).await?.map(|it| it.generation) != generation
    {
        return Depth::rollback(conn).await.map(|()| None);
    }
    let mut rows = acquire.fetch_all(&mut *conn).await?;
    if !rows.is_empty() {
        if let Some(generation) = generation {
            Lite::settle_generation(conn, tables, name, generation).await?;
        }
        if !tracked.is_empty() {
            rows.extend(short(conn, &[tracked.to_owned()]).await?);
        }
    }
    Depth::commit(conn).await.map(|()| Some(rows))
}
