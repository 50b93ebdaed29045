//! Chooses the occurrence of a schedule that runs next, and those that are passed over.

use super::{
    Chosen, Idle, Plan, Rules, Step,
    checkpoint::{DISMISSED, Entry, LISTED, Status},
    draft::Draft,
    exhausted,
    periods::MISSED,
    snapshot::{Completion, Snapshot},
};
use crate::{
    error::Error,
    model::{
        schedule::Schedule,
        status_names::UnfinishedCause::{self, GivenUp, Missed, Retired, TooLate},
        work::Required,
    },
};

pub(crate) fn plan_schedule(
    snapshot: &Snapshot,
    rules: Rules<'_>,
    schedule: &Schedule,
) -> Result<Plan, Error> {
    if snapshot.is_running() {
        return Ok(Plan::confirm());
    }
    let (mut draft, state) = (Draft::load(snapshot)?, snapshot.state.as_ref());
    let was_open = draft.current().is_some_and(|entry| entry.status == Status::Open);
    let has_new_rules = draft.apply(rules, schedule);
    let is_registered = !has_new_rules
        && state.is_some_and(|it| it.next_at.is_some() && it.schedule == draft.update.schedule);
    let possible_names = draft.possible_names(rules, schedule);
    let is_reset = draft.resume(rules, schedule, is_registered);
    draft.switch_to(schedule, rules);
    draft.record_covered(schedule);
    draft.assign(schedule, rules.policy.catch_up as usize + 1);
    draft.review(rules);
    draft.checkpoint.settle(snapshot.now);

    let needs_lock = was_open
        && snapshot.may_still_commit()
        && draft.current().is_none_or(|entry| entry.status != Status::Open);
    let registration = (!is_registered && !needs_lock).then(|| draft.finish(Some(schedule), None));
    // Another name of the job may have had the lease since.
    let is_taken_back = state.zip(snapshot.lease.as_ref()).is_some_and(|(state, lease)| {
        let may_have_run =
            |it: &Entry| !lease.owner.is_empty() || Some(it.times.at) < rules.listed_at;
        state.owner.as_ref() != Some(&lease.owner) && draft.checkpoint.open().any(may_have_run)
    });
    // A request may have completed an occurrence of the backlog, or a twin may have closed it.
    let is_unusual = is_reset
        || is_taken_back
        || !is_registered
        || !draft.update.skips.is_empty()
        || state.is_some_and(|state| state.backlog > 0)
        || draft.checkpoint.open().any(|entry| entry.attempts > 0 && entry.time <= snapshot.now);
    let step = draft.choose(rules, schedule);
    let update = match &step {
        Step::Start { occurrence: Some(it), .. } => draft.finish(Some(schedule), Some(&it.key)),
        _ if needs_lock => return Ok(Plan::confirm()),
        _ => draft.finish(Some(schedule), None),
    };
    let is_changed = !is_registered
        || update.clears_attempts
        || update.reopened.is_some()
        || update.skips.len() + update.unlisted.len() > 0
        || state.is_some_and(|it| (it.next_at, it.backlog) != (update.next_at, update.backlog));
    // So may it one that was passed over, which puts the job back on track.
    let is_late = matches!(step, Step::Wait { .. }) && update.next_at <= Some(snapshot.now);
    let needs_completions = (is_unusual || is_late) && snapshot.lease.is_some();
    Ok(Plan { step, update, is_changed, registration, needs_completions, possible_names })
}

impl Draft<'_> {
    /// Stores the job's options, for plans that are made without them. Returns whether one is new.
    fn apply(&mut self, rules: Rules<'_>, schedule: &Schedule) -> bool {
        let (checkpoint, policy) = (&mut self.checkpoint, rules.policy);
        let required = if policy.required.is_on() { policy.required } else { Required::No };
        let is_new = (checkpoint.required, checkpoint.starts) != (required, policy.starts);
        (checkpoint.required, checkpoint.starts) = (required, policy.starts);
        (checkpoint.former, checkpoint.waiting) = (None, None);
        checkpoint.has_max_runtime = rules.has_max_runtime;
        self.update.schedule = Some(schedule.text().to_owned());
        // A service may also `run` a job that its scheduler has.
        let was_direct = checkpoint.is_direct;
        checkpoint.is_direct = rules.listed_at.is_none()
            && (was_direct || rules.is_repeated || self.snapshot.state.is_none());
        is_new || (was_direct && !checkpoint.is_direct)
    }

    /// Finds where a job continues that is new, was retired, or whose clock was corrected. Returns
    /// whether it has reopened something.
    fn resume(&mut self, rules: Rules<'_>, schedule: &Schedule, is_registered: bool) -> bool {
        // A new `every` job runs at once. A new `cron` job waits for its first occurrence.
        let current = schedule.interval().and_then(|_| schedule.latest(self.now));
        let start = current.as_ref().map_or(self.now, |it| it.at - 1);
        let starts = Some(rules.policy.starts).filter(|starts| (1..=self.now).contains(starts));
        self.meet_twins();
        if self.snapshot.state.is_none() {
            self.start_after(start);
        }
        self.continue_other_name(rules, schedule, is_registered);
        let is_reset = self.rewind(schedule, start);
        if let Some(starts) = starts.filter(|_| self.checkpoint.frontier().is_none())
            && starts <= self.checkpoint.settled_at
        {
            self.start_after(starts - 1);
            self.checkpoint.on_track_at = start;
        }
        // A job that `run` starts has not been away if only its latest occurrence has passed.
        let untried = self.checkpoint.open().find(|it| it.attempts == 0).map(|it| it.times.at);
        let next = untried.or(self.checkpoint.first_unassigned(schedule).map(|it| it.at));
        let next = next.filter(|at| schedule.after(*at).is_none_or(|it| it.at > self.now));
        self.revive(rules.listed_at.unwrap_or(next.unwrap_or(i64::MAX).min(start + 1)));

        // Deleting the record of an `every` job's current period repeats that period.
        let current = current.filter(|it| it.at > self.checkpoint.settled_at);
        let deleted = current.filter(|it| self.snapshot.completion(&it.key).is_none());
        match deleted.and_then(|it| self.checkpoint.entry_mut(&it.key)) {
            Some(entry) if entry.status == Status::Done => {
                *entry = Entry::new(schedule, &entry.key, entry.times);
                true
            }
            _ => is_reset,
        }
    }

    /// Why this occurrence must not be tried, if `later` ones are due.
    fn objection(
        &self,
        entry: &Entry,
        later: usize,
        rules: Rules<'_>,
    ) -> Option<(UnfinishedCause, String)> {
        let is_outdated = match entry.times.is_empty() {
            true => entry.times.next <= self.now,
            false => later > rules.policy.catch_up as usize,
        };
        let delay = u128::try_from(self.now - entry.times.at).unwrap_or(0);
        let deadline = rules.policy.start_within.filter(|limit| delay > limit.as_micros());
        if entry.attempts == 0 && entry.times.at < self.checkpoint.resumed_at {
            return Some((Retired, "an operator had retired the job".into()));
        }
        match (is_outdated, deadline) {
            (true, _) if entry.attempts == 0 => Some((Missed, MISSED.into())),
            (true, _) => Some((GivenUp, "it was still failing when a later one was due".into())),
            (_, Some(limit)) => Some((TooLate, format!("`start_within` ({limit:?}) has passed"))),
            _ => None,
        }
    }

    /// Passes over the occurrences that may no longer run. Reopens those that may again: after
    /// `max_attempts` was raised, and for `run`.
    fn review(&mut self, rules: Rules<'_>) {
        let has_period = |entry: &&Entry| !entry.times.is_empty();
        let mut later = self.checkpoint.entries.iter().filter(has_period).count();
        for at in 0..self.checkpoint.entries.len() {
            let entry = &self.checkpoint.entries[at];
            later -= usize::from(has_period(&entry));
            if matches!(entry.status, Status::Done | Status::Moved) {
                continue;
            }
            let (objection, attempts) = (self.objection(entry, later, rules), entry.attempts);
            let is_exhausted = rules.is_exhausted(attempts);
            let may_reopen = objection.is_none()
                && (!is_exhausted || !rules.backs_off)
                && entry.token != DISMISSED
                && entry.times.at > self.checkpoint.settled_at;
            match objection.or_else(|| is_exhausted.then(|| (GivenUp, exhausted(attempts)))) {
                Some((cause, why)) if entry.status == Status::Open => {
                    self.pass_over(at, cause, &why)
                }
                _ => {}
            }
            if may_reopen {
                self.checkpoint.entries[at].status = Status::Open;
            }
        }
    }

    /// Prefers the fewest attempts, so that a failing occurrence does not block later ones.
    fn choose(&mut self, rules: Rules<'_>, schedule: &Schedule) -> Step {
        let (now, checkpoint) = (self.now, &mut self.checkpoint);
        let open = checkpoint.entries.iter_mut().filter(|entry| entry.status == Status::Open);
        let ready = open.filter(|entry| !rules.backs_off || entry.time <= now);
        if let Some(entry) = ready.min_by_key(|entry| (entry.attempts, entry.times.at)) {
            entry.attempts = entry.attempts.saturating_add(1);
            let Entry { key, times, attempts, token, .. } = entry.clone();
            let (previous_key, is_listed) = (checkpoint.key_at(times.previous), token == LISTED);
            let occurrence = Some(Chosen { key, times, previous_key, is_listed });
            return Step::Start { attempt: attempts, occurrence };
        }
        let retry = checkpoint.open().map(|entry| entry.time).min();
        let current = schedule.latest(now).and_then(|it| checkpoint.entry(&it.key));
        let current = current.filter(|it| it.status != Status::Moved).or(checkpoint.latest());
        let done = checkpoint.entries.iter().filter(|entry| entry.status == Status::Done);
        let done = done.min_by_key(|it| (Some(*it) != current, it.times.at > now, -it.times.at));
        let why = match done {
            _ if retry.is_some() => Idle::Backoff,
            _ if current.is_some_and(|entry| entry.status == Status::GivenUp) => Idle::GivenUp,
            Some(Entry { key, token, time, .. }) => {
                Idle::Done(Completion { key: key.clone(), token: *token, done_at: *time })
            }
            None => Idle::NotDue,
        };
        let upcoming = checkpoint.first_unassigned(schedule).map(|it| it.at);
        Step::Wait { until: retry.into_iter().chain(upcoming).min(), why }
    }
}
