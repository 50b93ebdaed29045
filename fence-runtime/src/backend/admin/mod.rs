//! The SQL of status, history and operator actions, written once for all databases.

use super::{
    Conn, Link, List, Protocol, Row, Sql, Tables,
    format::Format,
    handover::{self, Progress},
    now,
    optional::{self, Presence},
    response::invalid,
    statement::Dialect,
};
use crate::error::{Error, ErrorKind};

pub(crate) mod actions;
pub(crate) mod conflicts;
mod delays;
pub(crate) mod failing;
pub(crate) mod failures;
#[cfg(feature = "cli")]
pub(crate) mod floors;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod open;
pub(crate) mod periods;
#[cfg(feature = "testing")]
pub(crate) mod phases;
pub(crate) mod ranking;
pub(crate) mod requests;
pub(crate) mod retire;
pub(crate) mod status;
pub(crate) mod steps;
pub(crate) mod unfinished;
pub(crate) mod units;
pub(crate) mod work;

/// The database's time, whether the tables of migration 6 exist, and if so, why the state of jobs
/// cannot be read yet.
pub(crate) async fn probe<P: Protocol>(
    link: &mut Link<'_, P>,
) -> sqlx::Result<(i64, Presence, Option<String>)> {
    let presence = optional::presence(link).await?;
    let Presence::Present = presence else {
        return Ok((now::<P>(link.conn).await?, presence, None));
    };
    Ok(match handover::progress(link).await? {
        Ok(Progress { now, finished_at: Some(_), .. }) => (now, presence, None),
        Ok(Progress { now, rows, .. }) => {
            let why = format!(
                "the import of the older format's schedules has not finished ({rows} rows so far). \
                 Wait for a scheduler to finish it, or run `fence migrate`"
            );
            (now, presence, Some(why))
        }
        Err(error) => (now::<P>(link.conn).await?, presence, Some(error.to_string())),
    })
}

/// Rejects a lease table that is missing, too old or too new. It needs only SELECT.
pub(crate) async fn verify<P: Protocol>(conn: &mut Conn<P>, tables: &Tables) -> Result<(), Error> {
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
pub(crate) struct Query<P: Sql, S, T> {
    pub(crate) sql: S,
    pub(crate) decode: fn(&Row<P>) -> Result<T, sqlx::Error>,
}

pub(crate) type Select<P, T> = Query<P, String, T>;
/// The statements of one transaction. It is safe to run them twice.
pub(crate) type Write<P, T = ()> = Query<P, List, T>;

/// A table and its alias, for a subquery that finds a lease's rows. With statistics from before an
/// incident, MariaDB would read the whole table each time.
fn by_key<P: Sql>(table: String, alias: &str) -> String {
    format!("{table} {alias}{}", P::force_index("PRIMARY"))
}

/// A LEFT JOIN of the one row whose primary key meets `condition`.
///
/// If PostgreSQL expects few rows on the left, it may scan the whole table for each of them. A
/// subquery with a limit is planned apart, so it uses the index.
fn look_up<P: Sql>(table: String, alias: &str, columns: &str, condition: &str) -> String {
    let table = by_key::<P>(table, alias);
    if P::DIALECT != Dialect::Postgres {
        return format!(" LEFT JOIN {table} ON {condition}");
    }
    let row = format!("SELECT {columns} FROM {table} WHERE {condition} LIMIT 1");
    format!(" LEFT JOIN LATERAL ({row}) {alias} ON true")
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// Whether one of these conditions holds.
fn any_of(tests: impl Iterator<Item = String>) -> String {
    format!("({})", Vec::from_iter(tests).join(" OR "))
}

/// `t.a AS a, t.b AS b`
fn columns(table: &str, names: &str) -> String {
    join(names.split_whitespace().map(|name| format!("{table}.{name} AS {name}")))
}

fn keys<P: Sql>(names: &[String]) -> String {
    join(names.iter().map(|name| P::key(name)))
}

/// A prefix test as a range, which an index serves and which has no wildcards.
fn starts_with<P: Sql>(column: &str, prefix: &str) -> String {
    format!("{column} >= {}{}", P::key(prefix), up_to_prefix::<P>(column, prefix))
}

fn up_to_prefix<P: Sql>(column: &str, prefix: &str) -> String {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let Some(last) = end.pop() else { return String::new() };
    end.extend((last..=char::MAX).nth(1));
    format!(" AND {column} < {}", P::key(&end))
}
