//! Statements about many rows at once.

use std::time::Duration;

use super::{Claim, Portable, Tables};

/// A released lease that a scheduler wants.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) claim: Claim,
    /// As last read.
    pub(crate) token: i64,
    pub(crate) ttl: Duration,
}

/// The defaults are for PostgreSQL and SQLite. `columns` are separated by `, `.
pub trait Bulk: Portable {
    /// A derived table `w`.
    fn values(columns: &str, rows: impl Iterator<Item = Vec<String>>) -> String {
        let named = columns.split(", ").zip(1..).map(|(name, at)| format!("column{at} AS {name}"));
        let rows = rows.map(|row| format!("({})", row.join(",")));
        format!("(SELECT {} FROM (VALUES {}) v) w", list(named), list(rows))
    }
    /// Inserts the rows of `select`, which needs a WHERE clause, unless their keys exist.
    fn insert_new(table: &str, columns: &str, select: &str) -> String {
        format!("INSERT INTO {table} ({columns}) {select} ON CONFLICT DO NOTHING")
    }
    /// Inserts or replaces the rows of `select`, which needs a WHERE clause and the same names.
    fn upsert(table: &str, key: &str, columns: &str, select: &str) -> String {
        let set = list(columns.split(", ").map(|name| format!("{name} = excluded.{name}")));
        format!(
            "INSERT INTO {table} ({key}, {columns}) {select} \
             ON CONFLICT ({key}) DO UPDATE SET {set}"
        )
    }
    /// The value of `leased_until` after a release.
    const RELEASED: &'static str = "0";
    /// Acquires the leases of [`wanted_rows`] that are [`STILL_FREE`]. It locks them as a takeover
    /// does, and skips locked ones.
    fn acquire_released(tables: &Tables, wanted: &str, holder: &str) -> String;
}

/// Joins [`wanted_rows`] with the lease table `l`. [`Bulk::RELEASED`] completes it.
pub(super) const STILL_FREE: &str =
    "l.lease_name = w.name AND l.fence_token = w.token AND l.paused IS NULL AND l.leased_until =";

pub(super) fn wanted_rows<P: Bulk>(wanted: &[Wanted]) -> String {
    let rows = wanted.iter().enumerate().map(|(place, Wanted { claim, token, ttl })| {
        let (name, owner) = (P::key(claim.name.as_str()), P::key(&claim.owner.to_string()));
        vec![place.to_string(), name, owner, token.to_string(), ttl.as_micros().to_string()]
    });
    P::values("place, name, owner, token, ttl", rows)
}

pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// An integer literal. The sum gives NULL an integer type.
pub(super) fn int(value: Option<i64>) -> String {
    value.map_or_else(|| "NULL + 0".to_owned(), |value| value.to_string())
}

pub(super) fn key<P: Portable>(value: Option<&str>) -> String {
    value.map_or_else(|| "NULL".to_owned(), P::key)
}
