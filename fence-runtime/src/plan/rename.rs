//! Decides where a job continues that has run under another name. It takes over the periods of that
//! name, so the rules for downtime, edits and retirement apply as if it had kept it.

use super::{
    Rules,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    twins::Twin,
};
use crate::model::schedule::{Occurrence, Schedule};

/// The name with the highest rank has had the job last.
fn rank(checkpoint: &Checkpoint, is_retired: bool) -> (Option<i64>, bool, bool) {
    (checkpoint.frontier(), !is_retired, checkpoint.retired_at.is_none())
}

impl Draft<'_> {
    /// For a job that is new, returns from retirement, or has a new schedule or new options.
    pub(super) fn continue_other_name(&mut self, rules: Rules<'_>, schedule: &Schedule) {
        // A job that was only rejected so far has a row, but has never had a schedule.
        let is_new = self.stored.is_none() && self.checkpoint.spans.is_empty();
        let registered_at = self.snapshot.state.as_ref().map(|_| self.checkpoint.settled_at);
        let mut names =
            Vec::from_iter(self.other_jobs().filter_map(|it| self.as_name(it, schedule)));
        let is_away = self.is_away(&names, is_new, rules, schedule);
        let own = (!is_new).then(|| rank(&self.checkpoint, self.is_retired));
        let rank = |twin: &Twin| rank(&twin.checkpoint, twin.is_retired);
        names.retain(|(it, schedule)| Some(rank(it)) > own && !self.is_outdated(it, schedule));
        names.sort_by_key(|(it, _)| (rank(it), it.checkpoint.due_after()));
        if let Some((mut twin, stored)) = names.pop() {
            if stored.text() != twin.schedule {
                twin.checkpoint.take_newer();
            }
            self.stored = Some(stored);
            self.is_retired = twin.is_retired && (is_new || self.is_retired);
            self.checkpoint.retired_at = twin.checkpoint.retired_at.filter(|_| is_away);
            self.take_over(twin.checkpoint, is_away);
            if let Some(time) = registered_at.filter(|_| is_new) {
                self.revive(time);
                self.is_retired = false;
            }
        } else if let Some(done) = self.newest_done(schedule).filter(|_| registered_at.is_none()) {
            self.continue_after(schedule, &done);
        }
    }

    /// For a name that is being retired with an outdated replica's schedule: restores the newer one
    /// if the job continues with that, so that both names list the same periods.
    pub(super) fn agree_with_new_name(&mut self) {
        let (Some(stored), Some(newer)) = (&self.stored, &self.checkpoint.newer) else { return };
        let is_live =
            |text: &str| self.other_jobs().any(|it| !it.is_retired && it.schedule == text);
        if is_live(newer) && !is_live(stored.text()) {
            self.stored = Schedule::parse(newer).ok();
            self.update.schedule = self.checkpoint.take_newer();
        }
    }

    /// Whether an operator has retired the job under all its names, which leaves a gap.
    fn is_away(
        &self,
        names: &[(Twin, Schedule)],
        is_new: bool,
        rules: Rules<'_>,
        schedule: &Schedule,
    ) -> bool {
        let retired =
            names.iter().map(|(it, _)| it.checkpoint.retired_at.filter(|_| it.is_retired));
        let Some(retired) = retired.collect::<Option<Vec<i64>>>() else { return false };
        if !is_new {
            return self.is_retired && self.checkpoint.retired_at.is_some();
        }
        let own = self.snapshot.completions.iter().filter(|it| schedule.find(&it.key).is_some());
        let done_at = own.map(|it| it.done_at).max();
        // Under `run`, the old name is usually retired before the new one first runs.
        rules.listed_at.is_some() && retired.into_iter().max() > done_at
    }

    /// Returns the job with its schedule if it is another name of this one. It must have this one's
    /// stored or new schedule, and a common past, because a job may just move to another's time.
    fn as_name(&self, other: Twin, schedule: &Schedule) -> Option<(Twin, Schedule)> {
        let newer = other.checkpoint.newer.as_deref();
        let shared = match other.schedule == schedule.text() || newer == Some(schedule.text()) {
            true => schedule,
            false => self.stored.as_ref().filter(|it| it.text() == other.schedule)?,
        };
        let mut spans = other.checkpoint.spans.iter();
        let is_related = match (self.checkpoint.spans.last(), &self.stored) {
            (Some(own), _) => spans
                .any(|it| it.schedule == own.schedule && (it.first..=it.last).contains(&own.last)),
            (None, Some(stored)) if !self.is_retired => {
                spans.any(|it| it.schedule == stored.text())
            }
            // Nothing is due that it could lose.
            (None, _) => true,
        };
        is_related.then(|| (other, shared.clone()))
    }

    /// A release without this state, or a name whose state was deleted, has come further.
    fn is_outdated(&self, twin: &Twin, schedule: &Schedule) -> bool {
        let next = twin.checkpoint.first_unassigned(schedule);
        next.zip(self.newest_done(schedule)).is_some_and(|(next, done)| next.at <= done.at)
    }

    fn newest_done(&self, schedule: &Schedule) -> Option<Occurrence> {
        let done = self.snapshot.completions.iter().filter_map(|it| schedule.find(&it.key));
        done.filter(|it| it.at <= self.now).max_by_key(|it| it.at)
    }

    /// Keeps the job's own entries, which may have steps or be listed.
    fn take_over(&mut self, twin: Checkpoint, is_away: bool) {
        let (frontier, own) = (twin.frontier(), &mut self.checkpoint);
        let (known, start) = (own.frontier(), twin.spans.first().map(|span| span.previous));
        own.spans.retain(|span| Some(span.last) <= start);
        twin.spans.into_iter().for_each(|span| own.extend(span, false));
        (own.gaps, own.early) = (twin.gaps, twin.early);
        (own.edited_at, own.resumed_at) = (twin.edited_at, twin.resumed_at);
        own.on_track_at = twin.on_track_at;
        if known.is_none() {
            (own.settled_at, own.settled_key) = (twin.settled_at, twin.settled_key);
        }
        for entry in twin.entries.into_iter().filter(|it| Some(it.times.at) > known) {
            let is_closed = match entry.status {
                Status::Open => is_away && entry.token == LISTED,
                _ => entry.token != 0 || entry.times.at <= twin.settled_at,
            };
            let (status, time, token) = match entry.status {
                Status::Done | Status::Moved => (entry.status, entry.time, entry.token),
                _ if is_closed => (Status::GivenUp, 0, DISMISSED),
                _ => (Status::Open, 0, 0),
            };
            let keeps_attempts = entry.status == Status::Open && Some(entry.times.at) != frontier;
            let mut entry = Entry { status, time, token, has_steps: false, ..entry };
            // Earlier periods keep theirs, because they may be listed without another attempt.
            if !keeps_attempts {
                (entry.attempts, entry.error) = (0, None);
            }
            let at = self.checkpoint.insert(entry);
            self.leave_to_twin(at);
        }
    }

    /// For a job whose earlier runs have left only completion records.
    fn continue_after(&mut self, schedule: &Schedule, done: &Occurrence) {
        let own = &mut self.checkpoint;
        (own.settled_at, own.gaps, own.on_track_at) = (done.at - 1, Vec::new(), self.now);
        self.add(schedule, Entry::new(schedule, &done.key, schedule.times(done.at)), false);
    }
}
