//! What a new schedule makes due. Periods stay as they are, so these rules can move work between
//! occurrences, but neither lose nor repeat it.
//!
//! During a deploy, replicas alternate between two schedules, and each change is an edit. The
//! checkpoint remembers which is newer, because the older one may be the last to be stored.

use super::{
    Rules, Skip,
    checkpoint::{Checkpoint, Entry, Status},
    draft::Draft,
};
use crate::model::{period::Times, schedule::Schedule};

impl Checkpoint {
    /// Returns the schedule that an outdated replica has replaced, and undoes that edit's effect.
    pub(super) fn take_newer(&mut self) -> Option<String> {
        self.edited_at = self.edited_at.min(self.listed_at.unwrap_or(i64::MAX));
        self.newer.take()
    }

    /// The latest occurrence, if it is of another schedule and within half a period of `at`.
    pub(super) fn covering(&self, schedule: &Schedule, at: i64) -> Option<&Entry> {
        let latest = self.latest().filter(|latest| latest.schedule != schedule.text())?;
        let former = Schedule::parse(&latest.schedule);
        let is_near = (at - latest.times.at).abs() < half_period(latest.times, schedule.times(at));
        (is_near && !former.is_ok_and(|it| is_resized(&it, schedule))).then_some(latest)
    }
}

/// Of the shorter of two periods: the one after `former`, and the one of `new` that faces it.
fn half_period(former: Times, new: Times) -> i64 {
    let period = if new.at > former.at { new.at - new.previous } else { new.next - new.at };
    period.min(former.next - former.at) / 2
}

/// Whether both are `every`, with different lengths. The job then runs at once, as a new one does.
fn is_resized(former: &Schedule, schedule: &Schedule) -> bool {
    former.interval().zip(schedule.interval()).is_some_and(|(former, new)| former != new)
}

impl Draft<'_> {
    /// Makes this the job's schedule.
    pub(super) fn switch_to(&mut self, schedule: &Schedule, rules: Rules<'_>) {
        let listed_at = rules.listed_at.map_or(self.now, |at| at.min(self.now));
        let restores = self.checkpoint.newer.as_deref() == Some(schedule.text());
        let is_outdated = !restores
            && self.checkpoint.listed_at.is_some_and(|at| listed_at < at && at <= self.now);
        self.checkpoint.newer.take_if(|_| !is_outdated);
        let Some(former) = self.stored.take().filter(|it| it.text() != schedule.text()) else {
            return;
        };
        if is_outdated {
            // Two outdated replicas would otherwise wake each other for ever.
            let is_first = self.checkpoint.newer.is_none();
            self.checkpoint.newer = is_first.then(|| former.text().to_owned());
        } else {
            self.checkpoint.listed_at = Some(listed_at);
        }
        // This replica has had its schedule all along. One that still has the former assigns its
        // occurrences itself.
        let next = self.checkpoint.first_unassigned(&former);
        let has_ended = next.is_some_and(|it| it.at > listed_at);
        if !has_ended && (self.checkpoint.required.is_on() || !is_resized(&former, schedule)) {
            self.assign(&former, rules.policy.catch_up as usize + 1);
        }
        self.edit(&former, schedule, listed_at);
        self.pass_used_keys(schedule);
    }

    /// After a move to a zone further west, the job waits for new local times, and is not late.
    fn pass_used_keys(&mut self, schedule: &Schedule) {
        let Some(reached) = self.checkpoint.reached(schedule).filter(|at| *at > self.now) else {
            return;
        };
        self.checkpoint.edited_at = reached;
        let first = schedule.after(self.now).filter(|it| it.at < reached);
        if let Some((first, next)) = first.zip(self.checkpoint.first_unassigned(schedule)) {
            let why = format!(
                "the job's former zone has already reached this local time, so the job continues \
                 with {}",
                next.key
            );
            self.update.skips.push(Skip { key: first.key, times: None, attempts: 0, why });
        }
    }

    /// Decides from when the new schedule makes occurrences due.
    fn edit(&mut self, former: &Schedule, schedule: &Schedule, listed_at: i64) {
        let (is_resized, is_required) =
            (is_resized(former, schedule), self.checkpoint.required.is_on());
        let replaced = self.checkpoint.first_unassigned(former).map(|it| former.times(it.at));
        // A replica that had this schedule all along has been waiting for its occurrence.
        self.checkpoint.edited_at = listed_at;
        let Some(latest) = schedule.latest(self.now) else { return };
        let times = schedule.times(latest.at);
        let stands_in = replaced.is_some_and(|it| it.at - times.at <= half_period(it, times));
        if is_resized || stands_in {
            self.checkpoint.edited_at = self.checkpoint.edited_at.min(latest.at - 1);
        }
        let is_inside = self.checkpoint.frontier().is_some_and(|frontier| latest.at <= frontier);
        if is_resized && is_inside && !is_required && self.period_of(&latest.key).is_none() {
            let times = Times { previous: times.at, ..times };
            self.add(schedule, Entry::new(schedule, &latest.key, times), false);
        }
    }

    /// Records once that an occurrence does not run, because one of the former schedule has.
    pub(super) fn record_covered(&mut self, schedule: &Schedule) {
        let Some(former) = self.checkpoint.latest().filter(|it| it.schedule != schedule.text())
        else {
            return;
        };
        let why = format!(
            "it is covered by the occurrence {} of the job's former schedule `{}`. If that is \
             another job, give one of them a different `name`",
            former.key, former.schedule
        );
        let next = schedule.after(former.times.at).filter(|it| it.at <= self.now);
        if let Some(it) = next.or_else(|| schedule.latest(self.now))
            && self.checkpoint.covering(schedule, it.at).is_some()
            && self.period_of(&it.key).is_none()
        {
            let times = Times { previous: it.at, ..schedule.times(it.at) };
            let entry = Entry { status: Status::Moved, ..Entry::new(schedule, &it.key, times) };
            self.skip(&entry, 0, &why);
            self.add(schedule, entry, false);
        }
    }
}
