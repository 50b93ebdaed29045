//! The rules of [`Health`], as SQL over a lease row `l`, a schedule row `s` and a work row `w`.
//!
//! They use only stored columns and the database's clock, so they hold when no replica is running.
//! A row has the first health that applies, and a lease has the most urgent one of all its rows.
//!
//! | health | cause | function |
//! |---|---|---|
//! | given up | the work is no longer tried | `work::is_given_up` |
//! | overdue | two live names share a schedule | `conflicts::is_of_schedule` |
//! | | a period has not started, or two had no success | `schedules::is_late` |
//! | | a run lasts too long | `work::is_hung` |
//! | | `once` work makes no progress | `work::has_passed_deadline` |
//! | | a period or a request keeps being postponed | `work::keeps_being_postponed` |
//! | | a required period keeps failing | `work::period_keeps_failing` |
//! | | a continuous job does not stay up | `work::is_down` |
//! | | the retry of a period is late | `work::is_retry_late` |
//! | | nothing retries required work | `work::is_abandoned` |
//! | | the lease was renewed while the clock was ahead | `leases::is_stuck` |
//! | failing | an attempt has failed | `work::is_failing` |
//! | | one crash has dropped a period, and the next one runs | `work::is_being_repaired` |
//! | | a run has failed that no work row reports | `leases::of_lease` |
//! | | the job is invalid | `schedules::of_schedule` |
//! | paused | the lease, the job or everything is paused | `pauses::is_paused` |
//! | running | a run holds the lease | `leases::by_lease`, `attempt::Attempt` |
//!
//! Put a subquery over a lease's other work rows behind a `CASE`. MySQL evaluates the rest of an
//! `AND` after a NULL, and after a long incident that takes quadratic time.

use super::{Row, invalid};
use crate::base::model::{pauses::Pauses, status_names::Health};

pub(super) mod age;
mod attempt;
mod leases;
mod obstacles;
mod pauses;
mod schedules;
mod work;

pub(super) use self::{
    leases::{has_failed, is_held, is_notable_lease, lease_of, name_unless_finished, of_lease},
    obstacles::{decode_obstacle, schedule_obstacle, work_obstacle},
    pauses::{is_lease_paused, is_paused, name_among, paused_name},
    schedules::{is_notable_schedule, of_schedule, schedules},
    work::{Work, is_not_done, is_shown, of_work, work},
};

/// The moment that a report describes.
#[derive(Clone)]
pub(crate) struct Clock {
    pub(crate) now: i64,
    pub(crate) overdue_before: i64,
    /// A scheduled run without `max_runtime` that started before this counts as hung.
    pub(crate) hung_before: i64,
    pub(crate) pauses: Pauses,
    /// Some schedule has two live names. Otherwise queries leave that table out.
    pub(crate) has_conflicts: bool,
    /// Some schedule has the option `delay`.
    pub(crate) has_delays: bool,
}

pub(super) const GIVEN_UP: u8 = Health::GivenUp as u8;
pub(super) const OVERDUE: u8 = Health::Overdue as u8;
pub(super) const FAILING: u8 = Health::Failing as u8;
const PAUSED: u8 = Health::Paused as u8;
const RUNNING: u8 = Health::Running as u8;
pub(super) const OK: u8 = Health::Ok as u8;

/// No replica is expected to run `s`, which includes a disabled job.
pub(super) const IS_RETIRED: &str = "s.state IN ('left', 'retired')";
pub(super) const IS_DISABLED: &str = "(s.state = 'retired' AND s.delay = 'disabled')";
/// It is retired, and not only disabled. Reports call only these jobs retired.
pub(super) const IS_REMOVED: &str =
    "(s.state = 'left' OR s.state = 'retired' AND COALESCE(s.delay, '') <> 'disabled')";

pub(super) fn decode(row: &Row) -> Result<Health, sqlx::Error> {
    let rank = row.int("health")?;
    Health::ALL.iter().copied().find(|it| *it as i64 == rank).ok_or_else(|| invalid("health"))
}
