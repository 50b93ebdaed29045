//! Reads what the primary has stored about `once` work that a scheduler remembers as finished.

use std::sync::Arc;

use crate::{
    base::model::lease::LeaseName,
    db::{Link, List, Row, statements, values},
};

/// `{record_expiry}`: of a completion record `d`. More than about a century counts as no expiry,
/// because PostgreSQL cannot convert `infinity` to a number.
pub(super) const RECORD_EXPIRY: &str = "
    CASE WHEN d.kept_until < {clock} + 3000000000000000 * {microsecond}
        THEN {micros d.kept_until} END AS kept_until_us";

statements! {
    with super::fragments;

    READ_FINISHED = "
        SELECT {now} AS now_us, l.fence_token, d.fence_token AS done_token, {record_expiry}
        FROM (SELECT 1 AS one) one
        LEFT JOIN {leases} l ON l.lease_name = $lease
        LEFT JOIN {done} d ON d.lease_name = $lease AND d.work_key = $key";
}

pub(crate) struct Stored {
    pub(crate) now: i64,
    /// 0 if the lease has no row.
    pub(crate) token: i64,
    /// See [`kept_until`].
    pub(crate) kept_until: Option<i64>,
}

/// One result for each lease and work key, in order. It fails on a standby, which may lag.
pub(crate) async fn read(
    link: &mut Link<'_>,
    units: &[(LeaseName, Option<Arc<str>>)],
) -> sqlx::Result<Vec<Stored>> {
    let values = units.iter().map(|(lease, key)| values!(lease: lease, key: key));
    let list = values.map(|values| List::of(&[READ_FINISHED], &values)).collect();
    link.read_primary(list).await?.rows_with("now_us").map(decode).collect()
}

fn decode(row: &Row) -> sqlx::Result<Stored> {
    Ok(Stored {
        now: row.int("now_us")?,
        token: row.opt_int("fence_token")?.unwrap_or(0),
        kept_until: kept_until(row)?,
    })
}

/// The time before which the completion record is not pruned. `None` if there is no record.
pub(super) fn kept_until(row: &Row) -> sqlx::Result<Option<i64>> {
    let expiry = row.opt_int("kept_until_us")?.unwrap_or(i64::MAX);
    Ok(row.opt_int("done_token")?.map(|_| expiry))
}
