//! Turns the old open attempts, unfinished work, dismissals and requests of one lease into work
//! rows.

use std::collections::BTreeMap;

use super::{
    checkpoint::{DISMISSED, Entry, LISTED, Status, number},
    schedules::{Job, Name},
};
use crate::{
    base::{
        model::{
            period::Times,
            run_end::outcome::{LOST, SUCCEEDED},
            status_names::{RequestKind, UnfinishedCause},
        },
        order::Order,
    },
    work::{
        plan::{
            continuous::continuous_key,
            request::{request_key, retry_id},
            rows::{ScheduleRow, WorkKind, WorkRow, WorkState, new_version},
        },
        sql::handover::{OldRequest, OldState},
    },
};

/// The `outcome` of work that an operator has dismissed or retired.
const CLOSED: &str = "retired";
/// The `schedule` of `once` work or of a request that has used steps.
const HAS_STEPS: &str = "steps";

/// The rows by their work key.
type Rows = BTreeMap<String, WorkRow>;

pub(super) fn convert(
    jobs: &mut [Job<'_>],
    states: &[OldState],
    requests: &[&OldRequest],
    now: i64,
) -> Vec<WorkRow> {
    let mut rows = Rows::new();
    // Of the rows that several names have for one key, the one that is still tried or listed wins.
    let mut states = Vec::from_iter(states);
    states.order_by_key(|it| (!is_closed(it), it.retry_at.is_some(), it.updated_at));
    let not_done = || states.iter().filter(|it| it.done_at.is_none());
    // Among listed rows the first one wins, so the newest goes first.
    for state in not_done().rev().filter(|it| it.unit.starts_with("unfinished") && !is_closed(it)) {
        add_listed(&mut rows, jobs, state, now);
    }
    for (state, key) in not_done().filter_map(|it| Some((it, it.unit.strip_prefix("work/")?))) {
        add_once(&mut rows, state, key);
    }
    for job in jobs.iter() {
        job.names.iter().rev().for_each(|name| add_entries(&mut rows, job, name));
    }
    for state in states.iter().filter(|it| it.unit.starts_with("request/")) {
        add_requested_steps(&mut rows, jobs, state);
    }
    for request in requests {
        let attempts = states.iter().find(|it| it.unit == request_key(&request.id));
        add_request(&mut rows, jobs, request, attempts.copied());
    }
    for row in rows.values_mut() {
        row.version = new_version();
        // The old rows have no outcome for an attempt that crashed.
        if !row.is_open() && row.attempts > 0 {
            row.outcome.get_or_insert_with(|| LOST.to_owned());
        }
    }
    rows.into_values().collect()
}

fn is_closed(state: &OldState) -> bool {
    state.outcome.as_deref() == Some(CLOSED)
}

fn job_named<'j, 'a>(jobs: &'j [Job<'a>], name: &str) -> Option<&'j Job<'a>> {
    jobs.iter().find(|job| job.has_name(name))
}

/// Gives the row the latest attempt of an old one.
fn set_attempt(row: &mut WorkRow, state: &OldState) {
    let is_running = state.outcome.is_none() && state.attempts > 0 && state.owner.is_some();
    row.state = if is_running { WorkState::Running } else { WorkState::Waiting };
    (row.attempts, row.max_attempts) = (state.attempts, state.max_attempts);
    (row.backoff, row.retry_at) =
        (Some(state.backoff).filter(|it| *it > 0 || is_running), state.retry_at);
    (row.owner_token, row.started_at) = (state.owner.clone(), None);
    (row.outcome, row.updated_at) =
        (state.outcome.clone().filter(|it| it != CLOSED), state.updated_at);
}

/// Its `checkpoint` has the cause, the start of the period, the first due time and the occurrence
/// after the last. `given_up` and `skipped` are its first and last key.
fn add_listed(rows: &mut Rows, jobs: &mut [Job<'_>], state: &OldState, now: i64) {
    let job = jobs.iter_mut().find(|job| job.has_name(&state.job));
    let key = state.unit.split_once('/').map_or("", |it| it.1);
    let mut fields = state.checkpoint.as_deref().unwrap_or_default().split(' ');
    let cause = fields.next().and_then(|it| it.parse().ok()).unwrap_or(UnfinishedCause::GivenUp);
    let [previous, first, next] = [(); 3].map(|()| number(fields.next()?));
    let orphan = ScheduleRow::new(&state.lease, 0, &state.job, now);
    let owner = job.as_ref().map_or(&orphan, |job| &job.row);
    let times = || {
        Some(Times {
            previous: previous?,
            at: number(&state.settled_at?.to_string())?,
            next: next?,
        })
    };
    let row = match times().zip(first) {
        Some((times, _)) => WorkRow { first_due_at: first, ..owner.occurrence(key, times, now) },
        None => owner.work(WorkKind::Occurrence, key, now),
    };
    let row = WorkRow {
        state: WorkState::Unfinished,
        cause: Some(cause),
        required: true,
        // The old row does not tell. A row without records behaves the same with and without this.
        has_steps: state.backlog == 0
            && job.as_ref().is_some_and(|job| job.names.iter().any(|it| it.checkpoint.uses_steps)),
        schedule: state.schedule.clone(),
        last_key: state.skipped.clone(),
        units: state.backlog.clamp(0, i32::MAX.into()) + 1,
        attempts: state.attempts,
        outcome: state.outcome.clone(),
        updated_at: state.updated_at,
        ..row
    };
    if let Some(job) = job.filter(|_| row.times().is_none()) {
        job.set_damaged(&format!("the period of the unfinished work {key}"), now);
    }
    // Two names may list a period, each in a range or a row of its own.
    let same_job = || {
        rows.values().filter(|it| it.schedule_id == row.schedule_id && it.schedule == row.schedule)
    };
    let has_twins =
        jobs.iter().any(|job| Some(job.row.schedule_id) == row.schedule_id && job.names.len() > 1);
    let mut known =
        Vec::from_iter(same_job().take_while(|_| has_twins).filter_map(|it| row.overlap(it)));
    known.order_by_key(|it| it.period_end);
    let parts = if known.is_empty() { vec![row] } else { row.without(&known) };
    rows.extend(parts.into_iter().map(|it| (it.work_key.clone(), it)));
}

/// For `once` work, `skipped` says that a scheduler has run it, a `checkpoint` that it is not
/// required, and `settled_at` is the number of attempts before an operator's latest `retry`.
fn add_once(rows: &mut Rows, state: &OldState, key: &str) {
    let mut row = match key {
        "" => WorkRow::new(
            &state.lease,
            &state.job,
            WorkKind::Plain,
            &WorkRow::plain_key(&state.job),
            0,
        ),
        key => WorkRow::new(&state.lease, &state.job, WorkKind::Once, key, 0),
    };
    set_attempt(&mut row, state);
    let other = rows.get(&row.work_key);
    if other.is_some_and(|it| it.kind == WorkKind::Occurrence) {
        return;
    }
    row.has_steps =
        state.schedule.as_deref() == Some(HAS_STEPS) || other.is_some_and(|it| it.has_steps);
    row.required = row.has_steps
        || (!key.is_empty() && state.retry_at.is_some() && state.checkpoint.is_none());
    (row.has_scheduler, row.forgiven_attempts) =
        (state.skipped.is_some(), state.settled_at.unwrap_or(0));
    // The old limit included the forgiven attempts.
    row.max_attempts = row.max_attempts.map(|max| max.saturating_sub(row.forgiven_attempts));
    let is_given_up = state.given_up.is_some()
        || (row.state == WorkState::Waiting && row.is_exhausted(row.max_attempts));
    if is_closed(state) && state.given_up.is_some() {
        (row.state, row.cause) = (WorkState::Dismissed, Some(UnfinishedCause::GivenUp));
    } else if is_closed(state) {
        (row.state, row.required) = (WorkState::Dropped, false);
    } else if state.settled_at == Some(state.attempts) {
        let cause =
            if is_given_up { UnfinishedCause::GivenUp } else { UnfinishedCause::NotRetried };
        (row.state, row.cause, row.backoff) = (WorkState::Waiting, Some(cause), None);
        row.max_attempts = state.max_attempts;
        (row.request_id, row.request_kind) = (Some(retry_id(&row)), Some(RequestKind::Retry));
        (row.requested_at, row.retry_at) = (Some(state.updated_at), Some(state.updated_at));
    } else if is_given_up {
        (row.state, row.cause) = (row.closed_state(), Some(UnfinishedCause::GivenUp));
    }
    rows.insert(row.work_key.clone(), row);
}

/// Adds the occurrences that this name still tries, and its latest one if that is closed.
fn add_entries(rows: &mut Rows, job: &Job<'_>, Name { state, checkpoint, .. }: &Name<'_>) {
    if job.row.is_continuous() && state.job == job.row.job {
        let mut row = job.row.work(WorkKind::Continuous, &continuous_key(job.row.schedule_id), 0);
        set_attempt(&mut row, state);
        // `next_at` is when its series of failures started, and `settled_at` when its latest run
        // did.
        (row.first_due_at, row.started_at) = (state.next_at, state.settled_at);
        row.retry_at = row.retry_at.or(Some(state.updated_at));
        if state.outcome.as_deref() == Some(SUCCEEDED) {
            (row.attempts, row.backoff) = (0, None);
        }
        rows.extend((!job.row.is_retired()).then(|| (row.work_key.clone(), row)));
    }
    for entry in &checkpoint.entries {
        let entries = |name: &'_ Name<'_>| {
            name.checkpoint.entries.iter().find(|it| it.key == entry.key).cloned()
        };
        // Another name has taken the job over, and has closed this occurrence.
        let is_passed = job.names.iter().any(|name| match entries(name) {
            Some(other) if other.status == Status::Done => true,
            Some(other) => {
                other.token == DISMISSED
                    && entry.token != DISMISSED
                    && !rows.contains_key(&entry.key)
            }
            None => name.checkpoint.frontier() >= Some(entry.times.at) && !entry.times.is_empty(),
        });
        if is_passed || entry.status == Status::Moved {
            continue;
        }
        let listed = rows.get(&entry.key).cloned();
        if listed
            .as_ref()
            .is_some_and(|it| it.units > 1 || it.schedule_id != Some(job.row.schedule_id))
        {
            continue;
        }
        rows.extend(occurrence(job, state, entry, listed).map(|row| (entry.key.clone(), row)));
    }
}

/// `known` is the row that the list, or another name of the job, has for this occurrence.
fn occurrence(
    job: &Job<'_>,
    state: &OldState,
    entry: &Entry,
    known: Option<WorkRow>,
) -> Option<WorkRow> {
    let mut row = WorkRow {
        schedule: Some(entry.schedule.clone()),
        attempts: entry.attempts,
        retry_at: Some(entry.time.max(entry.times.at)),
        outcome: entry.error.clone(),
        ..job.row.occurrence(&entry.key, entry.times, state.updated_at)
    };
    let is_latest_attempt = state.work_key.as_ref() == Some(&entry.key);
    if is_latest_attempt {
        set_attempt(&mut row, state);
        row.attempts = if entry.status == Status::Open { row.attempts } else { entry.attempts };
    }
    row.has_steps = entry.has_steps || known.as_ref().is_some_and(|it| it.has_steps);
    row.required = entry.has_steps || (job.row.required && !entry.times.is_empty());
    let listed = known.clone().filter(|it| it.required && it.cause.is_some());
    let mut row = match (entry.status, listed) {
        (Status::Open, None) if job.row.is_retired() && !row.required => {
            WorkRow { state: WorkState::Dropped, cause: Some(UnfinishedCause::Retired), ..row }
        }
        (Status::Open, None) if entry.token != LISTED => row,
        // A job that is back from retirement tries it again.
        (Status::Open, Some(listed))
            if listed.state != WorkState::Dismissed
                && !job.row.is_retired()
                && row.attempts >= listed.attempts =>
        {
            WorkRow { cause: listed.cause, required: true, ..row }
        }
        (_, Some(listed)) => {
            WorkRow { max_attempts: row.max_attempts, owner_token: row.owner_token, ..listed }
        }
        _ if entry.token == DISMISSED => {
            WorkRow { state: WorkState::Dismissed, cause: Some(UnfinishedCause::GivenUp), ..row }
        }
        _ if known.is_some() || entry.token == LISTED => return None,
        // The job's next success, or an operator's `retire`, has not yet made up for it.
        _ if state.given_up.as_ref() == Some(&entry.key) => WorkRow {
            state: WorkState::Dropped,
            cause: Some(UnfinishedCause::GivenUp),
            required: false,
            ..row
        },
        _ if job.row.last_key.as_ref() == Some(&entry.key) && entry.attempts > 0 => {
            WorkRow { state: WorkState::Dropped, required: false, ..row }
        }
        _ => return None,
    };
    if is_latest_attempt && is_closed(state) && !row.required {
        row.state = if row.is_open() { WorkState::Dropped } else { row.state };
    }
    row.ordinal = Some(job.ordinal_of(entry));
    row.previous_key = job.row.key_at(&job.spans, entry.times.previous);
    Some(row)
}

/// A request that has stopped between its steps has a row of its own, even if it is not pending.
fn add_requested_steps(rows: &mut Rows, jobs: &[Job<'_>], state: &OldState) {
    let has_steps = state.schedule.as_deref() == Some(HAS_STEPS) && !is_closed(state);
    let found = job_named(jobs, &state.job).zip(state.work_key.as_ref()).filter(|_| has_steps);
    let Some((job, key)) = found else { return };
    let row = rows.entry(key.clone()).or_insert_with(|| {
        let mut row = match job.row.period_of(&job.spans, key) {
            Some(times) => job.row.occurrence(key, times, state.updated_at),
            None if key.starts_with("request/") => job.row.work(WorkKind::Extra, key, 0),
            None => job.row.work(WorkKind::Occurrence, key, 0),
        };
        set_attempt(&mut row, state);
        if state.done_at.is_some() {
            row.completion_key = state.unit.clone();
        }
        let cause = if state.given_up.is_some() {
            UnfinishedCause::GivenUp
        } else {
            UnfinishedCause::NotRetried
        };
        WorkRow { state: WorkState::Unfinished, cause: Some(cause), ..row }
    });
    (row.has_steps, row.required) = (true, true);
    if !row.is_open() {
        (row.state, row.cause) =
            (WorkState::Unfinished, row.cause.or(Some(UnfinishedCause::GivenUp)));
    }
}

/// Of several requests for one key, the oldest stays.
fn add_request(
    rows: &mut Rows,
    jobs: &[Job<'_>],
    request: &OldRequest,
    attempts: Option<&OldState>,
) {
    let (OldRequest { id, work_key: key, times, requested_at, .. }, Some(job)) =
        (request, job_named(jobs, &request.job))
    else {
        return;
    };
    let kind = request.kind.parse().unwrap_or(RequestKind::Trigger);
    let repeats =
        kind == RequestKind::Rerun && request.done_at.is_some_and(|at| at <= *requested_at);
    let range = rows.range(..=key.clone()).rev().chain(rows.range(key.clone()..)).map(|it| it.1);
    let range = range
        .take_while(|_| rows.get(key).is_none_or(|it| it.units > 1))
        .find(|it| it.units > 1 && it.with_key(key).is_some());
    if let Some(range) = range.cloned() {
        let single = Vec::from_iter(range.with_key(key));
        rows.extend(range.split(&single).into_iter().map(|it| (it.work_key.clone(), it)));
    }
    let is_extra = key.starts_with("request/");
    // The schedule runs an occurrence that has no period yet. A retry is only for listed work.
    let is_needless = match rows.get(key) {
        Some(row) => row.request_id.is_some() || row.units > 1,
        None if is_extra => false,
        None => {
            kind == RequestKind::Retry
                || Some(times.at) > job.row.assigned_until.or(job.row.registered_at)
        }
    };
    if is_needless || (request.done_at.is_some() && !repeats) {
        return;
    }
    let row = rows.entry(key.clone()).or_insert_with(|| match is_extra {
        true => job.row.work(WorkKind::Extra, key, *requested_at),
        false => {
            let times = job.row.period_of(&job.spans, key).unwrap_or(*times);
            let previous_key = job.row.key_at(&job.spans, times.previous);
            WorkRow { previous_key, ..job.row.occurrence(key, times, *requested_at) }
        }
    });
    if repeats {
        row.completion_key = request_key(id);
    }
    // The attempts of a request with steps are those of its row.
    let is_own_row = attempts.is_some_and(|it| it.owner.is_some() && it.owner == row.owner_token);
    let earlier = if is_own_row { 0 } else { row.attempts };
    row.cause = row.cause.filter(|_| !is_own_row);
    (row.state, row.backoff, row.retry_at) = (WorkState::Waiting, None, Some(*requested_at));
    row.attempts = 0;
    if let Some(state) = attempts.filter(|it| !is_closed(it)) {
        set_attempt(row, state);
    }
    (row.attempts, row.forgiven_attempts) = (row.attempts.saturating_add(earlier), earlier);
    (row.request_id, row.request_kind) = (Some(id.clone()), Some(kind));
    (row.request_reason, row.requested_at) = (Some(request.reason.clone()), Some(*requested_at));
}
