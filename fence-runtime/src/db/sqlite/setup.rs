//! Is everything in place on SQLite? Each error names what is wrong, and how to fix it.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor, Row, SqliteConnection};

use super::{
    super::{
        Conn, Problems, Setup, Tables, fetch,
        format::Format,
        schema_errors::{
            Column, MIGRATE, column, invalid_table, missing_column, not_verified, wrong,
            wrong_column,
        },
        setup::records,
    },
    Lite,
    errors::is_busy,
};
use crate::base::error::Error;

#[async_trait]
impl Setup for Lite {
    async fn verify(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        connection(conn, problems).await?;
        Format::read(conn, tables).await.map_err(not_verified)?.verify(tables)?;
        table(conn, &format!("{}fenced_job_leases", tables.prefix()), problems).await
    }

    async fn verify_use(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        for (table, columns, key) in records(tables) {
            problems.check(fits(conn, &table, columns, key).await)?;
        }
        Ok(())
    }

    async fn relations(&self, conn: &mut Conn, tables: &Tables) -> sqlx::Result<Vec<String>> {
        let sql = "SELECT name AS name FROM main.sqlite_schema WHERE type IN ('table', 'view')";
        tables.without_prefix(&fetch(conn, sql).await?)
    }
}

const COLUMNS: [Column; 12] = [
    column("lease_name", &["TEXT"]),
    column("owner_token", &["TEXT"]),
    column("fence_token", &["INTEGER"]),
    column("leased_until", &["INTEGER"]),
    column("holder", &["TEXT"]),
    column("acquired_at", &["INTEGER"]),
    column("renewed_at", &["INTEGER"]),
    column("progress", &["TEXT"]),
    column("ended_at", &["INTEGER"]),
    column("outcome", &["TEXT"]),
    column("succeeded_at", &["INTEGER"]),
    column("paused", &["TEXT"]),
];

/// SQLite cannot change a column in place.
const REBUILD: &str = "ALTER TABLE … RENAME TO …_old, run the migration, copy the rows over";

async fn connection(conn: &mut SqliteConnection, problems: &mut Problems<'_>) -> Result<(), Error> {
    let version: String = sqlx::query_scalar("SELECT sqlite_version()")
        .fetch_one(&mut *conn)
        .await
        .map_err(not_verified)?;
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) < (3, 37) {
        return Err(wrong(format!("SQLite {version} is too old: use 3.37 or later")));
    }
    let read_only: i64 = sqlx::query_scalar("PRAGMA query_only")
        .fetch_one(&mut *conn)
        .await
        .map_err(not_verified)?;
    if read_only != 0 {
        problems.add(wrong(
            "the pool's connections are `query_only`: fenced transactions must be \
             able to write",
        ))?;
    }
    let locking: String = sqlx::query_scalar("PRAGMA locking_mode")
        .fetch_one(&mut *conn)
        .await
        .map_err(not_verified)?;
    if locking != "normal" {
        problems.add(wrong(format!(
            "the pool's connections have locking mode {locking}, which blocks lease renewal: use \
             locking mode NORMAL"
        )))?;
    }

    Ok(())
}

async fn table(
    conn: &mut SqliteConnection,
    name: &str,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let table: Option<(String, i64)> = sqlx::query_as(
        "SELECT type, strict FROM pragma_table_list WHERE schema = 'main' \
         AND name = ?",
    )
    .bind(name)
    .fetch_optional(&mut *conn)
    .await
    .map_err(not_verified)?;
    let Some((kind, strict)) = table else { return Ok(()) };
    if kind != "table" {
        return Err(wrong(format!("{name} is a {kind} and must be a table: {MIGRATE}")));
    }
    let found = sqlx::query(AssertSqlSafe(format!(
        "SELECT name, upper(type), pk FROM pragma_table_info('{name}')"
    )))
    .fetch_all(&mut *conn)
    .await
    .map_err(not_verified)?;
    let mut key = Vec::new();
    for row in &found {
        if row.try_get::<i64, _>(2).map_err(not_verified)? > 0 {
            key.push(row.try_get::<String, _>(0).map_err(not_verified)?);
        }
    }
    for wanted in &COLUMNS {
        let (column, wants) = (wanted.name, wanted.types[0]);
        let row = found.iter().find(|row| row.try_get::<String, _>(0).is_ok_and(|c| c == column));
        let Some(row) = row else {
            problems.add(missing_column(name, column, &wanted.added("0")))?;
            continue;
        };
        let is: String = row.try_get(1).map_err(not_verified)?;
        if !wanted.accepts(&is) {
            problems.add(wrong_column(name, column, &is, wants, REBUILD))?;
        }
    }
    if key != ["lease_name"] {
        problems.add(wrong(format!(
            "the primary key of table {name} must be (lease_name), found ({}): run `{REBUILD}`",
            key.join(", ")
        )))?;
    }
    let collation: Option<String> = sqlx::query_scalar(
        "SELECT x.coll FROM pragma_index_list(?) i, pragma_index_xinfo(i.name) x \
         WHERE i.origin = 'pk' AND x.name = 'lease_name'",
    )
    .bind(name)
    .fetch_optional(&mut *conn)
    .await
    .map_err(not_verified)?;
    if let Some(other) = collation.filter(|collation| collation != "BINARY") {
        problems.add(wrong_column(
            name,
            "lease_name",
            &format!("using collation {other}"),
            "compared as bytes",
            REBUILD,
        ))?;
    }
    if strict == 0 {
        problems.add(wrong(format!(
            "table {name} is not STRICT, so a column can hold any type: run `{REBUILD}`"
        )))?;
    }
    // Changes nothing, but wants to: a file that may only be read is found out now and not by the
    // first job.
    match conn
        .execute(AssertSqlSafe(format!("UPDATE {name} SET lease_name = lease_name WHERE false")))
        .await
    {
        Err(error) if !is_busy(&error) => problems.add(
            wrong("a test write to the file failed: open it with write access").because(error),
        ),
        _ => Ok(()),
    }
}

/// Has a table these columns and this key? It only reads the catalog, because a write would need
/// the file's lock.
async fn fits(
    conn: &mut SqliteConnection,
    table: &str,
    columns: &str,
    key: &str,
) -> Result<(), Error> {
    let sql = format!(
        "EXPLAIN INSERT INTO {table} ({columns}) SELECT {columns} FROM {table} WHERE true \
         ON CONFLICT ({key}) DO NOTHING"
    );
    let found = conn.execute(AssertSqlSafe(sql)).await;
    found.map(drop).map_err(|error| match is_busy(&error) {
        true => not_verified(error),
        false => invalid_table(table, error),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sqlx::{ConnectOptions, Connection, Executor, sqlite::SqliteConnectOptions};

    use super::*;
    use crate::{base::error::ErrorKind, db::Migrations};

    #[tokio::test]
    async fn a_file_that_is_locked_is_no_wrong_schema() {
        let file = std::env::temp_dir().join(format!("fence-receipts-{}", std::process::id()));
        let options = SqliteConnectOptions::new().filename(&file).create_if_missing(true);
        let options = options.busy_timeout(Duration::ZERO);
        let tables = Tables::new(&Lite, None, "").unwrap();
        let mut conn = options.connect().await.unwrap();
        let [_, (table, columns, key)] = records(&tables);
        let missing = fits(&mut conn, &table, columns, key).await.unwrap_err();
        let mut other = options.connect().await.unwrap();
        let receipts = Lite.migrations()[1].2;
        other.execute(receipts).await.unwrap();
        fits(&mut conn, &table, columns, key).await.unwrap();
        // One that has not read yet which tables there are.
        let mut fresh = options.connect().await.unwrap();
        other.execute("BEGIN EXCLUSIVE").await.unwrap();
        let locked = fits(&mut fresh, &table, columns, key).await.unwrap_err();
        assert_eq!((missing.kind(), locked.kind()), (ErrorKind::Schema, ErrorKind::Database));
        // Windows cannot delete an open file.
        for connection in [conn, other, fresh] {
            connection.close().await.unwrap();
        }
        std::fs::remove_file(file).unwrap();
    }
}
