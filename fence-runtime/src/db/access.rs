//! Checks that the schema is migrated and that a login may use it, and writes the GRANT if not.

use super::{
    Conn, Link, Tables, fetch,
    format::Format,
    objects::{self, TABLES},
    schema_errors::{MIGRATE, missing_table, wrong},
    statement::Syntax,
};
use crate::base::{error::Error, text::excerpt};

/// What a login must be able to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Service,
    /// An operator who only reads.
    Reader,
    /// An operator who performs actions.
    Operator,
}

/// Changes nothing.
pub(crate) async fn check(conn: &mut Conn, tables: &Tables, role: Role) -> Result<(), Error> {
    let dialect = tables.dialect;
    if let Some(why) = dialect.unfinished_removal(conn, tables).await.map_err(not_checked)? {
        return Err(wrong(why));
    }
    let mut probes = Vec::new();
    let unused = tables.name(objects::PERIOD_READERS);
    for (name, privileges) in needed(tables, role).filter(|(name, _)| *name != unused) {
        // SQLite has no privileges.
        let privileges = if dialect.syntax() == Syntax::Sqlite { &["SELECT"] } else { privileges };
        probes.extend(privileges.iter().map(|privilege| probe(&name, privilege)));
    }
    match fetch(conn, &probes.join("; ")).await {
        Ok(_) => {}
        Err(error) if dialect.is_missing_table(&error) || dialect.is_denied(&error) => {
            return Err(explain(conn, tables, role, error).await.map_err(not_checked)?);
        }
        Err(error) => return Err(not_checked(error)),
    }
    dialect
        .hidden_rows(conn, tables)
        .await
        .map_err(not_checked)?
        .map_or(Ok(()), |why| Err(wrong(why)))
}

/// The start-up check of an [`Admin`](crate::Admin) without a fence.
pub(crate) async fn check_reader(conn: &mut Conn, tables: &Tables) -> Result<(), Error> {
    Format::read(conn, tables).await.map_err(not_checked)?.verify(tables)?;
    check(conn, tables, Role::Reader).await
}

/// An operator's action must not take effect if it cannot be recorded.
pub(crate) async fn check_recording(link: &mut Link<'_>) -> sqlx::Result<Result<(), Error>> {
    match fetch(link.conn, &probe(&link.tables.history(), "INSERT")).await {
        Err(error) if link.dialect().is_denied(&error) => {
            explain(link.conn, link.tables, Role::Operator, error).await.map(Err)
        }
        probed => probed.map(|_| Ok(())),
    }
}

/// The full name of each table that the role needs, with the privileges.
fn needed(tables: &Tables, role: Role) -> impl Iterator<Item = (String, &'static [&'static str])> {
    let in_use = TABLES.iter().filter(|table| !table.of_service.is_empty());
    in_use.map(move |table| {
        let privileges = match role {
            Role::Service => table.of_service,
            Role::Reader => &["SELECT"],
            Role::Operator => table.of_operator,
        };
        (tables.name(table.name), privileges)
    })
}

/// EXPLAIN checks a statement's privileges without running it.
fn probe(table: &str, privilege: &str) -> String {
    let statement = match privilege {
        "INSERT" => format!("EXPLAIN INSERT INTO {table} SELECT * FROM {table}"),
        "UPDATE" => format!("EXPLAIN UPDATE {table} SET lease_name = lease_name"),
        "DELETE" => format!("EXPLAIN DELETE FROM {table}"),
        _ => format!("SELECT 1 FROM {table}"),
    };
    statement + " WHERE 1 = 0"
}

/// The error for a probe that has failed with `cause`.
async fn explain(
    conn: &mut Conn,
    tables: &Tables,
    role: Role,
    cause: sqlx::Error,
) -> sqlx::Result<Error> {
    let dialect = tables.dialect;
    let visible = dialect.relations(conn, tables).await?;
    let mut invisible = objects::in_use().filter(|name| !visible.iter().any(|it| it == name));
    let mut fix = "Run this";
    if let Some(name) = invisible.next() {
        // These servers hide a table from a login without a privilege on it.
        if dialect.syntax() != Syntax::MySql || dialect.is_missing_table(&cause) {
            return Ok(missing_table(&tables.name(name), MIGRATE));
        }
        fix = "The server does not show whether a table exists, so first run `fence migrate` of \
               this release. Then run this";
    }
    let grant = grant(conn, tables, role).await?;
    let cause = cause.as_database_error().map(|it| excerpt(it.message(), 300)).unwrap_or_default();
    Ok(wrong(format!(
        "this login lacks a privilege on fence's tables ({cause}). {fix} as their owner: {grant}"
    )))
}

/// The statements that give this login all that its role needs. They end a message, without
/// backticks, so that the rest of the line can be pasted into a client.
pub(crate) async fn grant(conn: &mut Conn, tables: &Tables, role: Role) -> sqlx::Result<String> {
    let login = tables.dialect.login(conn).await?;
    let on_tables = needed(tables, role)
        .map(|(name, privileges)| format!("{} ON {name}", privileges.join(", ")));
    let all = tables.dialect.other_privileges(tables, role).into_iter().chain(on_tables);
    Ok(Vec::from_iter(all.map(|it| format!("GRANT {it} TO {login};"))).join(" "))
}

pub(crate) fn not_checked(error: sqlx::Error) -> Error {
    Error::database("could not check fence's tables", error)
}
