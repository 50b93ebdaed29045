//! Why no scheduler would carry out a request for a schedule row `s` or a work row `w`.

use super::{Clock, IS_DISABLED, IS_RETIRED, is_paused};
use crate::{
    base::model::status_names::Obstacle,
    db::{Row, Tables},
};

/// The [`Obstacle`] to requests for `s`, or -1.
pub(crate) fn schedule_obstacle(tables: &Tables, clock: &Clock) -> String {
    use Obstacle::{Disabled, NoScheduler, Paused, Rejected, Retired};
    let [disabled, retired, rejected, direct, paused] =
        [Disabled, Retired, Rejected, NoScheduler, Paused].map(|it| it as u8);
    format!(
        "CASE WHEN {IS_DISABLED} THEN {disabled} \
         WHEN s.state IS NULL OR {IS_RETIRED} THEN {retired} \
         WHEN s.state <> 'active' THEN {rejected} WHEN s.has_scheduler = 0 THEN {direct} \
         WHEN {} THEN {paused} ELSE -1 END",
        is_paused(tables, clock, "s")
    )
}

/// The same for `w`.
pub(crate) fn work_obstacle(tables: &Tables, clock: &Clock) -> String {
    let [conflict, once, paused] =
        [Obstacle::Conflict, Obstacle::Once, Obstacle::Paused].map(|it| it as u8);
    format!(
        "CASE WHEN w.kind = 'conflict' THEN {conflict} \
         WHEN w.schedule_id IS NOT NULL THEN {} WHEN w.has_scheduler = 0 THEN {once} \
         WHEN {} THEN {paused} ELSE -1 END",
        schedule_obstacle(tables, clock),
        is_paused(tables, clock, "w")
    )
}

pub(crate) fn decode_obstacle(row: &Row) -> Result<Option<Obstacle>, sqlx::Error> {
    let number = row.int("obstacle")?;
    Ok(Obstacle::ALL.iter().copied().find(|it| *it as i64 == number))
}
