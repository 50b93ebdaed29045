//! Reads a checksum of each of the service's tables, for the test kit.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use futures_util::TryStreamExt;

use super::{
    Conn, Dialect, Row, Tables, fetch, held_commit::Cutoff, protect::identifier, statement::Syntax,
};

/// The limits of one table, which is read twice for each scenario.
const MAX_ROWS: usize = 100_000;
const MAX_BYTES: usize = 256 << 20;

/// The checksums by table.
pub(crate) type Contents = BTreeMap<TableName, u64>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TableName {
    pub(super) schema: String,
    pub(crate) name: String,
}

impl TableName {
    /// Reads these two columns.
    pub(super) fn of(row: &Row, schema: &str, name: &str) -> sqlx::Result<Self> {
        Ok(Self { schema: row.text(schema)?, name: row.text(name)? })
    }

    /// False for fence's own tables, and for those that the test has made `exempt`.
    pub(super) fn is_tested(&self, tables: &Tables, exempt: &[String]) -> bool {
        !tables.is_own(&self.name)
            && !exempt.contains(&self.name)
            && !exempt.contains(&self.qualified())
    }

    pub(super) fn quoted(&self, dialect: Dialect) -> String {
        format!(
            "{}.{}",
            identifier(dialect.quote(), &self.schema),
            identifier(dialect.quote(), &self.name)
        )
    }

    pub(crate) fn qualified(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }
}

/// Selects `schema_name`, `name` and `col` for each column to compare.
fn list_columns(syntax: Syntax) -> &'static str {
    match syntax {
        // Each write makes a new version of its row, even if it changes no value. So the ID of the
        // writing transaction is enough. A partition is read through its parent.
        Syntax::Postgres => {
            "SELECT nspname::text AS schema_name, relname::text AS name, 'xmin' AS col
             FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
             WHERE relkind IN ('r', 'p', 'm') AND relispopulated AND NOT relispartition
                AND NOT starts_with(nspname::text, 'pg_') AND nspname <> 'information_schema'"
        }
        Syntax::MySql => {
            "SELECT TABLE_SCHEMA AS schema_name, TABLE_NAME AS name, COLUMN_NAME AS col
             FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME NOT IN (
                SELECT TABLE_NAME FROM information_schema.TABLES
                WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE IN ('VIEW', 'SEQUENCE'))
             ORDER BY ORDINAL_POSITION"
        }
        // A virtual table has no root page, and keeps its rows in ordinary tables.
        Syntax::Sqlite => {
            "SELECT 'main' AS schema_name, t.name AS name, c.name AS col
             FROM sqlite_master t, pragma_table_info(t.name) c
             WHERE t.type = 'table' AND t.rootpage > 0 AND t.name NOT GLOB 'sqlite_*'
             ORDER BY c.cid"
        }
    }
}

/// Leaves out fence's tables, the `exempt` ones, and rows that were written after the `cutoff`. The
/// error is a message for the user.
pub(crate) async fn read(
    conn: &mut Conn,
    tables: &Tables,
    exempt: &[String],
    cutoff: Option<Cutoff>,
) -> Result<Contents, String> {
    let listed = begin(conn).await;
    let listed = listed.map_err(|error| format!("the tables could not be listed: {error}"))?;
    let mut contents = Contents::new();
    for (table, columns) in listed {
        let name = table.qualified();
        if !table.is_tested(tables, exempt) {
            continue;
        }
        let why = match checksum(conn, &table, &columns, cutoff).await {
            Ok(Some(sum)) => {
                contents.insert(table, sum);
                continue;
            }
            Ok(None) => format!("it has more than {MAX_ROWS} rows or {MAX_BYTES} bytes"),
            Err(error) => error.to_string(),
        };
        return Err(format!(
            "table {name:?} cannot be compared: {why}. To leave it out, add `.except({name:?})`"
        ));
    }
    fetch(conn, "ROLLBACK").await.map_err(|error| error.to_string())?;
    Ok(contents)
}

/// Begins a transaction, and returns the tables with their columns.
async fn begin(conn: &mut Conn) -> sqlx::Result<BTreeMap<TableName, Vec<String>>> {
    let dialect = conn.dialect();
    fetch(conn, "BEGIN").await?;
    if dialect.syntax() == Syntax::Postgres {
        // A policy that would hide rows then causes an error.
        fetch(conn, "SET LOCAL row_security = off").await?;
    }
    let mut listed = BTreeMap::<TableName, Vec<String>>::new();
    for row in fetch(conn, list_columns(dialect.syntax())).await? {
        let table = TableName::of(&row, "schema_name", "name")?;
        listed.entry(table).or_default().push(row.text("col")?);
    }
    Ok(listed)
}

/// It does not depend on the order of the rows. `None`: the table is above a limit.
async fn checksum(
    conn: &mut Conn,
    table: &TableName,
    columns: &[String],
    cutoff: Option<Cutoff>,
) -> sqlx::Result<Option<u64>> {
    let dialect = conn.dialect();
    let quoted = |name: &str| identifier(dialect.quote(), name);
    let aliases = Vec::from_iter((0..columns.len()).map(|number| format!("c{number}")));
    // Servers send every type as text in the response to an unprepared query.
    let selected = columns.iter().zip(&aliases).map(|(column, alias)| match dialect.syntax() {
        Syntax::Sqlite => format!("quote({}) AS {alias}", quoted(column)),
        _ => format!("{} AS {alias}", quoted(column)),
    });
    // With `is_large`, the first row shows that the others need not be read.
    let sql = format!(
        "SELECT {}, (SELECT 'yes' FROM {table} LIMIT 1 OFFSET {MAX_ROWS}) AS is_large \
         FROM {table} {} LIMIT {MAX_ROWS}",
        Vec::from_iter(selected).join(", "),
        cutoff.map(Cutoff::filter).unwrap_or_default(),
        table = table.quoted(dialect),
    );
    let mut rows = conn.rows(&sql);
    let mut sum = 0_u64;
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await? {
        let mut hasher = DefaultHasher::new();
        for alias in &aliases {
            let value = row.0.bytes(alias)?;
            bytes += value.map_or(0, <[u8]>::len);
            value.hash(&mut hasher);
        }
        sum = sum.wrapping_add(hasher.finish());
        if row.0.bytes("is_large")?.is_some() || bytes > MAX_BYTES {
            return Ok(None);
        }
    }
    Ok(Some(sum))
}
