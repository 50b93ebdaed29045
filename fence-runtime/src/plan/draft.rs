//! A schedule's state while a plan changes it.

use super::{
    INVALID, RULES, Skip, Update,
    checkpoint::{Checkpoint, DISMISSED, Entry, LISTED, Status},
    clock_jump::BEFORE_REGISTRATION,
    snapshot::{Completion, Snapshot, State, Unit},
    twins::Twin,
    unfinished::Owed,
};
use crate::{
    error::{Error, ErrorKind},
    limits::LONGEST_NOTE,
    model::{run_end::outcome::LOST, schedule::Schedule, status_names::UnfinishedCause},
    text::first_line,
};

/// The keys that a schedule still tries, and whether it has used steps for each. The stored
/// checkpoint alone does not tell, because it can show a completed occurrence as open.
pub(crate) fn tried_keys(snapshot: &Snapshot) -> Result<Vec<(String, bool)>, Error> {
    let checkpoint = Draft::load(snapshot)?.checkpoint;
    let tried = checkpoint.open().filter(|entry| entry.token != LISTED);
    Ok(tried.map(|entry| (entry.key.clone(), entry.has_steps)).collect())
}

pub(super) struct Draft<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) now: i64,
    pub(super) checkpoint: Checkpoint,
    /// The last valid schedule, unless this build cannot read it.
    pub(super) stored: Option<Schedule>,
    /// The job has left its list or an operator has retired it, and it has not been revived.
    pub(super) is_retired: bool,
    /// See [`twins`](super::twins).
    pub(super) twins: Vec<Twin>,
    pub(super) update: Update,
}

impl<'a> Draft<'a> {
    /// The stored state, with the end of its latest attempt and the known completions applied.
    pub(super) fn load(snapshot: &'a Snapshot) -> Result<Self, Error> {
        let (checkpoint, twins, update) = Default::default();
        let is_retired = snapshot.state.as_ref().is_some_and(|state| state.next_at.is_none());
        let mut draft = Self {
            snapshot,
            now: snapshot.now,
            checkpoint,
            stored: None,
            is_retired,
            twins,
            update,
        };
        let Some(state) = &snapshot.state else {
            draft.start_after(snapshot.now);
            return Ok(draft);
        };
        let settled = || format!("settled {} ", state.settled_at.unwrap_or(snapshot.now));
        let text = state.checkpoint.clone().unwrap_or_else(settled);
        draft.checkpoint = Checkpoint::parse(&text).ok_or_else(|| {
            let message = "the job's `checkpoint` in fenced_job_state is damaged. Delete that row \
                           to resume after the newest completion record";
            Error::new(ErrorKind::Schema, message)
        })?;
        let valid = state.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
        let valid = valid.or(draft.checkpoint.former.as_ref());
        draft.stored = valid.and_then(|text| Schedule::parse(text).ok());
        draft.update.schedule = state.schedule.clone();
        (draft.update.skipped, draft.update.given_up) =
            (state.skipped.clone(), state.given_up.clone());
        draft.apply_results(state);
        if !text.contains(RULES) {
            draft.checkpoint.adopt(draft.stored.as_ref(), snapshot.now);
        }
        Ok(draft)
    }

    /// For a job that has no periods yet.
    pub(super) fn start_after(&mut self, time: i64) {
        (self.checkpoint.settled_at, self.checkpoint.on_track_at) = (time, time);
        self.checkpoint.gaps = vec![(BEFORE_REGISTRATION, time + 1)];
    }

    fn apply_results(&mut self, state: &State) {
        for at in 0..self.checkpoint.entries.len() {
            let entry = &mut self.checkpoint.entries[at];
            let is_current = state.work_key.as_ref() == Some(&entry.key);
            match (entry.status, self.snapshot.completion(&entry.key)) {
                (Status::Moved, _) => {}
                (_, Some(completion)) => self.complete(at, completion),
                _ if is_current && state.has_succeeded() => {
                    (entry.status, entry.token) = (Status::Done, entry.token.max(0));
                }
                (Status::Open, _) if is_current => {
                    (entry.attempts, entry.time) = (state.attempts, self.snapshot.retry_at());
                    // An operator's `retire` overwrites the error, and would mark the entry's row
                    // as dismissed.
                    let error = state.outcome.as_deref().filter(|it| *it != "retired");
                    let error =
                        error.or(entry.error.as_deref().filter(|_| state.outcome.is_some()));
                    entry.error = Some(first_line(error.unwrap_or(LOST), LONGEST_NOTE));
                }
                _ => {}
            }
        }
    }

    pub(super) fn complete(&mut self, at: usize, completion: &Completion) {
        let Checkpoint { entries, on_track_at, .. } = &mut self.checkpoint;
        let entry = &mut entries[at];
        // An older release, or a commit that came late, leaves the row.
        if entry.token == LISTED {
            self.update.unlisted.push(Unit::Unfinished(entry.key.clone()).to_string());
        }
        (entry.status, entry.token, entry.time) =
            (Status::Done, completion.token, completion.done_at);
        *on_track_at = completion.done_at.max(*on_track_at);
    }

    /// Stops trying an open occurrence. It keeps its period, and is listed if it is required.
    pub(super) fn pass_over(&mut self, at: usize, cause: UnfinishedCause, why: &str) {
        let entry = &mut self.checkpoint.entries[at];
        entry.status = Status::GivenUp;
        let (entry, attempts) = (entry.clone(), entry.attempts);
        self.skip(&entry, attempts, why);
        self.list(at, cause);
        // Its health already shows it, and must be good once that is resolved.
        if attempts > 0 || entry.has_steps || self.checkpoint.required.is_on() {
            self.checkpoint.on_track_at = self.checkpoint.on_track_at.max(entry.times.at);
        }
    }

    pub(super) fn list(&mut self, at: usize, cause: UnfinishedCause) {
        let entry = &mut self.checkpoint.entries[at];
        if !entry.has_steps && (!self.checkpoint.required.is_on() || entry.times.is_empty()) {
            return;
        }
        let owed = Owed::of(entry, cause);
        if std::mem::replace(&mut entry.token, LISTED) == LISTED {
            self.update.unlisted.push(owed.unit().to_string());
        }
        if !self.update.listed.last_mut().is_some_and(|range| range.absorb(&owed)) {
            self.update.listed.push(owed);
        }
    }

    pub(super) fn dismiss(&mut self, key: &str) {
        if let Some(entry) = self.checkpoint.entry_mut(key).filter(|it| it.status != Status::Done) {
            (entry.status, entry.token, entry.has_steps) = (Status::GivenUp, DISMISSED, false);
        }
        self.update.given_up.take_if(|given_up| given_up == key);
    }

    pub(super) fn skip(&mut self, entry: &Entry, attempts: i64, why: &str) {
        let (key, times, why) = (entry.key.clone(), Some(entry.times), why.to_owned());
        let update = &mut self.update;
        *(if attempts > 0 { &mut update.given_up } else { &mut update.skipped }) =
            Some(key.clone());
        update.skips.push(Skip { key, times, attempts, why });
    }

    /// The occurrence of the state's latest attempt.
    pub(super) fn current(&self) -> Option<&Entry> {
        self.checkpoint.entry(self.snapshot.state.as_ref()?.work_key.as_ref()?)
    }

    /// The update to store if nothing starts, or if the occurrence with this key does.
    pub(super) fn finish(&self, schedule: Option<&Schedule>, starting: Option<&str>) -> Update {
        let (checkpoint, state) = (&self.checkpoint, self.snapshot.state.as_ref());
        // The attempt's own columns say when it is retried.
        let current = self.current().filter(|it| it.attempts > 0).map(|it| it.key.as_str());
        let others = || checkpoint.open().filter(|it| Some(&*it.key) != starting.or(current));
        let others_due = others().map(|it| it.time.max(it.times.at)).min();
        let upcoming = schedule.and_then(|it| checkpoint.first_unassigned(it)).map(|it| it.at);
        let on_track_at = checkpoint.on_track_at.max(checkpoint.due_after());
        let second = schedule.and_then(|it| it.after(it.after(on_track_at)?.at)).map(|it| it.at);
        let is_owed = self.current().is_some_and(|entry| match entry.status {
            Status::Open => true,
            Status::GivenUp => entry.attempts > 0 && entry.token != DISMISSED,
            Status::Done | Status::Moved => false,
        });
        let is_unresolved =
            |it: &State| !it.has_succeeded() && (it.attempts > 0 || it.outcome.is_some());
        let next_at = [upcoming, second, others_due.filter(|_| starting.is_none())];
        Update {
            checkpoint: Some(checkpoint.to_string()),
            settled_at: Some(checkpoint.settled_at),
            next_at: next_at.into_iter().flatten().min(),
            next_after_success: upcoming.into_iter().chain(others_due).min(),
            backlog: others().map(|entry| i64::from(entry.attempts > 0)).sum(),
            clears_attempts: !is_owed && state.is_some_and(is_unresolved),
            ..self.update.clone()
        }
    }
}
