//! Is everything in place on PostgreSQL? Each error names what is wrong, and the statement that
//! fixes it.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};

use super::{
    super::{
        Conn, Problems, Setup, Tables,
        access::Role,
        fetch,
        format::Format,
        objects::LEASES,
        schema_errors::{
            Column, MIGRATE, column, invalid_table, missing_column, not_verified, wrong,
            wrong_column,
        },
        setup::records,
    },
    Pg,
    citus::TWO_PHASE_TABLE,
    errors::code_of,
    migrations::oid,
    routines, text,
};
use crate::base::error::Error;

#[async_trait]
impl Setup for Pg {
    /// In one transaction: sqlx sends each query in two messages, which a pooler may give to two
    /// connections.
    async fn verify(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        conn.execute("BEGIN ISOLATION LEVEL READ COMMITTED").await.map_err(not_verified)?;
        server(conn, problems).await?;
        verify(conn, tables, problems).await?;
        conn.execute("ROLLBACK").await.map(drop).map_err(not_verified)
    }

    async fn verify_use(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error> {
        let conn = conn.typed::<Self>();
        routines::verify(conn, tables, problems).await?;
        for (table, columns, key) in records(tables) {
            problems.check(writable(conn, &table, columns, key).await)?;
        }
        Ok(())
    }

    async fn relations(&self, conn: &mut Conn, tables: &Tables) -> sqlx::Result<Vec<String>> {
        let sql = format!(
            "SELECT relname::text AS name FROM pg_class WHERE relnamespace = to_regnamespace({}) \
                AND relkind IN ('r', 'p', 'v') AND relname LIKE '%fence%'",
            text(tables.parts().0)
        );
        tables.without_prefix(&fetch(conn, &sql).await?)
    }

    async fn login(&self, conn: &mut Conn) -> sqlx::Result<String> {
        let conn = conn.typed::<Self>();
        conn.fetch_one("SELECT quote_ident(current_user)").await?.try_get(0)
    }

    fn other_privileges(&self, tables: &Tables, role: Role) -> Vec<String> {
        let mut all = vec![format!("USAGE ON SCHEMA {}", tables.parts().0)];
        if role == Role::Service {
            all.push(format!("EXECUTE ON ROUTINE {}", tables.name(routines::ACQUIRE)));
            if tables.topology.is_distributed() {
                all.push(format!("DELETE ON {}", tables.name(TWO_PHASE_TABLE)));
            }
        }
        all
    }
}

// A time zone is not optional: `timestamp` moves with the zone of each session. Whole seconds would
// round a deadline.
const INSTANT: &[&str] = &[
    "timestamp with time zone",
    "timestamp(6) with time zone",
    "timestamp(5) with time zone",
    "timestamp(4) with time zone",
    "timestamp(3) with time zone",
];

const COLUMNS: [Column; 12] = [
    column("lease_name", &["text", "character varying", "character varying(190)"]),
    column("owner_token", &["text", "character varying", "character varying(64)"]),
    column("fence_token", &["bigint"]),
    column("leased_until", INSTANT),
    column("holder", &["text", "character varying", "character varying(255)"]),
    column("acquired_at", INSTANT),
    column("renewed_at", INSTANT),
    column("progress", &["text", "character varying"]),
    column("ended_at", INSTANT),
    column("outcome", &["text", "character varying", "character varying(500)"]),
    column("succeeded_at", INSTANT),
    column("paused", &["text", "character varying", "character varying(500)"]),
];

async fn server(conn: &mut PgConnection, problems: &mut Problems<'_>) -> Result<(), Error> {
    let server =
        sqlx::query("SELECT current_setting('server_version_num')::int, pg_is_in_recovery()")
            .persistent(false)
            .fetch_one(&mut *conn)
            .await
            .map_err(not_verified)?;
    let version: i32 = server.try_get(0).map_err(not_verified)?;
    if version < 120_000 {
        return Err(wrong(format!("PostgreSQL {} is too old: use 12 or later", version / 10_000)));
    }
    if server.try_get(1).map_err(not_verified)? {
        problems.add(wrong("the server is a read-only standby: connect to the primary"))?;
    }
    Ok(())
}

async fn verify(
    conn: &mut PgConnection,
    tables: &Tables,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    Format::read(conn, tables).await.map_err(not_verified)?.verify(tables)?;
    let name = tables.leases();
    let find = format!("SELECT {}::bigint", oid(tables, LEASES));
    let found = conn.fetch_one(AssertSqlSafe(find)).await.and_then(|row| row.try_get(0));
    let Some::<i64>(oid) = found.map_err(not_verified)? else { return Ok(()) };
    keeps_rows(conn, &name, &oid.to_string(), problems).await?;
    columns(conn, &name, oid, problems).await?;
    problems.check(primary_key(conn, &name, oid).await)
}

/// Is it a table that keeps its rows, whatever happens? `oid` is an expression.
async fn keeps_rows(
    conn: &mut PgConnection,
    table: &str,
    oid: &str,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let sql = format!("SELECT relkind = 'r', relpersistence = 'p' FROM pg_class WHERE oid = {oid}");
    let found = conn.fetch_one(sqlx::raw_sql(AssertSqlSafe(sql))).await.map_err(not_verified)?;
    let is_true = |column| found.try_get::<bool, _>(column).map_err(not_verified);
    if !is_true(0)? {
        return Err(wrong(format!(
            "{table} must be an ordinary table, neither a view nor partitioned: {MIGRATE}"
        )));
    }
    if !is_true(1)? {
        problems.add(wrong(format!(
            "table {table} is unlogged or temporary, so a crash would empty it: run `ALTER TABLE \
             {table} SET LOGGED`"
        )))?;
    }
    Ok(())
}

/// Plans a write into a table, without running it. The conflict needs the table's key.
async fn writable(
    conn: &mut PgConnection,
    table: &str,
    columns: &str,
    key: &str,
) -> Result<(), Error> {
    let sql = format!(
        "EXPLAIN INSERT INTO {table} ({columns}) SELECT {columns} FROM {table} WHERE false \
         ON CONFLICT ({key}) DO NOTHING"
    );
    fetch(conn, &sql).await.map_err(|error| match code_of(&error) {
        // The class of errors about names and types.
        Some(code) if code.starts_with("42") => invalid_table(table, error),
        _ => not_verified(error),
    })?;
    let oid = format!("to_regclass({})", text(table));
    keeps_rows(conn, table, &oid, &mut Problems::StopAtFirst).await
}

async fn columns(
    conn: &mut PgConnection,
    name: &str,
    oid: i64,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    // `quote_all_identifiers` puts types in quotes too.
    let found = sqlx::query(
        "SELECT a.attname::text, replace(format_type(a.atttypid, a.atttypmod), '\"', ''), \
         coalesce(c.collisdeterministic, true) \
         FROM pg_attribute a LEFT JOIN pg_collation c ON c.oid = a.attcollation \
         WHERE a.attrelid = $1::bigint::oid AND a.attnum > 0 AND NOT a.attisdropped",
    )
    .bind(oid)
    .persistent(false)
    .fetch_all(&mut *conn)
    .await
    .map_err(not_verified)?;
    for wanted in &COLUMNS {
        let (column, wants) = (wanted.name, wanted.types[0]);
        let row = found.iter().find(|row| row.try_get::<String, _>(0).is_ok_and(|c| c == column));
        let Some(row) = row else {
            problems.add(missing_column(name, column, &wanted.added("clock_timestamp()")))?;
            continue;
        };
        let is: String = row.try_get(1).map_err(not_verified)?;
        let fix = format!("ALTER TABLE {name} ALTER COLUMN {column} TYPE {wants}");
        if !wanted.accepts(&is) {
            problems.add(wrong_column(name, column, &is, wants, &fix))?;
            continue;
        }
        if !row.try_get::<bool, _>(2).map_err(not_verified)? {
            let fix = format!("{fix} COLLATE \"C\"");
            problems.add(wrong_column(
                name,
                column,
                "using a nondeterministic collation",
                "compared as bytes",
                &fix,
            ))?;
        }
    }
    Ok(())
}

async fn primary_key(conn: &mut PgConnection, name: &str, oid: i64) -> Result<(), Error> {
    let keys: Vec<String> = sqlx::query_scalar(
        "SELECT a.attname::text FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid \
         AND a.attnum = ANY (i.indkey) \
         WHERE i.indrelid = $1::bigint::oid AND i.indisprimary AND i.indimmediate AND i.indisvalid",
    )
    .bind(oid)
    .persistent(false)
    .fetch_all(conn)
    .await
    .map_err(not_verified)?;
    if keys != ["lease_name"] {
        return Err(wrong(format!(
            "the primary key of table {name} must be (lease_name), found ({}): run `ALTER TABLE \
             {name} ADD PRIMARY KEY (lease_name)`",
            keys.join(", ")
        )));
    }
    Ok(())
}
