//! Chooses the occurrence of a schedule that runs next, and those that are skipped or given up.

use std::iter::successors;

use super::{
    Chosen, Idle, Plan, Rules, Skip, Step, Update,
    checkpoint::{Checkpoint, Entry, Status},
    clock_jump::BEFORE_REGISTRATION,
    schedule_edit::is_resized,
    snapshot::{Completion, Snapshot, State},
};
use crate::{
    error::{Error, ErrorKind},
    model::schedule::{Occurrence, Schedule},
};

/// How many missed occurrences are recorded one by one. Older ones share a record.
const SKIPS_LISTED: usize = 100;

pub(crate) fn plan_schedule(
    snapshot: &Snapshot,
    rules: Rules<'_>,
    schedule: &Schedule,
) -> Result<Plan, Error> {
    let mut planner = Planner {
        snapshot,
        rules,
        schedule,
        latest: schedule.latest(snapshot.now),
        upcoming: schedule.after(snapshot.now).map(|it| it.at),
        checkpoint: Checkpoint::default(),
        skips: Vec::new(),
        is_reset: false,
    };
    match &snapshot.state {
        Some(state) => planner.load(state)?,
        None => planner.register(),
    }
    let registration = snapshot
        .state
        .is_none()
        .then(|| planner.checkpoint.registration(schedule.text(), snapshot.now));
    let window = planner.open_due();
    planner.give_up(&window);
    planner.settle(&window);
    let step = planner.choose(&window);
    Ok(Plan { registration, ..planner.finish(step, &window) })
}

struct Planner<'a> {
    snapshot: &'a Snapshot,
    rules: Rules<'a>,
    schedule: &'a Schedule,
    latest: Option<Occurrence>,
    upcoming: Option<i64>,
    checkpoint: Checkpoint,
    skips: Vec<Skip>,
    /// The checkpoint is new, or something in it was reopened.
    is_reset: bool,
}

impl Planner<'_> {
    /// A new `every` job runs at once. A new `cron` job waits for its first occurrence.
    fn start(&self) -> i64 {
        let latest = self.latest.as_ref().filter(|_| self.schedule.interval().is_some());
        latest.map_or(self.snapshot.now, |it| it.at - 1)
    }

    fn register(&mut self) {
        self.is_reset = true;
        let done = self.snapshot.completions.iter().filter_map(|it| self.schedule.find(&it.key));
        match done.filter(|it| it.at <= self.snapshot.now).max_by_key(|it| it.at) {
            Some(newest) => {
                self.checkpoint.settled_at = newest.at - 1;
                self.checkpoint.entries.push(self.new_entry(&newest));
            }
            None => {
                self.checkpoint.settled_at = self.start();
                self.checkpoint.add_gap(BEFORE_REGISTRATION, self.start() + 1);
            }
        }
    }

    fn load(&mut self, state: &State) -> Result<(), Error> {
        let checkpoint = state.checkpoint.as_deref().and_then(Checkpoint::parse);
        self.checkpoint = checkpoint.ok_or_else(|| {
            let message = "the job's `checkpoint` in fenced_job_state is damaged. Delete that row \
                           to resume after the newest completion record";
            Error::new(ErrorKind::Schema, message)
        })?;
        for entry in &mut self.checkpoint.entries {
            if entry.status == Status::Moved {
                continue;
            }
            let is_current = state.work_key.as_ref() == Some(&entry.key);
            if let Some(completion) = self.snapshot.completion(&entry.key) {
                complete(entry, completion);
            } else if is_current && state.succeeded == Some(true) {
                entry.status = Status::Done;
            } else if is_current && entry.status == Status::Open {
                (entry.attempts, entry.time) = (state.attempts, self.snapshot.retry_at());
            }
        }
        self.is_reset = self.checkpoint.rewind(self.schedule, self.snapshot.now, self.start());
        if state.schedule.as_deref().is_some_and(|former| is_resized(former, self.schedule)) {
            (self.checkpoint.settled_at, self.is_reset) = (self.start(), true);
        }
        // Deleting the record of an `every` job's current period repeats that period.
        if let Some(Occurrence { key, at }) = &self.latest
            && self.schedule.interval().is_some()
            && *at > self.checkpoint.settled_at
            && self.checkpoint.entry(key).is_some_and(|entry| entry.status == Status::Done)
            && self.snapshot.completion(key).is_none()
        {
            self.checkpoint.entries.retain(|entry| entry.key != *key);
            self.is_reset = true;
        }
        Ok(())
    }

    fn new_entry(&self, Occurrence { key, at }: &Occurrence) -> Entry {
        let mut entry = Entry {
            status: Status::Open,
            key: key.clone(),
            schedule: self.schedule.text().to_owned(),
            previous: self.schedule.latest(at - 1).map_or(*at, |it| it.at),
            at: *at,
            next: self.schedule.after(*at).map_or(*at, |it| it.at),
            attempts: 0,
            time: 0,
            token: 0,
        };
        match self.snapshot.completion(key) {
            // After a move to a zone further west, local times come a second time.
            Some(it) if it.done_at < *at && self.schedule.interval().is_none() => {
                (entry.status, entry.previous) = (Status::Moved, *at);
            }
            Some(completion) => complete(&mut entry, completion),
            None => {}
        }
        entry
    }

    /// Gives every due occurrence an entry or a skip. Returns those that may run, oldest first.
    fn open_due(&mut self) -> Vec<Occurrence> {
        let (schedule, horizon) = (self.schedule, self.upcoming.unwrap_or(i64::MAX));
        let former = self.checkpoint.former_run(schedule, horizon).cloned();
        if let Some(former) = &former {
            self.checkpoint.settle(former.at, "");
            self.close_settled(true);
        }
        let settled = schedule.find(&self.checkpoint.settled_key).map_or(0, |it| it.at);
        let floor = settled.max(self.checkpoint.settled_at);

        let backwards = successors(self.latest.clone(), |it| schedule.latest(it.at - 1));
        let mut due = backwards.take_while(|it| it.at > floor).fuse();
        let most = self.rules.policy.catch_up as usize + 1;
        let mut window: Vec<Occurrence> = due.by_ref().take(most).collect();
        window.reverse();
        let missed: Vec<Occurrence> = due.by_ref().take(SKIPS_LISTED).collect();

        let mut gap_start = None;
        if let Some(last) = due.next() {
            let known = self.checkpoint.entries.iter().map(|it| it.at).filter(|at| *at <= last.at);
            let known = known.fold(floor, i64::max);
            if let Some(first) = schedule.after(known).filter(|it| it.at <= last.at) {
                let why = format!("{MISSED}, nor was any up to {}", last.key);
                self.skips.push(Skip { key: first.key, times: None, attempts: 0, why });
                self.pass_over(&mut self.new_entry(&last));
                gap_start = Some(known);
            }
        }
        for occurrence in missed.iter().rev() {
            gap_start = self.miss(occurrence).then(|| gap_start.unwrap_or(occurrence.at - 1));
        }
        if let Some((last, first)) = missed.first().zip(window.first()) {
            self.checkpoint.settle(last.at, &last.key);
            if let Some(start) = gap_start {
                let after = schedule.latest(start).map_or(start, |it| it.at).max(floor);
                self.checkpoint.add_gap(after, first.at);
            }
        }
        window.retain(|it| !self.checkpoint.was_early(it.at));
        for occurrence in &window {
            self.open(occurrence, former.as_ref());
        }
        if let Some((former, latest)) = former.zip(self.latest.clone())
            && latest.at < former.at
            && former.covers(&self.new_entry(&latest))
        {
            self.open(&latest, Some(&former));
        }
        window
    }

    /// Closes an occurrence that is too old to run. Returns whether it never ran.
    fn miss(&mut self, occurrence: &Occurrence) -> bool {
        let known = self.checkpoint.entry(&occurrence.key);
        if known.is_some_and(|it| it.status != Status::Open)
            || self.checkpoint.was_early(occurrence.at)
        {
            return false;
        }
        let mut entry =
            Entry { attempts: known.map_or(0, |it| it.attempts), ..self.new_entry(occurrence) };
        if entry.status != Status::Open {
            self.checkpoint.entries.push(entry);
            return false;
        }
        self.checkpoint.entries.retain(|known| known.key != entry.key);
        let keeps_period = self.pass_over(&mut entry);
        self.skips.push(if keeps_period { expired(&entry) } else { skip(&entry, 0, REPLACED) });
        entry.attempts == 0
    }

    /// Returns whether a missed occurrence keeps its period. After an edit, the next run takes it.
    fn pass_over(&mut self, entry: &mut Entry) -> bool {
        match self.checkpoint.predecessor(entry) {
            Some(before) if before.spans(entry) && entry.attempts == 0 => {
                entry.previous = entry.at;
                return false;
            }
            Some(before) => entry.previous = before.at.min(entry.at),
            None => {}
        }
        self.checkpoint.entries.push(Entry { status: Status::GivenUp, ..entry.clone() });
        true
    }

    fn open(&mut self, occurrence: &Occurrence, former: Option<&Entry>) {
        let known = self.checkpoint.entry(&occurrence.key);
        match known.map(|entry| (entry.status, entry.attempts)) {
            Some((Status::Done | Status::Moved, _)) => return,
            Some((Status::GivenUp, attempts)) if self.rules.is_exhausted(attempts) => return,
            _ => {}
        }
        let mut entry = self.new_entry(occurrence);
        if let Some(known) = known {
            (entry.attempts, entry.time) = (known.attempts, known.time);
        } else if entry.status == Status::Done && self.schedule.interval().is_none() {
            let why = "another job on this lease has completed the same key. Unless the job was \
                       renamed, give it a lease of its own";
            self.skips.push(skip(&entry, 0, why));
        }
        match former.filter(|former| entry.status == Status::Open && former.covers(&entry)) {
            Some(Entry { key, schedule, .. }) => {
                (entry.status, entry.previous) = (Status::Moved, entry.at);
                let why = format!(
                    "it is covered by the occurrence {key} of the job's former schedule \
                     `{schedule}`. If that is another job, give one of them a different `name`"
                );
                self.skips.push(skip(&entry, 0, &why));
            }
            None if entry.status == Status::Moved => self.skips.push(skip(&entry, 0, REPLACED)),
            None => {
                entry.previous = self
                    .checkpoint
                    .predecessor(&entry)
                    .map_or(entry.previous, |it| it.at.min(entry.at));
            }
        }
        self.checkpoint.entries.retain(|known| known.key != entry.key);
        self.checkpoint.entries.push(entry);
    }

    fn give_up(&mut self, window: &[Occurrence]) {
        let running = self.running();
        for entry in &mut self.checkpoint.entries {
            if entry.status == Status::Open
                && self.rules.is_exhausted(entry.attempts)
                && window.iter().any(|it| it.key == entry.key)
                && running.as_ref() != Some(&entry.key)
            {
                entry.status = Status::GivenUp;
                self.skips.push(Skip::exhausted(&entry.key, Some(entry.times()), entry.attempts));
            }
        }
    }

    fn running(&self) -> Option<String> {
        self.snapshot.state.as_ref().filter(|_| self.snapshot.is_running())?.work_key.clone()
    }

    /// The latest occurrence stays unsettled, so that `run` can repeat it.
    fn settle(&mut self, window: &[Occurrence]) {
        for Occurrence { key, at } in window.iter().take(window.len().saturating_sub(1)) {
            if self.checkpoint.entry(key).is_some_and(|entry| entry.status == Status::Open) {
                break;
            }
            self.checkpoint.settle(*at, key);
        }
        self.close_settled(false);
        let settled_at = self.checkpoint.settled_at;
        self.checkpoint.early.retain(|(_, through)| *through > settled_at);
        self.checkpoint.compact();
    }

    /// Records the unfinished occurrences that are now settled.
    fn close_settled(&mut self, by_former_run: bool) {
        let Checkpoint { entries, settled_at, .. } = &mut self.checkpoint;
        while let Some(at) =
            entries.iter().position(|it| it.status == Status::Open && it.at <= *settled_at)
        {
            let was_passed = entries.iter().any(|other| other.has_passed(&entries[at]));
            let entry = &mut entries[at];
            if was_passed || (!by_former_run && entry.schedule == self.schedule.text()) {
                entry.status = Status::GivenUp;
                self.skips.push(expired(entry));
            } else {
                (entry.status, entry.previous) = (Status::Moved, entry.at);
                self.skips.push(skip(entry, 0, REPLACED));
            }
        }
    }

    /// Prefers the fewest attempts, so that a failing occurrence does not block later ones.
    fn choose(&mut self, window: &[Occurrence]) -> Step {
        let (now, running, backs_off) = (self.snapshot.now, self.running(), self.rules.backs_off);
        let settled_at = self.checkpoint.settled_at;
        let ready = self.checkpoint.entries.iter_mut().filter(|entry| {
            // The acquire reports a running occurrence as contended.
            let is_ready = match entry.status {
                Status::Open => {
                    !backs_off || entry.time <= now || running.as_ref() == Some(&entry.key)
                }
                Status::GivenUp => !backs_off && entry.at > settled_at,
                Status::Done | Status::Moved => false,
            };
            is_ready && window.iter().any(|it| it.key == entry.key)
        });
        if let Some(entry) = ready.min_by_key(|entry| (entry.attempts, entry.at)) {
            (entry.status, entry.attempts) = (Status::Open, entry.attempts.saturating_add(1));
            let (attempt, key, times) = (entry.attempts, entry.key.clone(), entry.times());
            let previous_key = self.checkpoint.key_at(times[0]);
            return Step::Start { attempt, occurrence: Some(Chosen { key, times, previous_key }) };
        }
        let retry = self.unfinished(window).map(|entry| entry.time).min();
        let latest = self.latest.as_ref().and_then(|it| self.checkpoint.entry(&it.key));
        let done = self.checkpoint.entries.iter().filter(|entry| entry.status == Status::Done);
        let why = match done.min_by_key(|entry| (entry.at > now, -entry.at)) {
            _ if retry.is_some() => Idle::Backoff,
            _ if latest.is_some_and(|entry| entry.status == Status::GivenUp) => Idle::GivenUp,
            Some(Entry { key, token, time, .. }) => {
                Idle::Done(Completion { key: key.clone(), token: *token, done_at: *time })
            }
            None => Idle::NotDue,
        };
        Step::Wait { until: retry.into_iter().chain(self.upcoming).min(), why }
    }

    fn unfinished(&self, window: &[Occurrence]) -> impl Iterator<Item = &Entry> {
        let entries = window.iter().filter_map(|it| self.checkpoint.entry(&it.key));
        entries.filter(|entry| entry.status == Status::Open)
    }

    fn finish(self, step: Step, window: &[Occurrence]) -> Plan {
        let new = State::default();
        let state = self.snapshot.state.as_ref().unwrap_or(&new);
        let current = match &step {
            Step::Start { occurrence, .. } => occurrence.as_ref().map(|it| &it.key),
            Step::Wait { .. } => state.work_key.as_ref(),
        };
        let others = self.unfinished(window).filter(|entry| Some(&entry.key) != current);
        let others: Vec<&Entry> = others.collect();
        let next_at = others.iter().map(|it| it.time.max(it.at)).chain(self.upcoming).min();
        let last = |is_given_up: bool| {
            let skip = self.skips.iter().rfind(|skip| (skip.attempts > 0) == is_given_up);
            skip.map(|skip| skip.key.clone())
        };
        let is_unfinished = current
            .and_then(|key| self.checkpoint.entry(key))
            .is_some_and(|entry| matches!(entry.status, Status::Open | Status::GivenUp));
        let update = Update {
            schedule: Some(self.schedule.text().to_owned()),
            checkpoint: Some(self.checkpoint.to_string()),
            settled_at: Some(self.checkpoint.settled_at),
            next_at,
            backlog: others.iter().map(|entry| i64::from(entry.attempts > 0)).sum(),
            skipped: last(false).or_else(|| state.skipped.clone()),
            given_up: last(true).or_else(|| state.given_up.clone()),
            clears_attempts: state.attempts > 0 && state.succeeded != Some(true) && !is_unfinished,
            skips: self.skips.clone(),
        };
        let is_changed = update.clears_attempts
            || !update.skips.is_empty()
            || (&update.schedule, update.next_at) != (&state.schedule, state.next_at);
        let is_unusual = self.is_reset || !update.skips.is_empty();
        Plan {
            step,
            update,
            is_changed: is_changed && !self.snapshot.is_running(),
            registration: None,
            needs_completions: is_unusual && self.snapshot.lease.is_some(),
        }
    }
}

const REPLACED: &str = "the schedule changed, and another run's period includes this occurrence";
const MISSED: &str = "not started before a later one was due";

fn complete(entry: &mut Entry, completion: &Completion) {
    (entry.status, entry.token, entry.time) = (Status::Done, completion.token, completion.done_at);
}

fn skip(entry: &Entry, attempts: i64, why: &str) -> Skip {
    Skip { key: entry.key.clone(), times: Some(entry.times()), attempts, why: why.to_owned() }
}

fn expired(entry: &Entry) -> Skip {
    match entry.attempts {
        0 => skip(entry, 0, MISSED),
        attempts => skip(entry, attempts, "it was still failing when a later one was due"),
    }
}
