#![doc = page!("api/migrate")]

use crate::{
    base::error::{Error, ErrorKind},
    db::{Backend, Driver, Tables, statement::Syntax},
};

mod runner;
mod script;

pub(crate) use runner::run;

/// Stands in the files where a schema and a table prefix go.
const PLACEHOLDER: &str = "/*prefix*/";
/// The same for the table prefix alone.
const TABLE_PREFIX: &str = "/*table_prefix*/";

/// One migration, or one step of the removal. Needs the feature `migrate`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Step {
    /// The version number. The conversion from format 1 has version 0. The steps of the removal
    /// count from 1.
    pub version: i64,
    /// A short name.
    pub name: &'static str,
    /// The SQL, with the schema and the table prefix filled in.
    pub sql: String,
}

/// Returns the migrations in order, with the schema and the table prefix filled in.
///
/// They create the tables, or upgrade tables of format 2 or later. Needs the feature `migrate`.
///
/// # Errors
/// [`ErrorKind::Config`] if the schema or the prefix is not a valid name.
pub fn steps<DB: Backend>(schema: Option<&str>, table_prefix: &str) -> Result<Vec<Step>, Error> {
    Ok(numbered(&Tables::new(DB::FenceAdapter::DIALECT, schema, table_prefix)?))
}

/// Returns the SQL that upgrades format 1 tables: a conversion, followed by all [`steps`].
///
/// Stop all format 1 binaries before you apply it. It keeps every token and receipt. See
/// [Older releases](self#older-releases). Needs the feature `migrate`.
///
/// # Errors
/// [`ErrorKind::Config`] if the schema or the prefix is not a valid name.
pub fn from_format_1<DB: Backend>(
    schema: Option<&str>,
    table_prefix: &str,
) -> Result<Vec<Step>, Error> {
    let tables = Tables::new(DB::FenceAdapter::DIALECT, schema, table_prefix)?;
    Ok([conversion(&tables)].into_iter().chain(numbered(&tables)).collect())
}

#[doc = page!("api/migrate.routines")]
pub fn routines<DB: Backend>(
    schema: Option<&str>,
    table_prefix: &str,
) -> Result<Vec<String>, Error> {
    Ok(routines_of(&Tables::new(DB::FenceAdapter::DIALECT, schema, table_prefix)?))
}

/// Returns the SQL that removes fence with all its data, for the `down` step of a migration tool.
///
/// Stop every replica first. The SQL fails before it drops anything if a lease is held, or if an
/// object of the service depends on fence. On MySQL, MariaDB and SQLite it also fails if a table is
/// protected. See [Removing fence](self#removing-fence). Needs the feature `migrate`.
///
/// # Errors
/// [`ErrorKind::Config`] if the schema or the prefix is not a valid name.
pub fn uninstall_steps<DB: Backend>(
    schema: Option<&str>,
    table_prefix: &str,
) -> Result<Vec<Step>, Error> {
    if let Some(schema) = schema.filter(|_| DB::FenceAdapter::SYNTAX == Syntax::Sqlite) {
        let message = format!("SQLite has no schema {schema:?}: pass `None`");
        return Err(Error::new(ErrorKind::Config, message));
    }
    let tables = Tables::new(DB::FenceAdapter::DIALECT, schema, table_prefix)?;
    let steps = (1..).zip(tables.dialect.removal(&tables, None));
    Ok(steps.map(|(version, (name, sql))| Step { version, name, sql: sql + ";\n" }).collect())
}

fn routines_of(tables: &Tables) -> Vec<String> {
    let parts = script::parts(tables.dialect.routines().unwrap_or_default()).into_iter();
    parts.map(|part| fill_in(part.sql.trim().trim_end_matches(';'), tables)).collect()
}

fn numbered(tables: &Tables) -> Vec<Step> {
    tables.dialect.migrations().iter().map(|&file| filled_in(file, tables)).collect()
}

fn conversion(tables: &Tables) -> Step {
    filled_in((0, "from_format_1", tables.dialect.format_1_upgrade()), tables)
}

fn filled_in((version, name, sql): (i64, &'static str, &str), tables: &Tables) -> Step {
    Step { version, name, sql: fill_in(sql, tables) }
}

fn fill_in(sql: &str, tables: &Tables) -> String {
    sql.replace(PLACEHOLDER, tables.prefix()).replace(TABLE_PREFIX, tables.parts().1)
}
