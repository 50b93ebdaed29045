//! Stores the changes of a plan: `fenced_job_schedules`, its names and spans, and the work rows
//! that change with it.

use std::time::Duration;

use super::{delays, history, transitions};
use crate::{
    base::{model::lease::LeaseName, order::Order},
    db::{Link, List, Note, Values, leases::CREATE_LEASE, statements, values},
    work::{
        plan::{
            changes::{Changes, ScheduleChange, Transition},
            retirement::Absence,
            rows::Span,
        },
        sql::Columns,
    },
};

/// `{if_saved}`: the lease's name if the plan's schedule row was stored or the plan has none, and
/// otherwise NULL.
pub(super) const IF_SAVED: &str = "
    CASE WHEN $saved_id IS NULL THEN $lease ELSE (SELECT s.lease_name FROM {schedules} s
        WHERE s.lease_name = $lease AND s.schedule_id = $saved_id AND s.version = $new_version)
    END";

/// `{advanced_columns}`: all that a run on time changes.
pub(super) const ADVANCED_COLUMNS: &str = "
    version = $new_version, updated_at = {now}, assigned_until = $assigned_until,
    last_key = $last_key, ordinal = $ordinal, next_due_at = $next_due_at,
    succeeded_at = $succeeded_at, on_track_at = $on_track_at, overdue_at = $overdue_at";

/// `{is_planned_row}`: the schedule row, unless the plan is outdated. A plan that starts an attempt
/// also needs `$owner` to have the lease, and its work not to be done.
pub(super) const IS_PLANNED_ROW: &str = "
    lease_name = CASE WHEN $owner IS NULL THEN $lease ELSE {if_held} END
    AND schedule_id = $saved_id AND version = $version AND {is_not_done}";

statements! {
    with super::fragments;

    REGISTER = "
        INSERT{ignore} INTO {schedules} ({schedule_columns}) VALUES ({schedule_values}){or_skip}";

    pub(crate) ADVANCE = "
        UPDATE {schedules} SET {advanced_columns} WHERE {is_planned_row}" => ADVANCE_SET;

    /// Replaces `ADVANCE` for a first period, and after an edit, a rename, or a change of state.
    REVISE = "
        UPDATE {schedules} SET {advanced_columns},
            job = $job, state = $state, state_since = $state_since,
            error = $error, delay = $delay, schedule = $schedule, required = $required,
            catch_up = $catch_up, max_attempts = $max_attempts, starts_at = $starts_at,
            has_max_runtime = $has_max_runtime, has_scheduler = $has_scheduler,
            span_start = $span_start, span_first_due_at = $span_first_due_at,
            early_from = $early_from, skipped_key = $skipped_key, registered_at = $registered_at,
            due_after = $due_after, retired_at = $retired_at, retired_name = $retired_name,
            resumed_at = $resumed_at, edited_at = $edited_at, newer_schedule = $newer_schedule
        WHERE {is_planned_row}" => REVISE_SET;

    /// For a success that `ADVANCE` cannot learn of from the completion record of `last_key`, or
    /// that ends being overdue. A delayed job is on track for the periods whose delay has passed.
    ///
    /// A plan from memory expects `$expected_version`, which must not hide another's change.
    pub(super) BACK_ON_TRACK = "
        UPDATE {schedules} SET updated_at = {now}, succeeded_at = {now},
            version = CASE WHEN version = $version THEN $expected_version ELSE $new_version END,
            on_track_at = CASE WHEN on_track_at BETWEEN {now} - $start_delay AND {now}
                THEN on_track_at ELSE {now} - $start_delay END,
            overdue_at = CASE WHEN state <> 'active' THEN overdue_at END
        WHERE lease_name = $lease AND schedule_id = $schedule_id";

    RENAME_WORK = "
        UPDATE {work} SET job = $job WHERE lease_name = {if_saved} AND schedule_id = $saved_id";

    /// The corrected clock makes these occurrences due again.
    REOPEN_MISSED = "
        DELETE FROM {work} WHERE lease_name = {if_saved} AND schedule_id = $saved_id
            AND attempts = 0 AND period_end > $from AND period_end <= $to";

    /// The periods that a retirement has listed without an attempt. The oldest of a long series
    /// have the cause `missed`, so this includes all since the job's last success.
    MARK_ABSENCE = "
        UPDATE {work} SET version = $new_version, cause = 'while_retired'
        WHERE lease_name = {if_saved} AND schedule_id = $saved_id AND state = 'unfinished'
            AND attempts = 0 AND period_end < $resumed_at
            AND (cause = 'retired' OR period_end > $succeeded_at)";

    ADD_SPAN = "
        INSERT{ignore} INTO {spans}
            (lease_name, schedule_id, kind, starts_at, ends_at, schedule, first_due_at, last_key)
        SELECT $lease, $saved_id, $kind, $starts_at, $ends_at, $schedule, $first_due_at, $last_key
        FROM (SELECT 1 AS one) one WHERE {if_saved} IS NOT NULL{or_skip}";

    REMOVE_SPAN = "
        DELETE FROM {spans} WHERE lease_name = {if_saved} AND schedule_id = $saved_id
            AND kind = $kind AND ends_at = $ends_at";

    /// Fails if another replica has bound the name, which undoes the whole plan.
    BIND_NAME = "
        INSERT INTO {names} (lease_name, job, schedule_id, is_shared, bound_at)
        SELECT $lease, $job, $schedule_id, $is_shared, {now}
        FROM (SELECT 1 AS one) one WHERE {if_saved} IS NOT NULL";

    SHARE_NAMES = "
        UPDATE {names} SET is_shared = 1
        WHERE lease_name = {if_saved} AND schedule_id = $schedule_id AND is_shared = 0";

    REMOVE_PLACEHOLDER = "
        DELETE FROM {schedules}
        WHERE lease_name = $lease AND schedule_id = $placeholder AND schedule IS NULL";

    /// If a replica has changed the row, it keeps its names, and `BIND_NAME` undoes the plan.
    REMOVE_ABANDONED = "
        DELETE FROM {schedules}
        WHERE lease_name = $lease AND schedule_id = $placeholder AND version = $version";

    /// A row without a period can have the work of a trigger.
    MOVE_ABANDONED_WORK = "
        UPDATE {work} SET version = $new_version, schedule_id = $saved_id
        WHERE lease_name = $lease AND schedule_id = $placeholder
            AND NOT EXISTS (SELECT 1 FROM {schedules} s
                WHERE s.lease_name = $lease AND s.schedule_id = $placeholder)";

    UNBIND_PLACEHOLDER = "
        DELETE FROM {names} WHERE lease_name = $lease AND schedule_id = $placeholder
            AND NOT EXISTS (SELECT 1 FROM {schedules} s
                WHERE s.lease_name = $lease AND s.schedule_id = $placeholder)";
}

/// The values that all statements of a plan share. `history` is its retention, if it is on.
pub(super) fn base(
    lease: &LeaseName,
    changes: &Changes,
    holder: &str,
    history: Option<Duration>,
) -> Values {
    values!(
        lease: lease, new_version: changes.version, holder: Note(holder), history: history,
        saved_id: changes.schedule.as_ref().map(|it| it.row.schedule_id),
        owner: None::<&str>, completion_key: None::<&str>,
    )
}

/// The statements that store the changes. It is safe to repeat them.
pub(super) fn apply(changes: &Changes, base: &Values, has_history: bool) -> List {
    let mut list = changes.schedule.as_ref().map(|it| schedule(it, base)).unwrap_or_default();
    if let Some(placeholder) = changes.placeholder {
        let values = values!(..base, placeholder: placeholder);
        list = list.and(&[REMOVE_PLACEHOLDER, UNBIND_PLACEHOLDER], &values);
    }
    if let Some(row) = &changes.abandoned {
        let values = values!(..base, placeholder: row.schedule_id, version: row.version);
        list = list.and(&[REMOVE_ABANDONED, MOVE_ABANDONED_WORK, UNBIND_PLACEHOLDER], &values);
    }
    for name in &changes.names {
        let values = base.and(&name.values());
        list = list.and(&[BIND_NAME], &values).and_if(name.is_shared, &[SHARE_NAMES], &values);
    }
    let work = changes
        .work
        .iter()
        .map(|(transition, row)| transitions::without_lease(transition, row, base, has_history));
    let skips = changes.skips.iter().filter(|_| has_history);
    list.then(work.collect())
        .then(skips.map(|it| history::skip(base, changes.version, it)).collect())
}

fn schedule(change: &ScheduleChange, base: &Values) -> List {
    let ScheduleChange { read, row, removed_spans, added_spans, reopened, absence, conflicts } =
        change;
    let values = base.and(&row.values());
    let mut list = match read {
        None => List::of(&[REGISTER], &values.with_new_version()),
        Some(read) => {
            let store = if change.is_revision() { REVISE } else { ADVANCE };
            List::of(&[store], &values).and_if(read.job != row.job, &[RENAME_WORK], &values)
        }
    };
    list = list.then(delays::store(change, base));
    if let Some((from, to)) = reopened {
        list = list.and(&[REOPEN_MISSED], &values!(..base, from: from, to: to));
    }
    if let Some(Absence { succeeded_at, resumed_at }) = absence {
        let values = values!(..base, succeeded_at: succeeded_at, resumed_at: resumed_at);
        list = list.and(&[MARK_ABSENCE], &values);
    }
    for conflict in conflicts {
        let values = conflict.values().and(base).with_new_version();
        list = list.and(&[transitions::ADD_CONFLICT], &values);
    }
    let each = |statement, spans: &[Span]| {
        List::from_iter(spans.iter().map(|span| List::of(&[statement], &base.and(&span.values()))))
    };
    list.then(each(REMOVE_SPAN, removed_spans)).then(each(ADD_SPAN, added_spans))
}

/// Changes that are stored without the lease.
#[derive(Clone)]
pub(crate) struct Unsaved {
    pub(crate) lease: LeaseName,
    /// A scheduler's batch acquires only leases that have a row.
    pub(crate) creates_lease: bool,
    pub(crate) changes: Changes,
}

/// Stores all in one transaction. Returns for each whether its rows were still as they were read.
pub(crate) async fn save(
    link: &mut Link<'_>,
    unsaved: &[Unsaved],
    holder: &str,
    history: Option<Duration>,
) -> sqlx::Result<Vec<bool>> {
    let mut order = Vec::from_iter(0..unsaved.len());
    order.order_by_key(|&at| &unsaved[at].lease);
    let list = |with_leases: bool| {
        List::from_iter(order.iter().map(|&at| {
            let Unsaved { lease, creates_lease, changes } = &unsaved[at];
            let base = base(lease, changes, holder, history);
            List::default()
                .and_if(with_leases && *creates_lease, &[CREATE_LEASE], &base)
                .then(apply(changes, &base, history.is_some()))
        }))
    };
    let mut response = link.write(list(true)).await;
    if response.as_ref().is_err_and(|it| link.dialect().may_be_gap_lock(it)) {
        // The first acquire of each lease creates its row instead.
        response = link.write(list(false)).await;
    }
    let mut is_saved = vec![false; unsaved.len()];
    let response = match response {
        Err(sqlx::Error::Database(error)) if error.is_unique_violation() => return Ok(is_saved),
        response => response?,
    };
    let mut schedules = response.of(&[REGISTER, ADVANCE, REVISE]);
    let mut work = response.of(transitions::WITHOUT_LEASE);
    for at in order {
        let changes = &unsaved[at].changes;
        let stored = changes.work.iter().filter(|it| it.0 != Transition::Add);
        let results = schedules.by_ref().take(changes.schedule.iter().count());
        let results = results.chain(work.by_ref().take(stored.count()));
        is_saved[at] = results.filter(|result| result.changed == 0).count() == 0;
    }
    Ok(is_saved)
}
