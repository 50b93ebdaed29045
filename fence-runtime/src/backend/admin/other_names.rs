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

pub(crate) struct Item {
    /// The lease, the job and the unit.
    pub(crate) position: [String; 3],
    revision: String,
    pub(crate) is_running: bool,
}

/// `once` work with a lease and a unit of these rows that is still tried and is not listed.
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
        "SELECT {}, CASE WHEN s.outcome IS NULL AND s.owner_token = l.owner_token AND {} > {} \
            THEN s.attempts END AS running \
         FROM {} WHERE s.lease_name IN ({leases}) AND s.unit IN ({units}) \
         AND s.unit LIKE 'work/_%' AND s.retry_at IS NOT NULL \
         AND COALESCE(s.outcome, '') <> 'retired' AND CASE WHEN {} THEN 1 ELSE 0 END = 0",
        columns("s", "lease_name job unit revision"),
        P::micros("l.leased_until"),
        clock.now,
        state_with_leases::<P>(tables),
        is_unfinished::<P>(clock),
    );
    Select {
        sql,
        decode: |row| {
            Ok(Item {
                position: [row.text("lease_name")?, row.text("job")?, row.text("unit")?],
                revision: row.text("revision")?,
                is_running: row.opt_int("running")?.is_some(),
            })
        },
    }
}

/// Changes only the rows that still have the revision that was read.
pub(crate) fn stop<P: Sql>(items: &[Item], schedules: &[Change]) -> Write<P, ()> {
    let revision = Uuid::new_v4().to_string();
    let items =
        items.iter().map(|Item { position: [lease, job, unit], revision: read, .. }| {
            let values =
                values!(lease: lease, job: job, unit: unit, revision: revision, planned_from: read);
            List::of(&[DISMISS_WORK], &values)
        });
    let schedules = schedules.iter().map(|change| change.list(&revision, "", None));
    Write { sql: List::from_iter(items.chain(schedules)).durable(true), decode: |_| Ok(()) }
}
