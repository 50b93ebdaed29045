//! Finds and stops the retries of work under the other names of its job.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{
    Select, Sql, Tables, Write, columns,
    health::Clock,
    keys,
    status::state_with_leases,
    unfinished::{UnfinishedRow, is_unfinished},
};
use crate::backend::{
    List,
    transitions::{Change, DISMISS_WORK},
    values,
};

/// The lease, the job, the unit and the revision of a state row.
pub(crate) type Item = [String; 4];

/// `once` work with a lease and a unit of these rows that waits for a retry and is not listed.
pub(crate) fn retried_items<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    rows: &[UnfinishedRow],
) -> Select<P, Item> {
    let [leases, units] = [0, 2].map(|part| {
        let distinct = BTreeSet::from_iter(rows.iter().map(|row| row.position[part].clone()));
        keys::<P>(&Vec::from_iter(distinct))
    });
    let sql = format!(
        "SELECT {} FROM {} WHERE s.lease_name IN ({leases}) AND s.unit IN ({units}) \
         AND s.unit LIKE 'work/_%' AND s.retry_at IS NOT NULL \
         AND COALESCE(s.outcome, '') <> 'retired' AND CASE WHEN {} THEN 1 \
            WHEN s.outcome IS NULL AND s.owner_token = l.owner_token AND {} > {} THEN 1 \
            ELSE 0 END = 0",
        columns("s", "lease_name job unit revision"),
        state_with_leases::<P>(tables),
        is_unfinished::<P>(clock),
        P::micros("l.leased_until"),
        clock.now
    );
    Select {
        sql,
        decode: |row| {
            let (lease, job) = (row.text("lease_name")?, row.text("job")?);
            Ok([lease, job, row.text("unit")?, row.text("revision")?])
        },
    }
}

/// Changes only the rows that still have the revision that was read.
pub(crate) fn stop<P: Sql>(items: &[Item], schedules: &[Change]) -> Write<P, ()> {
    let revision = Uuid::new_v4().to_string();
    let items = items.iter().map(|[lease, job, unit, read]| {
        let values =
            values!(lease: lease, job: job, unit: unit, revision: revision, planned_from: read);
        List::of(&[DISMISS_WORK], &values)
    });
    let schedules = schedules.iter().map(|change| change.list(&revision, "", None));
    Write { sql: List::from_iter(items.chain(schedules)).durable(true), decode: |_| Ok(()) }
}
