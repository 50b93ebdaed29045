//! Raises the tokens of many released leases in one transaction.

use std::collections::HashSet;

use super::{
    List,
    actions::{self, Action},
    join,
};
use crate::db::{Link, Response};

/// Raises those of the actions' leases that are released and not locked, and records each raise in
/// the same commit. Returns the leases that need nothing more, also if they were raised earlier.
///
/// It is safe to repeat. The tokens are read first, because InnoDB locks a row before it tests the
/// conditions. With the token in the key, a lease that a run has acquired since is not locked.
pub(crate) async fn raise_released(
    link: &mut Link<'_>,
    batch: &[Action],
    floor: i64,
) -> sqlx::Result<HashSet<String>> {
    let dialect = link.dialect();
    let leases = link.tables.leases();
    let is_raised =
        format!("(l.fence_token > {floor} OR l.fence_token = {floor} AND l.owner_token = '')");
    let read = List::text(format!(
        "SELECT lease_name, fence_token, {} AS until_us, \
            CASE WHEN {is_raised} THEN 1 ELSE 0 END AS is_raised \
         FROM {leases} l WHERE lease_name IN ({}) ORDER BY lease_name",
        dialect.micros("leased_until"),
        join(batch.iter().map(|action| dialect.key(action.lease.as_str())))
    ));
    let FloorState { raised, released } = decode(&link.read(read.clone()).await?)?;
    if released.is_empty() {
        return Ok(raised);
    }

    let mut list = dialect.raise_released(&released, floor);
    let pending = batch.iter().filter(|action| !raised.contains(action.lease.as_str()));
    let pending = Vec::from_iter(pending.cloned());
    let condition =
        format!("(SELECT {is_raised} FROM {leases} l WHERE l.lease_name = v.lease_name)");
    list = list.and_text(actions::insert(link.tables, &pending, &condition));
    match link.write(list.then(read).durable(true)).await {
        // A gap lock on MariaDB, or a locked SQLite file. The caller waits for each lease instead.
        Err(error) if dialect.is_lock_timeout(&error) => Ok(raised),
        response => Ok(decode(&response?)?.raised),
    }
}

#[derive(Default)]
struct FloorState {
    raised: HashSet<String>,
    /// The other leases that are released, with their tokens.
    released: Vec<(String, i64)>,
}

fn decode(response: &Response) -> sqlx::Result<FloorState> {
    let mut found = FloorState::default();
    for row in response.rows_with("is_raised") {
        let lease = row.text("lease_name")?;
        if row.int("is_raised")? == 1 {
            found.raised.insert(lease);
        } else if row.int("until_us")? == 0 {
            found.released.push((lease, row.int("fence_token")?));
        }
    }
    Ok(found)
}
