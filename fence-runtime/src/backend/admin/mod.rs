//! The SQL of status, history and operator actions, written once for all databases.

use std::future::Future;

use super::{Conn, Migrations, Portable, Tables, format::Format, sql::RowOf};
use crate::error::{Error, ErrorKind};

pub(crate) mod actions;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod requests;
pub(crate) mod status;

/// What differs between the databases.
pub trait AdminSql: Portable + Migrations {
    /// Precedes each report query.
    const REPORT_SETTINGS: &'static str = "";

    /// A text column of the lease table, read and compared as bytes.
    fn bytewise(column: &str) -> String {
        column.to_owned()
    }
    /// The lease table's key in byte order, in a form that can use its index.
    fn lease_key() -> &'static str {
        "l.lease_name"
    }
    /// Whether a name contains the text, ignoring ASCII case.
    fn contains(column: &str, text: &str) -> String;
    /// A hint that follows a table's name.
    fn force_index(_index: &str) -> String {
        String::new()
    }
    /// Whether the tables of migration 6 exist.
    fn schedule_tables(
        conn: &mut Conn<Self>,
        tables: &Tables,
    ) -> impl Future<Output = Result<Presence, sqlx::Error>> + Send;
}

/// Whether tables exist.
pub enum Presence {
    Present,
    Absent,
    /// They may have rows that this user cannot see. The text has the cause and the fix.
    Hidden(String),
}

/// The database's time, and whether the tables of migration 6 exist.
pub(crate) async fn probe<P: AdminSql>(
    conn: &mut Conn<P>,
    tables: &Tables,
) -> Result<(i64, Presence), sqlx::Error> {
    let presence = P::schedule_tables(conn, tables).await?;
    let rows = P::read(conn, &format!("SELECT {} AS now_us", P::NOW)).await?;
    Ok((Row::<P>(rows.first().ok_or(sqlx::Error::RowNotFound)?).int("now_us")?, presence))
}

/// Rejects a lease table that is missing, too old or too new. It needs only SELECT.
pub(crate) async fn verify<P: AdminSql>(conn: &mut Conn<P>, tables: &Tables) -> Result<(), Error> {
    let failed = |error| Error::database("could not verify the lease table", error);
    let format = Format::read::<P>(conn, tables).await.map_err(failed)?;
    format.verify(tables)?;
    if P::has_column(conn, tables, "fenced_job_leases", "paused").await.map_err(failed)? {
        return Ok(());
    }
    let message = format!(
        "there is no table {} that this user can see: check the database, schema and table \
         prefix, or run the migrations",
        tables.leases()
    );
    Err(Error::new(ErrorKind::Schema, message))
}

/// SQL, and the function that decodes its rows.
pub(crate) struct Query<P: Portable, Sql, T> {
    pub(crate) sql: Sql,
    pub(crate) decode: fn(Row<'_, P>) -> Result<T, sqlx::Error>,
}

pub(crate) type Select<P, T> = Query<P, String, T>;
/// The statements of one transaction. It is safe to run them twice.
pub(crate) type Write<P, T = ()> = Query<P, Vec<String>, T>;

pub(crate) struct Row<'r, P: Portable>(pub(crate) &'r RowOf<P>);

impl<P: Portable> Row<'_, P> {
    fn opt_int(&self, column: &str) -> Result<Option<i64>, sqlx::Error> {
        P::int(self.0, column)
    }

    fn opt_text(&self, column: &str) -> Result<Option<String>, sqlx::Error> {
        P::string(self.0, column)
    }

    fn int(&self, column: &str) -> Result<i64, sqlx::Error> {
        self.opt_int(column)?.ok_or_else(|| invalid(column))
    }

    fn count(&self, column: &str) -> Result<u64, sqlx::Error> {
        Ok(self.int(column)?.try_into().unwrap_or(0))
    }

    fn text(&self, column: &str) -> Result<String, sqlx::Error> {
        self.opt_text(column)?.ok_or_else(|| invalid(column))
    }
}

fn invalid(column: &str) -> sqlx::Error {
    sqlx::Error::Decode(format!("column {column} has an invalid value").into())
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// `t.a AS a, t.b AS b`
fn columns(table: &str, names: &str) -> String {
    join(names.split_whitespace().map(|name| format!("{table}.{name} AS {name}")))
}

fn keys<P: Portable>(names: &[String]) -> String {
    join(names.iter().map(|name| P::key(name)))
}

/// A prefix test as a range, which an index serves and which has no wildcards.
fn starts_with<P: Portable>(column: &str, prefix: &str) -> String {
    format!("{column} >= {}{}", P::key(prefix), up_to_prefix::<P>(column, prefix))
}

fn up_to_prefix<P: Portable>(column: &str, prefix: &str) -> String {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let Some(last) = end.pop() else { return String::new() };
    end.extend((last..=char::MAX).nth(1));
    format!(" AND {column} < {}", P::key(&end))
}
