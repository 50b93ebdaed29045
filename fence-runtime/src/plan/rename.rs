//! Decides where a job continues that has run under another name. It takes over the periods of that
//! name, so the rules for downtime, edits and retirement apply as if it had kept it.

use super::{
    Rules,
    aliases::Alias,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    periods::SHARED_KEY,
    twins::Twin,
};
use crate::model::schedule::{Occurrence, Schedule};

/// The name with the highest rank has had the job last.
fn rank(checkpoint: &Checkpoint, is_retired: bool) -> impl Ord + use<> {
    let used_at = checkpoint.used_at().filter(|_| is_retired);
    (
        checkpoint.frontier(),
        checkpoint.listed_at,
        !is_retired,
        used_at,
        checkpoint.retired_at.is_none(),
    )
}

impl Checkpoint {
    /// The latest time at which a replica is known to have had the job under this name.
    fn used_at(&self) -> Option<i64> {
        self.left_at.max(self.since)
    }

    /// Whether this name had left its list before the other one was last used.
    fn left_before(&self, other: &Self) -> bool {
        match self.left_at {
            Some(at) => Some(at) < other.used_at(),
            // Older releases do not store the time.
            None => self.frontier() < other.frontier(),
        }
    }

    fn has_succeeded_after(&self, other: &Self) -> bool {
        let mut done = self.entries.iter().filter(|it| it.status == Status::Done);
        done.any(|it| Some(it.times.at) > other.frontier())
    }

    /// Whether this name has assigned the other one's latest occurrence.
    fn continues(&self, other: &Self) -> bool {
        other.spans.last().is_some_and(|last| {
            let mut spans = self.spans.iter().filter(|it| it.schedule == last.schedule);
            spans.any(|it| (it.first..=it.last).contains(&last.last))
        })
    }
}

impl Draft<'_> {
    /// A job that is new, returns from retirement, or has a new schedule or new options looks for
    /// its names. One that `is_registered` follows only its aliases.
    pub(super) fn continue_other_name(
        &mut self,
        rules: Rules<'_>,
        schedule: &Schedule,
        is_registered: bool,
    ) {
        let is_new = self.is_new();
        let registered_at = self.snapshot.state.as_ref().map(|_| self.checkpoint.settled_at);
        let rejected_at = registered_at.filter(|_| is_new && !self.is_retired);
        let names =
            self.other_jobs().filter_map(|it| self.as_name(it, rules, schedule, is_registered));
        let mut names = Vec::from_iter(names);
        self.update_aliases(&names, rules, schedule);
        let retired_at = self.retired_at(&names, rules, schedule);
        if self.is_retired || is_new {
            self.checkpoint.retired_at = retired_at;
        }
        let own = (!is_new).then(|| rank(&self.checkpoint, self.is_retired));
        let rank = |twin: &Twin| rank(&twin.checkpoint, twin.is_retired);
        names.retain(|(it, schedule)| Some(rank(it)) > own && !self.is_outdated(it, schedule));
        names.sort_by_key(|(it, _)| (rank(it), it.checkpoint.due_after()));
        if let Some((mut twin, stored)) = names.pop() {
            if Some(stored.text()) == twin.checkpoint.newer.as_deref() {
                twin.checkpoint.take_newer();
            }
            if is_registered {
                self.warn_of_sharing(&twin, schedule);
                if stored.text() != schedule.text() {
                    // A name that never gets a period must become overdue.
                    twin.checkpoint.on_track_at = self.checkpoint.on_track_at;
                }
            }
            self.stored = Some(stored);
            if !twin.is_retired && (is_new || self.is_retired) {
                // A replica has undone this retirement. It counts if the tenant leaves soon.
                let left_at = self.checkpoint.left_at;
                self.checkpoint.retired_at =
                    twin.checkpoint.retired_at.filter(|at| Some(*at) > left_at);
            }
            self.is_retired = twin.is_retired && (is_new || self.is_retired);
            self.take_over(twin.checkpoint, retired_at.is_some());
            if let Some(time) = rejected_at {
                self.revive(time);
                self.is_retired = false;
            }
        } else if let Some(done) = self.newest_done(schedule).filter(|_| registered_at.is_none()) {
            self.continue_after(schedule, &done);
        }
    }

    /// Two names that are both in use may be two jobs, which then take each other's work.
    fn warn_of_sharing(&mut self, Twin { job, checkpoint, .. }: &Twin, schedule: &Schedule) {
        let known = self.checkpoint.frontier();
        let done = checkpoint.entries.iter().filter(|it| it.status == Status::Done);
        for entry in done.filter(|it| Some(it.times.at) > known) {
            if entry.schedule != schedule.text() {
                let why = format!(
                    "the job `{job}` has completed this period. Unless that is another name of \
                     this job, give one of them a lease of its own"
                );
                self.skip(entry, 0, &why);
            } else if schedule.interval().is_none() {
                self.skip(entry, 0, SHARED_KEY);
            }
        }
    }

    /// For a name that is being retired: returns whether another name of the job owes the periods
    /// that are due. If none does, this one continues the furthest.
    pub(super) fn leave_to_alias(&mut self, job: &str) -> bool {
        let Some(stored) = &self.stored else { return false };
        let (own, checkpoint) = (Alias::new(job, stored.text()), &self.checkpoint);
        // After a rollback, or an edit that was undone, an alias has an outdated schedule.
        let has_moved = |it: &Twin| {
            (checkpoint.has_had(&it.job) || it.checkpoint.has_had(job))
                && (checkpoint.spans.is_empty() || it.checkpoint.continues(checkpoint))
        };
        let is_name = |it: &Twin| checkpoint.is_alias(&own, it) || has_moved(it);
        let names = Vec::from_iter(self.other_jobs().filter(is_name));
        let progress = |it: &Checkpoint| (it.frontier(), it.listed_at);
        let mut live = names.iter().filter(|it| !it.is_retired && it.schedule != own.schedule);
        if live.any(|it| progress(&it.checkpoint) >= progress(checkpoint)) {
            return true;
        }
        let ahead = names.into_iter().filter(|it| progress(&it.checkpoint) > progress(checkpoint));
        if let Some(twin) = ahead.max_by_key(|it| rank(&it.checkpoint, it.is_retired)) {
            let schedule = Schedule::parse(&twin.schedule).ok();
            let next = schedule.as_ref().and_then(|it| twin.checkpoint.first_unassigned(it));
            if twin.is_retired && next.is_some_and(|it| it.at > self.now) {
                return true;
            }
            self.meet_twins();
            self.stored = schedule;
            self.update.schedule = Some(twin.schedule);
            self.take_over(twin.checkpoint, false);
        }
        false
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

    /// A job that was only rejected so far has a row, but has never had a schedule.
    pub(super) fn is_new(&self) -> bool {
        self.stored.is_none() && self.checkpoint.spans.is_empty()
    }

    /// When an operator retired the job, which leaves a gap. Retiring a former name does not: each
    /// name must be retired, or must have left before one that is.
    fn retired_at(
        &self,
        others: &[(Twin, Schedule)],
        rules: Rules<'_>,
        schedule: &Schedule,
    ) -> Option<i64> {
        let names = others.iter().filter(|(it, _)| it.is_retired).map(|(it, _)| &it.checkpoint);
        let names = Vec::from_iter(names.chain(self.is_retired.then_some(&self.checkpoint)));
        let is_in_use = |it: &Twin| {
            !it.is_retired && !names.iter().any(|name| name.has_succeeded_after(&it.checkpoint))
        };
        if !(self.is_retired || self.is_new()) || others.iter().any(|(it, _)| is_in_use(it)) {
            return None;
        }
        let (retired, left): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|it| it.retired_at.is_some());
        if !left.iter().all(|name| retired.iter().any(|it| name.left_before(it))) {
            return None;
        }
        let own = self.snapshot.completions.iter().filter(|it| schedule.find(&it.key).is_some());
        let done_at = own.map(|it| it.done_at).max();
        let has_rested = retired.iter().any(|it| it.retired_at.max(it.left_at) > done_at);
        // Under `run`, a name is usually retired before the one that replaces it is called.
        let counts = match rules.listed_at {
            Some(_) => self.is_retired || has_rested,
            None => {
                self.is_retired
                    && !retired.iter().any(|it| it.has_succeeded_after(&self.checkpoint))
            }
        };
        retired.iter().filter_map(|it| it.retired_at).max().filter(|_| counts)
    }

    /// Returns the job with its schedule if it is another name of this one. It must share this
    /// one's keys or be known as renamed. It also needs a common past, because a job may just move
    /// to another's time.
    fn as_name(
        &self,
        other: Twin,
        rules: Rules<'_>,
        schedule: &Schedule,
        is_registered: bool,
    ) -> Option<(Twin, Schedule)> {
        let (own, theirs) = (&self.checkpoint, &other.checkpoint);
        let stored = match theirs.newer.as_deref() == Some(schedule.text()) {
            true => schedule.clone(),
            false => Schedule::parse(&other.schedule).ok()?,
        };
        let is_neighbour = rules.neighbours.contains(&other.job);
        let alias = Alias::new(&rules.policy.job, schedule.text());
        // A name that took the job over has also taken the time of its latest edit.
        let is_replaced = self.is_former_name() && theirs.listed_at >= own.listed_at;
        let may_follow = is_replaced || schedule.has_keys_of(&stored) || own.shares(&alias, &other);
        if !is_neighbour && may_follow && own.is_alias(&alias, &other) {
            return Some((other, stored));
        }
        let is_renamed = self.snapshot.former_names.iter().any(|it| it.job == other.job)
            || (is_replaced && theirs.continues(own));
        let is_candidate = self.stored.iter().chain([schedule]).any(|it| it.has_keys_of(&stored))
            || (is_renamed && !is_neighbour);
        let is_related = match (own.frontier(), &self.stored) {
            _ if theirs.has_had(&rules.policy.job) && schedule.has_keys_of(&stored) => true,
            // Retiring a name lists what is due, which can put it ahead of the current one.
            (Some(_), _) if self.is_retired && !own.has_succeeded_after(theirs) => {
                theirs.continues(own) || own.continues(theirs) || theirs.spans.is_empty()
            }
            (Some(_), _) => theirs.continues(own),
            (None, Some(stored)) if !self.is_retired => {
                theirs.spans.iter().any(|it| it.schedule == stored.text())
            }
            // Nothing is due that it could lose.
            (None, _) => true,
        };
        (!is_registered && is_candidate && is_related).then_some((other, stored))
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
        (own.on_track_at, own.listed_at) = (twin.on_track_at, twin.listed_at);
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
