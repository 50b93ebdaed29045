//! The errors for a table that differs from what fence needs, on any database.

use crate::base::error::{Error, ErrorKind};

/// What to do when a table or a function is missing. The builder does not repeat a migration whose
/// table was dropped after it.
pub(super) const MIGRATE: &str = "run `fence migrate`, or call `.migrate()` on the builder. If the \
    migrations have run before, apply the SQL from `fence migrate --print` or \
    `fence_runtime::migrate::steps`";

/// A column as it must be.
pub(super) struct Column {
    pub(super) name: &'static str,
    /// The types that will do; the first is named in the statement that fixes the column.
    pub(super) types: &'static [&'static str],
}

impl Column {
    /// Whether the type is one of `types`, or a longer form of one.
    pub(super) fn accepts(&self, found: &str) -> bool {
        self.types.iter().any(|&wanted| match (varying(wanted), varying(found)) {
            (Some((wanted, least)), Some((found, length))) => wanted == found && length >= least,
            _ => wanted == found,
        })
    }

    /// The type with which PostgreSQL or SQLite adds it to a lease table that has rows.
    pub(super) fn added(&self, default_time: &str) -> String {
        let wants = self.types[0];
        match self.name {
            "lease_name" | "owner_token" | "fence_token" | "leased_until" => {
                format!("{wants} NOT NULL")
            }
            "holder" => format!("{wants} NOT NULL DEFAULT ''"),
            "acquired_at" | "renewed_at" => format!("{wants} NOT NULL DEFAULT {default_time}"),
            _ => wants.to_owned(),
        }
    }
}

/// The name and the length of a type such as `varchar(255)`.
fn varying(column_type: &str) -> Option<(&str, u32)> {
    let (name, length) = column_type.strip_suffix(')')?.split_once('(')?;
    name.contains("var").then_some((name, length.parse().ok()?))
}

pub(super) const fn column(name: &'static str, types: &'static [&'static str]) -> Column {
    Column { name, types }
}

pub(super) fn wrong(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Schema, what)
}

pub(super) fn not_verified(error: sqlx::Error) -> Error {
    Error::database("could not verify the lease table", error)
}

pub(super) fn missing_table(table: &str, fix: &str) -> Error {
    wrong(format!("there is no table {table}: {fix}"))
}

pub(super) fn invalid_table(table: &str, cause: sqlx::Error) -> Error {
    wrong(format!("table {table} is missing or invalid: {MIGRATE}")).because(cause)
}

pub(super) fn missing_column(table: &str, column: &str, definition: &str) -> Error {
    let fix = format!("ALTER TABLE {table} ADD COLUMN {column} {definition}");
    wrong(format!("table {table} has no column {column}: run `{fix}`"))
}

pub(super) fn wrong_column(table: &str, column: &str, is: &str, wants: &str, fix: &str) -> Error {
    wrong(format!("column {column} of table {table} is {is} and must be {wants}: run `{fix}`"))
}
