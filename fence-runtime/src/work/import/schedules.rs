//! Turns the old schedule rows of one lease into jobs. Rows that are names of one job become one.

use super::checkpoint::{Checkpoint, Entry, Status};
use crate::{
    base::order::Order,
    work::{
        plan::{
            damage::damaged,
            rows::{
                CONTINUOUS, JobState, NameRow, ScheduleRow, Span, SpanKind, is_time, new_version,
            },
        },
        sql::handover::OldState,
    },
};

/// Starts the `schedule` of a job that a scheduler has rejected. The error follows.
const INVALID: &str = "invalid: ";
/// The `schedule` of a damaged job that had no valid one. Without any, a new name would replace it.
const UNKNOWN: &str = "unknown";

/// An old schedule row.
pub(super) struct Name<'a> {
    pub(super) state: &'a OldState,
    pub(super) checkpoint: Checkpoint,
    is_damaged: bool,
}

pub(super) struct Job<'a> {
    pub(super) row: ScheduleRow,
    pub(super) spans: Vec<Span>,
    /// The first has come furthest.
    pub(super) names: Vec<Name<'a>>,
}

impl Name<'_> {
    /// Its last valid schedule.
    fn schedule(&self) -> Option<&str> {
        let valid = self.state.schedule.as_ref().filter(|it| !it.starts_with(INVALID));
        valid.or(self.checkpoint.former.as_ref()).map(String::as_str)
    }

    fn is_retired(&self) -> bool {
        self.state.next_at.is_none()
    }

    fn has_alias(&self, other: &Self) -> bool {
        let hex = String::from_iter(other.state.job.bytes().map(|byte| format!("{byte:02x}")));
        self.checkpoint.aliases.contains(&hex)
    }

    /// Whether the other name does not have the period of this one's latest success.
    fn has_run_without(&self, other: &Self) -> bool {
        let mut entries = self.checkpoint.entries.iter();
        entries.rfind(|it| it.status == Status::Done && !it.times.is_empty()).is_some_and(|done| {
            let spans = other.checkpoint.spans.iter();
            let mut spans =
                spans.filter(|it| it.schedule.as_ref().is_none_or(|it| *it == done.schedule));
            !spans.any(|it| it.starts_at < done.times.at && done.times.at <= it.ends_at)
        })
    }

    /// Two jobs that once shared a schedule have each other as aliases too, until each has run a
    /// period of its own.
    fn is_same_job(&self, other: &Self) -> bool {
        let is_alias = self.has_alias(other) || other.has_alias(self);
        let has_parted = self.has_run_without(other) && other.has_run_without(self);
        let has_schedule = self.schedule().is_some_and(|it| it != CONTINUOUS);
        (has_schedule && self.schedule() == other.schedule()) || (is_alias && !has_parted)
    }
}

pub(super) fn jobs(states: &[OldState], now: i64) -> Vec<Job<'_>> {
    let mut groups: Vec<Vec<Name<'_>>> = Vec::new();
    for state in states.iter().filter(|state| state.unit == "schedule") {
        let checkpoint = Checkpoint::read(state, now);
        let is_damaged = checkpoint.is_none();
        let name = Name { state, checkpoint: checkpoint.unwrap_or_default(), is_damaged };
        let same = groups.extract_if(.., |group| group.iter().any(|it| it.is_same_job(&name)));
        let mut group = Vec::from_iter(same.flatten());
        group.push(name);
        groups.push(group);
    }
    (1..).zip(groups).map(|(id, names)| Job::new(id, names, now)).collect()
}

impl<'a> Job<'a> {
    fn new(id: i64, mut names: Vec<Name<'a>>, now: i64) -> Self {
        names.order_by_key(|it| {
            let Checkpoint { listed_at, .. } = it.checkpoint;
            std::cmp::Reverse((
                it.checkpoint.frontier(),
                listed_at,
                !it.is_retired(),
                it.state.updated_at,
            ))
        });
        // Retiring a former name has assigned what was due, which can put it ahead of the current
        // one.
        let by_use = |it: &&Name<'_>| {
            let used_at =
                it.checkpoint.left_at.max(it.checkpoint.since).filter(|_| it.is_retired());
            (!it.is_retired(), used_at, it.checkpoint.frontier(), it.state.updated_at)
        };
        let (furthest, current) = (&names[0], names.iter().max_by_key(by_use).unwrap_or(&names[0]));
        let mut row = ScheduleRow::new(&current.state.lease, id, &current.state.job, now);
        (row.version, row.updated_at) = (new_version(), current.state.updated_at);
        row.schedule = furthest.schedule().or(current.schedule()).map(str::to_owned);
        let spans = set_position(&mut row, &furthest.checkpoint);
        set_options(&mut row, current);
        let done = names.iter().flat_map(|it| &it.checkpoint.entries);
        row.succeeded_at = done.filter(|it| it.status == Status::Done).map(|it| it.time).max();
        row.on_track_at = row.on_track_at.max(row.succeeded_at.unwrap_or(i64::MIN));
        match row.parsed() {
            Some(schedule) => row.set_due_times(&schedule),
            None if row.is_continuous() => {}
            None => row.next_due_at = current.state.next_at,
        }
        if row.state == JobState::Rejected {
            row.overdue_at = current.state.next_at;
        }
        let mut job = Self { row, spans, names };
        // A name that was retired is not needed to know where the job stands.
        let is_needed = |it: &&Name<'_>| !it.is_retired() || job.row.is_retired();
        if let Some(name) = job.names.iter().filter(is_needed).find(|it| it.is_damaged) {
            let defect = format!("the checkpoint of `{}`", name.state.job);
            job.set_damaged(&defect, now);
        }
        job
    }

    pub(super) fn set_damaged(&mut self, what: &str, now: i64) {
        let error = damaged(&format!("{what} in fenced_job_state could not be imported"));
        self.row.set_state(JobState::Damaged, Some(error), now);
        self.row.overdue_at = Some(now);
        self.row.schedule.get_or_insert_with(|| UNKNOWN.to_owned());
    }

    pub(super) fn has_name(&self, job: &str) -> bool {
        self.names.iter().any(|it| it.state.job == job)
    }

    pub(super) fn name_rows(&self) -> Vec<NameRow> {
        let row = |name: &Name<'_>| NameRow {
            lease_name: self.row.lease_name.clone(),
            job: name.state.job.clone(),
            schedule_id: self.row.schedule_id,
            is_shared: self.names.len() > 1,
            bound_at: name.state.updated_at,
        };
        self.names.iter().map(row).collect()
    }

    /// The schedule's `ordinal`, less the number of periods after this one.
    pub(super) fn ordinal_of(&self, entry: &Entry) -> i64 {
        let later =
            self.names[0].checkpoint.entries.iter().filter(|it| it.times.at > entry.times.at);
        self.row.ordinal - later.filter(|it| !it.times.is_empty()).count() as i64
    }
}

fn set_options(row: &mut ScheduleRow, Name { state, checkpoint, .. }: &Name<'_>) {
    let error = state.schedule.as_ref().and_then(|it| it.strip_prefix(INVALID));
    (row.state, row.error) = match (state.next_at, error) {
        (None, _) if checkpoint.left_at.is_some() || checkpoint.retired_at.is_none() => {
            (JobState::Left, None)
        }
        (None, _) => (JobState::Retired, None),
        (Some(_), Some(error)) => (JobState::Rejected, Some(error.to_owned())),
        (Some(_), None) => (JobState::Active, None),
    };
    (row.state_since, row.retired_at) = (state.updated_at, checkpoint.retired_at);
    row.required = checkpoint.required > 0;
    // The old rows lack `catch_up`. The next plan stores it, and reads every open occurrence.
    let open = checkpoint.entries.iter().position(|it| it.status == Status::Open);
    row.catch_up = open.map_or(0, |first| (checkpoint.entries.len() - first - 1) as i64);
    row.max_attempts = state.max_attempts;
    row.starts_at = Some(checkpoint.starts).filter(|at| *at != 0);
    (row.has_max_runtime, row.has_scheduler) = (checkpoint.has_max_runtime, !checkpoint.is_direct);
    row.skipped_key = state.skipped.clone();
}

/// Returns the job's spans.
fn set_position(row: &mut ScheduleRow, old: &Checkpoint) -> Vec<Span> {
    let (frontier, known) = (old.frontier(), |at: i64| Some(at).filter(|at| *at != 0));
    let own = |span: &Span| Span {
        lease_name: row.lease_name.clone(),
        schedule_id: row.schedule_id,
        ..span.clone()
    };
    let mut spans = Vec::from_iter(old.spans.iter().map(own));
    spans.dedup_by_key(|span| span.ends_at);
    let last = spans.last().cloned();
    if let Some(open) =
        spans.pop_if(|last| last.schedule.is_some() && last.schedule == row.schedule)
    {
        (row.span_start, row.span_first_due_at) = (Some(open.starts_at), open.first_due_at);
    }
    (row.assigned_until, row.last_key) = (frontier, last.and_then(|span| span.last_key));
    row.ordinal = old.entries.len() as i64;
    let registration = old.gaps.iter().find(|(after, _)| *after == 0).map(|(_, before)| before - 1);
    row.registered_at = if frontier.is_some() { registration } else { Some(old.settled_at) };
    // A format 5 row may have skipped occurrences that have no entry.
    let settled = Some(old.settled_at).filter(|at| frontier.is_some_and(|end| *at > end));
    row.due_after = known(old.edited_at).max(settled);
    (row.resumed_at, row.on_track_at) = (known(old.resumed_at), old.on_track_at);
    (row.edited_at, row.newer_schedule) = (old.listed_at, old.newer.clone());

    let schedule = row.parsed();
    for &(after, before) in old.gaps.iter().filter(|(after, _)| *after != 0) {
        let last_missed = schedule.as_ref().and_then(|it| it.latest(before - 1)).map(|it| it.at);
        let last_missed = last_missed.filter(|at| *at > after && is_time(*at));
        spans.extend(last_missed.map(|ends_at| row.span(SpanKind::Missed, after, ends_at)));
    }
    let early =
        old.early.iter().filter(|(_, through)| *through > frontier.unwrap_or(old.settled_at));
    spans
        .extend(early.clone().map(|&(from, through)| row.span(SpanKind::Early, from - 1, through)));
    row.early_from = early.map(|(from, _)| from - 1).min();
    spans.order_by_key(|span| (span.kind.as_str(), span.ends_at));
    spans.dedup_by_key(|span| (span.kind, span.ends_at));
    schedule.iter().for_each(|schedule| row.apply_edit_rules(schedule, &spans));
    spans
}
