//! Changes to a schedule's state that start nothing, and need none of the job's options.

use std::sync::Arc;

use super::{
    INVALID, Update,
    checkpoint::{LISTED, Status},
    draft::Draft,
    snapshot::{Snapshot, State},
    unfinished::Owed,
};
use crate::{
    error::Error,
    limits::LONGEST_NOTE,
    model::{
        status_names::UnfinishedCause::Retired,
        work::{MAX_CATCH_UP, Required},
    },
    text::excerpt,
};

/// A replica with an outdated list revives a job that an operator has retired. If it drops the job
/// within this many microseconds, the operator's retirement still counts.
const RETIREMENT_HOLDS: i64 = 3_600_000_000;
const NEVER_RAN: &str = "it has left its list and never ran; retire it once that is settled: ";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Amendment {
    /// A scheduler was given the job, and cannot run it because of this error.
    Reject { error: String, is_required: bool },
    /// The job is due, and has not started for this reason.
    Delay(String),
    /// The job has left a scheduler's list. What was due by then is owed.
    Leave,
    /// Before and after an operator retires this job. What it misses from then on is not owed.
    Retire(Arc<str>),
    /// Gives a key a row of its own. The range was read after the state with this revision.
    Separate(String, Owed, String),
    /// Closes these parts of each row.
    Dismiss(Vec<(Owed, Vec<Owed>)>),
    /// These periods of other jobs are about to be dismissed.
    Yield(Vec<Owed>),
}

pub(crate) enum Amended {
    Update(Box<Update>),
    Unchanged,
    /// The state has changed, or the result depends on how the current run ends.
    Later,
}

pub(crate) fn amend(snapshot: &Snapshot, amendment: &Amendment) -> Result<Amended, Error> {
    let (state, is_running) = (snapshot.state.as_ref(), snapshot.is_running());
    let (mut draft, mut next_at) = (Draft::load(snapshot)?, state.and_then(|it| it.next_at));
    let was_required = draft.checkpoint.required.is_on();
    let is_rejected = state.is_some_and(State::is_rejected);
    let has_steps = draft.checkpoint.open().any(|it| it.has_steps && it.token != LISTED);
    match amendment {
        Amendment::Reject { error, is_required } => {
            let schedule = Some(format!("{INVALID}{}", excerpt(error, LONGEST_NOTE)));
            // The options of its last valid schedule still apply to that schedule's periods.
            let becomes_required = *is_required || (was_required && draft.stored.is_some());
            if (&draft.update.schedule, was_required) == (&schedule, becomes_required)
                && next_at.is_some()
            {
                return Ok(Amended::Unchanged);
            }
            // The replica's list may be outdated, so an operator's retirement is kept for `Leave`.
            let retired_at = draft.checkpoint.retired_at;
            draft.revive(snapshot.now);
            draft.checkpoint.retired_at = retired_at;
            draft.checkpoint.former = draft.stored.as_ref().map(|it| it.text().to_owned());
            if becomes_required != was_required {
                draft.checkpoint.required =
                    if was_required { Required::No } else { Required::ByDefault };
            }
            draft.update.schedule = schedule;
            next_at = Some(next_at.map_or(snapshot.now, |at| at.min(snapshot.now)));
        }
        _ if state.is_none() => return Ok(Amended::Unchanged),
        Amendment::Delay(_) if is_running => return Ok(Amended::Unchanged),
        Amendment::Delay(why) => draft.checkpoint.waiting = Some(excerpt(why, LONGEST_NOTE)),
        // The run that was going on when it left may have used steps since.
        Amendment::Leave if next_at.is_none() && !has_steps => return Ok(Amended::Unchanged),
        Amendment::Leave if is_running && (was_required || has_steps) => return Ok(Amended::Later),
        // Without a schedule, no periods can be listed. So it stays until an operator retires it.
        Amendment::Leave if was_required && draft.stored.is_none() && is_rejected => {
            let error = draft.update.schedule.as_ref().and_then(|it| it.strip_prefix(INVALID));
            let Some(error) = error.filter(|error| !error.starts_with(NEVER_RAN)) else {
                return Ok(Amended::Unchanged);
            };
            let error = excerpt(format_args!("{NEVER_RAN}{error}"), LONGEST_NOTE);
            draft.update.schedule = Some(format!("{INVALID}{error}"));
        }
        Amendment::Leave => {
            draft.assign_owed();
            draft.list_open();
            draft.checkpoint.retired_at.take_if(|at| snapshot.now - *at > RETIREMENT_HOLDS);
            draft.checkpoint.left_at = Some(snapshot.now);
            next_at = None;
        }
        // Stores the latest error with its occurrence. The operator's statement does the rest.
        Amendment::Retire(_) if next_at.is_some() && !was_required => {
            if draft.current().is_none_or(|entry| entry.error.is_none()) {
                return Ok(Amended::Unchanged);
            }
        }
        Amendment::Retire(job) => {
            draft.agree_with_new_name();
            if next_at.take().is_some() && !draft.leave_to_alias(job) {
                draft.assign_owed();
            }
            draft.list_open();
            draft.checkpoint.retired_at = Some(snapshot.now);
        }
        Amendment::Separate(read, ..) if *read != snapshot.revision() => return Ok(Amended::Later),
        Amendment::Separate(_, range, key) => {
            let single = range.with_key(key);
            draft.take_out(range, single.as_slice());
            draft.update.listed.extend(single);
        }
        Amendment::Dismiss(rows) => {
            for (owed, parts) in rows {
                draft.take_out(owed, parts);
                parts.iter().for_each(|part| draft.dismiss(&part.span.last_key));
            }
        }
        Amendment::Yield(periods) => match draft.yield_to_twin(periods) {
            Some(true) => {}
            Some(false) => return Ok(Amended::Unchanged),
            None => return Ok(Amended::Later),
        },
    }
    let closes = matches!(amendment, Amendment::Dismiss(_) | Amendment::Yield(_));
    if closes {
        let due = draft.finish(draft.stored.as_ref(), None).next_at;
        next_at = next_at.map(|stored| due.filter(|_| !is_rejected).unwrap_or(stored));
    }
    draft.checkpoint.settle(snapshot.now);
    let mut update = Update { next_at, ..draft.finish(None, None) };
    update.clears_attempts &= !is_running && closes;
    Ok(Amended::Update(Box::new(update)))
}

impl Draft<'_> {
    /// Monitors a retired job again. After an operator's `retire`, nothing before `time` is due.
    pub(super) fn revive(&mut self, time: i64) {
        self.checkpoint.since = self.checkpoint.since.max(Some(time)).min(Some(self.now));
        self.checkpoint.left_at = None;
        if self.is_retired {
            self.checkpoint.on_track_at = self.now;
            if self.checkpoint.retired_at.is_some() {
                self.checkpoint.resumed_at = time.min(self.now + 1);
            }
            self.checkpoint.retired_at.take_if(|at| *at < time);
        }
    }

    /// Gives a period to each occurrence of a required job that is due.
    fn assign_owed(&mut self) {
        if let Some(schedule) = self.stored.clone().filter(|_| self.checkpoint.required.is_on()) {
            self.meet_twins();
            self.assign(&schedule, MAX_CATCH_UP as usize + 1);
        }
    }

    /// They stay open, because a replica that still has the job retries them.
    fn list_open(&mut self) {
        for at in 0..self.checkpoint.entries.len() {
            let entry = &self.checkpoint.entries[at];
            if entry.status == Status::Open && entry.token != LISTED {
                self.list(at, Retired);
            }
        }
    }

    fn take_out(&mut self, owed: &Owed, parts: &[Owed]) {
        self.update.unlisted.push(owed.unit().to_string());
        self.update.listed.extend(owed.without(parts));
    }
}
