//! Finds the schedules that have two live names. See [`conflict`](crate::work::plan::conflict).

use super::{
    Select, Tables, Write,
    actions::{self, Action},
    any_of,
    health::Clock,
    keys,
    unfinished::Filter,
};
use crate::{db::List, work::plan::snapshot::CLOCK_TOLERANCE};

/// Two names of one schedule row that are both in use.
pub(crate) struct Conflict {
    pub(crate) lease: String,
    pub(crate) schedule_id: i64,
    pub(crate) names: [String; 2],
}

/// The reports `a` and `b` of each conflict, and the name row `c` of `a`. It follows `FROM`.
///
/// The times for which the two have been live overlap by more than the overdue threshold.
fn rows(tables: &Tables, clock: &Clock) -> String {
    let now = clock.now;
    let grace_period = now - clock.overdue_before;
    let latest = now + CLOCK_TOLERANCE;
    format!(
        "{0} a JOIN {0} b ON b.lease_name = a.lease_name AND b.job = a.other_job \
            AND b.other_job = a.job \
         JOIN {1} c ON c.lease_name = a.lease_name AND c.job = a.job \
         WHERE a.job < b.job AND (a.required = 1 OR b.required = 1) \
            AND COALESCE(a.declared, 0) = 0 AND COALESCE(b.declared, 0) = 0 \
            AND a.expires_at > {now} AND a.seen_at <= {latest} \
            AND b.expires_at > {now} AND b.seen_at <= {latest} \
            AND a.seen_at - a.live_since > {grace_period} \
            AND a.seen_at - b.live_since > {grace_period} \
            AND b.seen_at - a.live_since > {grace_period} \
            AND b.seen_at - b.live_since > {grace_period}",
        tables.live_names(),
        tables.names()
    )
}

/// A row if any schedule has two live names.
pub(crate) fn any(tables: &Tables, clock: &Clock) -> Select<()> {
    Select { sql: format!("SELECT 1 FROM {} LIMIT 1", rows(tables, clock)), decode: |_| Ok(()) }
}

/// Whether the schedule row `s` has a conflict.
pub(super) fn is_of_schedule(tables: &Tables, clock: &Clock) -> String {
    if !clock.has_conflicts {
        return "1 = 0".to_owned();
    }
    format!(
        "EXISTS (SELECT 1 FROM {} AND a.lease_name = s.lease_name \
            AND c.schedule_id = s.schedule_id)",
        rows(tables, clock)
    )
}

pub(crate) fn of_leases(tables: &Tables, clock: &Clock, leases: &[String]) -> Select<Conflict> {
    select(
        tables,
        clock,
        &format!("a.lease_name IN ({}) ORDER BY 1, 3, 4", keys(tables.dialect, leases)),
    )
}

/// Up to `limit` conflicts of the filter's leases and job.
pub(crate) fn selected(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Select<Conflict> {
    select(tables, clock, &format!("{} LIMIT {limit}", filter.scope(tables, clock, "c")))
}

fn select(tables: &Tables, clock: &Clock, rest: &str) -> Select<Conflict> {
    let sql = format!(
        "SELECT a.lease_name AS lease_name, c.schedule_id AS schedule_id, a.job AS job, \
            b.job AS other_job FROM {} AND {rest}",
        rows(tables, clock)
    );
    Select {
        sql,
        decode: |row| {
            let names = [row.text("job")?, row.text("other_job")?];
            Ok(Conflict {
                lease: row.text("lease_name")?,
                schedule_id: row.int("schedule_id")?,
                names,
            })
        },
    }
}

/// Deletes the reports of these conflicts. Names that are still live report again.
pub(crate) fn dismiss(tables: &Tables, conflicts: &[Conflict], actions: &[Action]) -> Write {
    let is_selected = any_of(conflicts.iter().map(|it| {
        let names = keys(tables.dialect, &it.names);
        format!(
            "lease_name = {} AND job IN ({names}) AND other_job IN ({names})",
            tables.dialect.key(&it.lease)
        )
    }));
    let delete = format!("DELETE FROM {} WHERE {is_selected}", tables.live_names());
    let sql = List::text(actions::insert(tables, actions, "1 = 1")).and_text(delete);
    Write { sql, decode: |_| Ok(()) }
}
