//! The server sessions whose open fenced transactions block the takeover of an expired lease, or
//! on MariaDB the acquire of a neighboring one.

use tracing::{debug, warn};

use super::leases::lease_in;
use crate::{
    base::{limits::LONGEST_NOTE, model::lease::LeaseName, text::excerpt},
    db::{LeaseRow, Link, List, values},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::backend::store::blockers";

/// Returns the IDs of the blocking sessions, each with the name of its lease.
pub(crate) async fn find(
    link: &mut Link<'_>,
    leases: &[LeaseRow],
) -> sqlx::Result<Vec<(String, i64)>> {
    let Some(find) = link.dialect().find_blockers() else { return Ok(Vec::new()) };
    let owners = Vec::from_iter(leases.iter().map(|lease| lease.owner.as_str()));
    let response = link.read(List::of(&[find], &values!(owners: owners.join(":")))).await?;
    let mut found = Vec::new();
    for row in response.rows_with("session") {
        let owner = row.text("owner")?;
        if let Some(lease) = leases.iter().find(|lease| lease.owner == owner) {
            found.push((lease.name.clone(), row.int("session")?));
        }
    }
    Ok(found)
}

/// Ends the blocking sessions that wait for their client in the middle of a statement, as in
/// `COPY FROM STDIN`. The server's idle timeout does not apply to them.
pub(crate) async fn end_stalled(link: &mut Link<'_>, lease: &str) -> sqlx::Result<()> {
    let dialect = link.dialect();
    let statements = dialect.end_stalled(link.tables);
    if statements.is_empty() {
        return Ok(());
    }
    match link.write(List::of(statements, &values!(lease: lease))).await {
        Ok(response) => {
            for row in response.rows_with("session") {
                let session = row.int("session")?;
                warn!(
                    target: TARGET,
                    lease, session,
                    "ended a stalled session that blocked the takeover"
                );
            }
            Ok(())
        }
        // Usually a missing privilege. The status names the session, for an operator to end it.
        Err(error @ sqlx::Error::Database(_)) if !dialect.is_disconnect(&error) => {
            debug!(
                target: TARGET,
                lease, %error,
                "could not end a stalled session that blocks the takeover"
            );
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Describes the gap lock that has made a write of this lease's row fail. Returns any other error.
pub(crate) async fn explain_gap_lock(
    link: &mut Link<'_>,
    lease: &LeaseName,
    error: sqlx::Error,
) -> sqlx::Result<String> {
    let dialect = link.dialect();
    let Some(find) = dialect.find_gap_owner().filter(|_| dialect.may_be_gap_lock(&error)) else {
        return Err(error);
    };
    let next = lease_in(&link.read(List::of(&[find], &values!(lease: lease))).await?)?;
    let owner = next.filter(|row| row.leased_until_us > 0 || row.may_be_blocked()).ok_or(error)?;
    Ok(format!(
        "a transaction of lease {:?}, held by {:?}, has probably locked the gap before that name, \
         as MariaDB does above READ COMMITTED. Retry when it has ended",
        owner.name,
        excerpt(&owner.holder, LONGEST_NOTE)
    ))
}
