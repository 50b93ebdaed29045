//! Raises the tokens of many idle leases in one transaction, for a cancellation.

use std::collections::BTreeMap;

use super::{List, Tables, keys};
use crate::db::{Link, Response};

/// By lease name.
type Tokens = BTreeMap<String, i64>;

/// The tokens of those leases that are released.
pub(crate) async fn find(link: &mut Link<'_>, leases: &[String]) -> sqlx::Result<Tokens> {
    tokens(link.read(List::text(released(link.tables, leases))).await?)
}

/// Raises each lease that is still as it was found and is not locked, and returns those with their
/// new tokens. An acquire that is under way has its row locked, and a later one has a higher token.
pub(crate) async fn raise(link: &mut Link<'_>, found: &Tokens) -> sqlx::Result<Tokens> {
    let dialect = link.dialect();
    let raised =
        released(link.tables, &Vec::from_iter(found.keys().cloned())) + " AND owner_token = ''";
    let list = dialect.raise_released(&Vec::from_iter(found.clone()), 0).and_text(raised);
    let mut raised = match link.write(list.durable(true)).await {
        // A gap lock on MariaDB, or a locked SQLite file. The caller waits for each lease instead.
        Err(error) if dialect.is_lock_timeout(&error) => return Ok(Tokens::new()),
        response => tokens(response?)?,
    };
    raised.retain(|lease, token| found.get(lease).is_some_and(|old| *old < *token));
    Ok(raised)
}

fn released(tables: &Tables, leases: &[String]) -> String {
    format!(
        "SELECT lease_name, fence_token FROM {} WHERE lease_name IN ({}) AND {} = 0",
        tables.leases(),
        keys(tables.dialect, leases),
        tables.dialect.micros("leased_until")
    )
}

fn tokens(response: Response) -> sqlx::Result<Tokens> {
    let rows = response.rows_with("fence_token");
    rows.map(|row| Ok((row.text("lease_name")?, row.int("fence_token")?))).collect()
}
