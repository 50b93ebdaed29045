//! Whether a pause applies to a lease row `l`, a schedule row `s` or a work row `w`.

use super::Clock;
use crate::{admin::sql::join, db::Tables};

pub(crate) fn is_lease_paused(clock: &Clock) -> String {
    clock.pauses.of_all().map_or("l.paused IS NOT NULL", |_| "1 = 1").to_owned()
}

/// One of these names that the job of `row` has, or NULL. `row` is `s` or `w`.
pub(crate) fn name_among<'n>(
    tables: &Tables,
    row: &str,
    names: impl Iterator<Item = &'n String>,
) -> String {
    let names = join(names.map(|name| tables.dialect.key(name)));
    if names.is_empty() {
        return "NULL".to_owned();
    }
    format!(
        "CASE WHEN {row}.job IN ({names}) THEN {row}.job ELSE (SELECT MIN(n.job) FROM {} n \
            WHERE n.lease_name = {row}.lease_name AND n.schedule_id = {row}.schedule_id \
            AND n.job IN ({names})) END",
        tables.names()
    )
}

/// The name under which the job of `row` is paused, or NULL.
pub(crate) fn paused_name(tables: &Tables, clock: &Clock, row: &str) -> String {
    name_among(tables, row, clock.pauses.iter().map(|(job, _)| job))
}

pub(crate) fn is_paused(tables: &Tables, clock: &Clock, row: &str) -> String {
    format!("({} OR {} IS NOT NULL)", is_lease_paused(clock), paused_name(tables, clock, row))
}
