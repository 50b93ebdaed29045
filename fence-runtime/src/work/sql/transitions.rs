//! `fenced_job_work`: each arrow is a statement that checks the state or the version that it
//! leaves.
//!
//! ```text
//!               ┌FAIL, POSTPONE, INTERRUPT, LOSE┐
//!               ▼                               │
//! ADD_WORK ─▶ waiting ──────── START ───────▶ running ── COMPLETE ─▶ no row
//!             │    ▲                            │
//!   PASS_OVER ▼    │ request                    │
//!       unfinished or dropped ◀──── GIVE_UP ────┘          dismiss: any state ─▶ dismissed
//! ```
//!
//! An operator's requests and dismissals change many rows at once, and are in
//! `admin/sql/work.rs`.

use std::time::Duration;

use super::{
    history::{self, LOG_CANCEL, LOG_NOTE, LOG_RELEASE, LOG_START, LOG_SUCCESS},
    schedules::{self, BACK_ON_TRACK},
};
use crate::{
    base::model::{
        retry::Retry,
        run_end::{RunEnd, WorkEnd, outcome::SUCCEEDED},
    },
    db::{
        Claim, Identity, LeaseRow, Link, List, Note, Statement, Values,
        leases::{pauses_in, read_pauses},
        statements, values,
    },
    work::{
        plan::{
            attempt::{Attempt, RowState},
            changes::{Transition, exhausted},
            rows::{WorkKind, WorkRow, new_version},
            snapshot::Target,
        },
        run_work::RunWork,
        sql::Columns,
    },
};

/// `{if_held}`: the lease's name if `$owner` has acquired it, and otherwise NULL.
pub(super) const IF_HELD: &str = "
    (SELECT l.lease_name FROM {leases} l WHERE l.lease_name = $lease AND l.owner_token = $owner)";
/// `{if_live}`: the same, unless the lease has expired.
pub(super) const IF_LIVE: &str = "
    (SELECT l.lease_name FROM {leases} l
     WHERE l.lease_name = $lease AND l.owner_token = $owner AND l.leased_until > {clock})";
/// `{if_released}`: the same, if `$owner` has released it with `$outcome`. A stale owner has not.
pub(super) const IF_RELEASED: &str = "
    (SELECT l.lease_name FROM {leases} l WHERE l.lease_name = $lease AND l.owner_token = $owner
        AND l.leased_until = {released} AND ($outcome IS NULL OR l.outcome = $outcome))";
/// `{is_not_done}`
pub(super) const IS_NOT_DONE: &str = "
    (SELECT 1 FROM {done} d WHERE d.lease_name = $lease AND d.work_key = $completion_key) IS NULL";
/// `{has_no_row}`. MySQL's `INSERT IGNORE` would also hide other errors, and so lose the work.
pub(super) const HAS_NO_ROW: &str = "
    NOT EXISTS (SELECT 1 FROM {work} w WHERE w.lease_name = $lease AND w.work_key = $work_key)";
/// `{is_held_back}`: the job has postponed this work or given it up, or the row is a whole range.
pub(super) const IS_HELD_BACK: &str = "
    (({is_postponed} AND retry_at > {now} OR units > 1
      OR state IN ('unfinished', 'dropped') AND max_attempts = 0)
     IS TRUE)";

/// `{is_postponed}`: the phase `Waiting(Postponed)`. `row` is a table alias with its dot, or empty.
pub(crate) fn is_postponed(row: &str) -> String {
    format!(
        "(({row}state = 'waiting' AND {row}outcome = 'postponed' AND {row}backoff IS NOT NULL) \
         IS TRUE)"
    )
}

statements! {
    with super::fragments;

    ADD_WORK = "
        INSERT INTO {work} ({work_columns}) SELECT {work_values} FROM (SELECT 1 AS one) one
        WHERE {if_saved} IS NOT NULL AND {has_no_row}";

    /// Follows `ADD_WORK` for a range, and stores the rest if another job's row has its first key.
    ADD_REST = "
        INSERT INTO {work} ({work_columns}) SELECT {work_values} FROM (SELECT 1 AS one) one
        WHERE {if_saved} IS NOT NULL AND {has_no_row} AND EXISTS (SELECT 1 FROM {work} o
            WHERE o.lease_name = $lease AND o.work_key = $first_key AND o.version <> $version)";

    /// Lists a period whose key, `$last_key`, another job has used.
    pub(super) ADD_CONFLICT = "
        INSERT INTO {work} ({work_columns}) SELECT {work_values} FROM (SELECT 1 AS one) one
        WHERE {if_saved} IS NOT NULL AND {has_no_row}
            AND (EXISTS (SELECT 1 FROM {done} d
                    WHERE d.lease_name = $lease AND d.work_key = $last_key)
                OR EXISTS (SELECT 1 FROM {work} o WHERE o.lease_name = $lease
                    AND o.work_key = $last_key AND COALESCE(o.schedule_id, 0) <> $saved_id))";

    /// `ADD_WORK` and `START` in one statement.
    pub(crate) START_NEW = "
        INSERT INTO {work} ({work_columns}) SELECT {work_values} FROM (SELECT 1 AS one) one
        WHERE {if_held} IS NOT NULL AND {if_saved} IS NOT NULL AND {is_not_done} AND {has_no_row}"
        => START_NEW_SET;

    pub(crate) START = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, job = $job, state = $state,
            cause = $cause, required = $required, has_scheduler = $has_scheduler,
            retention = $retention, first_due_at = $first_due_at, attempts = $attempts,
            max_attempts = $max_attempts, backoff = $backoff, retry_at = {now} + $backoff,
            owner_token = $owner, started_at = {now}, outcome = NULL, request_id = $request_id
        WHERE lease_name = {if_held} AND work_key = $work_key AND version = $version
            AND {if_saved} IS NOT NULL AND {is_not_done}";

    /// This and the next count an attempt that has read nothing: it has a work key, or needs a
    /// number in the history. Postponed `once` work gets its deadline, as it does from a plan.
    START_UNPLANNED = "
        UPDATE {work} SET first_due_at = COALESCE(first_due_at,
                CASE WHEN kind = 'once' AND {is_postponed} THEN {now} + $longest_delay END),
            version = $new_version, updated_at = {now}, state = 'running',
            required = CASE WHEN has_steps = 1 THEN 1 ELSE required END, attempts = attempts + 1,
            backoff = 0, retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END,
            owner_token = $owner, started_at = {now}, outcome = NULL
        WHERE lease_name = {if_live} AND work_key = $work_key AND state <> 'dismissed'
            AND NOT {is_held_back} AND COALESCE(owner_token, '') <> $owner AND {is_not_done}";

    START_NEW_UNPLANNED = "
        INSERT INTO {work} (lease_name, work_key, job, kind, state, required, has_steps,
            has_scheduler, completion_key, retention, units, attempts, forgiven_attempts, backoff,
            owner_token, started_at, version, updated_at)
        SELECT $lease, $work_key, $job, $kind, 'running', 0, 0,
            0, $completion_key, $retention, 1, 1, 0, 0,
            $owner, {now}, $new_version, {now}
        FROM (SELECT 1 AS one) one WHERE {if_live} IS NOT NULL AND {is_not_done} AND {has_no_row}";

    /// An earlier try with the same owner token may have stored the attempt. That attempt does not
    /// count if an operator has cancelled the work between the two tries.
    pub(crate) READ_ATTEMPT = "
        SELECT attempts FROM {work}
        WHERE lease_name = $lease AND work_key = $work_key AND owner_token = $owner
            AND (state <> 'dismissed' OR COALESCE(cause, '') <> 'cancelled')";

    pub(crate) FIND_HELD_BACK = "
        SELECT CASE WHEN state = 'dismissed' OR {is_held_back} THEN 1 ELSE 0 END AS is_held_back,
            has_steps AS has_earlier_steps
        FROM {work} WHERE lease_name = $lease AND work_key = $work";

    /// The lease's holder has started this work, or has completed it since the lease was read.
    pub(crate) FIND_SAME_WORK = "
        SELECT 1 AS is_same_work FROM {leases} l WHERE l.lease_name = $lease
            AND (EXISTS (SELECT 1 FROM {work} w WHERE w.lease_name = $lease AND w.work_key = $work
                    AND w.owner_token = l.owner_token)
                OR EXISTS (SELECT 1 FROM {done} d
                    WHERE d.lease_name = $lease AND d.work_key = $work))";

    /// Before a run's first step. From then on the work is required.
    MARK_STEPS = "
        UPDATE {work} SET version = $new_version, has_steps = 1, required = 1,
            retry_at = COALESCE(retry_at, {now})
        WHERE lease_name = {if_live} AND work_key = $work_key
            AND (owner_token = $owner OR state = 'dismissed')";

    /// With the commit of a run's first step or batch. Earlier failures no longer count.
    pub(super) PROGRESS = "
        UPDATE {work} SET version = $new_version, forgiven_attempts = attempts - 1,
            backoff = $backoff, retry_at = started_at + $backoff,
            first_due_at = CASE WHEN kind <> 'once' THEN first_due_at END
        WHERE lease_name = $lease AND work_key = $key AND owner_token = $owner
            AND state = 'running' AND forgiven_attempts < attempts";

    /// In the transaction that writes the completion record.
    pub(crate) COMPLETE = "
        DELETE FROM {work}
        WHERE lease_name = $lease AND work_key = $work_key AND completion_key = $completion_key";

    /// A job without work keys can succeed by releasing its lease.
    COMPLETE_BY_RELEASE = "
        DELETE FROM {work}
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner";

    /// A continuous job is never done. Its success ends a series of failures.
    END_CONTINUOUS = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = 'waiting',
            outcome = 'succeeded', attempts = 0, backoff = NULL, retry_at = {now}
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner";

    /// A success of the job makes up for this given-up work. A later plan removes the row.
    MAKE_UP = "
        UPDATE {work} SET version = $new_version, cause = NULL
        WHERE lease_name = $lease AND work_key = $work_key AND state = 'dropped'";

    /// Precedes `FAIL`, and applies instead if no attempt is left. A failed extra run does not make
    /// its job unhealthy. The work can be done if the outcome of its commit was unknown.
    GIVE_UP = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, outcome = $outcome,
            state = CASE WHEN required = 1 THEN 'unfinished' ELSE 'dropped' END,
            cause = CASE WHEN required = 1 OR kind <> 'extra' THEN 'given_up' END,
            retry_at = {now} + COALESCE(backoff, 0), request_id = NULL
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner
            AND state = 'running' AND attempts - forgiven_attempts >= max_attempts
            AND {is_not_done}";

    /// The same after `ctx.give_up`. The limit 0 marks that, also once the `cause` is cleared.
    GIVE_UP_NOW = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, outcome = $outcome,
            state = CASE WHEN required = 1 THEN 'unfinished' ELSE 'dropped' END,
            cause = CASE WHEN required = 1 OR kind <> 'extra' THEN 'given_up' END,
            retry_at = {now} + COALESCE(backoff, 0), request_id = NULL, max_attempts = 0
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner
            AND state = 'running' AND {is_not_done}";

    /// Follows either. It also finds the result of an earlier try whose response was lost.
    pub(crate) FIND_GIVEN_UP = "
        SELECT 1 FROM {work} WHERE lease_name = $lease AND work_key = $work_key
            AND version = $new_version AND state IN ('unfinished', 'dropped')";

    /// A request for work that is tried anyway has only asked for this attempt.
    FAIL = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, outcome = $outcome,
            state = 'waiting', request_id = NULLIF(request_id, $ended_request),
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} + COALESCE(backoff, 0) END
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner
            AND state = 'running'";

    /// Gives the attempt back, and makes the work wait for the delay that its job has chosen.
    /// Dismissed work that `run` has started stays dismissed.
    POSTPONE = "
        UPDATE {work} SET version = $new_version, updated_at = {now},
            state = CASE WHEN state = 'running' THEN 'waiting' ELSE state END,
            outcome = $outcome, attempts = attempts - 1, backoff = $delay,
            retry_at = {now} + $delay, request_id = NULLIF(request_id, $ended_request)
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner
            AND (state = 'running'
                OR state = 'dismissed' AND outcome IS NULL AND COALESCE(cause, '') <> 'cancelled')";

    /// Gives the attempt back, and makes the work due at once.
    INTERRUPT = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = 'waiting',
            outcome = COALESCE($outcome, 'dropped'), attempts = attempts - 1, backoff = NULL,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END
        WHERE lease_name = {if_released} AND work_key = $work_key AND owner_token = $owner
            AND state = 'running'";

    /// The same for the run whose lease a newer generation has expired.
    INTERRUPT_SUPERSEDED = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = 'waiting',
            outcome = 'superseded', attempts = attempts - 1, backoff = NULL,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END
        WHERE lease_name = $lease AND state = 'running'
            AND owner_token = (SELECT l.owner_token FROM {leases} l WHERE l.lease_name = $lease
                AND l.fence_token = $token AND l.outcome = 'superseded')";

    /// The same for a run that an operator has revoked after pausing its lease or its job. The run
    /// would have stopped by itself, so it has not failed.
    INTERRUPT_PAUSED = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = 'waiting',
            outcome = 'revoked', attempts = attempts - 1, backoff = NULL,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END
        WHERE lease_name = $lease AND state = 'running' AND owner_token = $owner
            AND ($is_lease_paused = 1 OR job = $job OR schedule_id IN (
                SELECT n.schedule_id FROM {names} n WHERE n.lease_name = $lease AND n.job = $job))";

    /// Drops the job's latest `once` work, because a newer generation has another key. Its steps
    /// stay, in case it runs again. The items of a scheduler do not replace each other.
    DROP_REPLACED = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = 'dropped',
            required = 0, cause = NULL, attempts = 0, forgiven_attempts = 0, backoff = NULL
        WHERE lease_name = $lease AND job = $job AND kind = 'once' AND work_key <> $work_key
            AND has_scheduler = 0 AND retry_at IS NOT NULL AND state <> 'dismissed'
            AND (state <> 'dropped' OR cause IS NOT NULL)
            AND (SELECT 1 FROM {done} d
                WHERE d.lease_name = $lease AND d.work_key = completion_key) IS NULL
            AND owner_token = (SELECT l.owner_token FROM {leases} l
                WHERE l.lease_name = $lease AND l.fence_token = $token)";

    /// Another run has acquired the lease, so the attempt cannot end any more.
    LOSE = "
        UPDATE {work} SET version = $new_version, state = 'waiting', outcome = $outcome
        WHERE lease_name = {if_saved} AND work_key = $work_key AND version = $version";

    /// Stops trying work that is missed, too late, given up or retired, or whose request is
    /// cancelled. It also reopens a retired period whose delay has not passed.
    PASS_OVER = "
        UPDATE {work} SET version = $new_version, updated_at = {now}, state = $state,
            cause = $cause, required = $required, outcome = $outcome, request_id = $request_id
        WHERE lease_name = {if_saved} AND work_key = $work_key AND version = $version";

    /// Gives work that is waiting the name and the options that its job has now.
    ADOPT = "
        UPDATE {work} SET version = $new_version, job = $job, has_scheduler = $has_scheduler,
            required = $required
        WHERE lease_name = {if_saved} AND work_key = $work_key AND version = $version";

    /// For a row whose work is done, or is not required and no longer shown.
    REMOVE_WORK = "
        DELETE FROM {work}
        WHERE lease_name = {if_saved} AND work_key = $work_key AND version = $version";
}

/// The statements of [`without_lease`] that change a stored row.
pub(super) const WITHOUT_LEASE: &[Statement] = &[LOSE, PASS_OVER, ADOPT, REMOVE_WORK];

/// `base` is from [`schedules::base`].
pub(super) fn without_lease(
    transition: &Transition,
    row: &WorkRow,
    base: &Values,
    has_history: bool,
) -> List {
    let values = row.values().and(base);
    match transition {
        Transition::Add => {
            let rest = row.without_first().map(|rest| {
                let values = values!(..rest.values().and(base), first_key: row.work_key);
                List::of(&[ADD_REST], &values.with_new_version())
            });
            List::of(&[ADD_WORK], &values.with_new_version()).then(rest.unwrap_or_default())
        }
        Transition::Lose => List::of(&[LOSE], &values),
        Transition::PassOver | Transition::Reopen => List::of(&[PASS_OVER], &values),
        Transition::Adopt => List::of(&[ADOPT], &values),
        Transition::Remove => List::of(&[REMOVE_WORK], &values),
        Transition::CancelRequest(why) => List::of(
            &[PASS_OVER],
            &values!(..values, request_id: None::<&str>),
        )
        .and_if(has_history, &[LOG_CANCEL], &values!(..values, detail: Note(why))),
    }
}

/// Follows the statements that acquire a lease. It is safe to repeat.
pub(crate) fn start(Claim { name, owner, .. }: &Claim, attempt: &Attempt, holder: &str) -> List {
    let (Attempt { row_state, changes, history, .. }, row) = (attempt, attempt.row());
    let base = values!(
        ..schedules::base(name, changes, holder, *history), owner: owner,
        completion_key: row.completion_key,
    );
    let values = values!(
        ..base, ..row.values(), owner_token: owner, run_job: row.job, public_key: row.public_key(),
        longest_delay: Retry::default().longest_delay(),
    );
    let list = schedules::apply(changes, &base, history.is_some());
    let list = match row_state {
        RowState::New => list.and(&[START_NEW], &values.with_new_version()),
        RowState::Stored => list.and(&[START], &values),
        RowState::Unplanned => list.and(&[START_UNPLANNED, START_NEW_UNPLANNED], &values),
        RowState::Void => return List::default(),
    };
    list.and_if(history.is_some(), &[LOG_START], &values)
}

/// The values of the statements that follow a start.
fn of_run(Claim { name, owner, .. }: &Claim, attempt: &Attempt) -> Values {
    let WorkRow { work_key, completion_key, schedule_id, .. } = attempt.row();
    values!(
        lease: name, owner: owner, work_key: work_key, completion_key: completion_key,
        schedule_id: schedule_id, new_version: new_version(), history: attempt.history,
        start_delay: attempt.start_delay,
    )
}

/// For a transaction that holds the fence's lock, before the run's first step.
#[cfg_attr(not(feature = "steps"), allow(dead_code))]
pub(super) fn mark_steps(id: &Identity) -> List {
    let Some(attempt) = &RunWork::of(id).attempt else { return List::default() };
    List::of(&[MARK_STEPS], &of_run(&id.claim(), attempt))
}

/// For a transaction that holds the fence's lock, has released the lease, and completes the run.
pub(crate) fn succeed(id: &Identity, attempt: &Attempt) -> List {
    let values = values!(..of_run(&id.claim(), attempt), token: id.token, outcome: Note(SUCCEEDED));
    let values = values!(
        ..values, version: attempt.changes.version, expected_version: attempt.succeeded_version,
    );
    let is_continuous = attempt.row().kind == WorkKind::Continuous;
    let end = if is_continuous { END_CONTINUOUS } else { COMPLETE };
    let make_up = |key: &String| List::of(&[MAKE_UP], &values!(..values, work_key: key));
    List::default()
        .and_if(attempt.start.is_behind, &[BACK_ON_TRACK], &values)
        .and(&[end], &values)
        .then(attempt.start.made_up.iter().map(make_up).collect())
}

/// Ends the run's entry in the history. Nothing else changes that row while the lease is held.
pub(crate) fn log_success(id: &Identity, history: Duration, note: Option<String>) -> List {
    let values = values!(..id.values(), history: history, detail: note.as_deref().map(Note));
    List::of(&[LOG_SUCCESS], &values).and_if(note.is_some(), &[LOG_NOTE], &values)
}

/// Follows the statements that release a lease. There is no `end` if the job never started.
pub(crate) fn after_release(claim: &Claim, attempt: &Attempt, end: Option<&RunEnd>) -> List {
    let (row, outcome) = (attempt.row(), end.map(|end| end.outcome.as_str()));
    let mut parts = outcome.unwrap_or("dropped: the job was not started").splitn(2, ": ");
    let version = attempt.released_version;
    let values = values!(
        ..of_run(claim, attempt), new_version: version, outcome: outcome.map(Note),
        kind: parts.next(), detail: parts.next().map(Note), holder: None::<Note<'_>>,
        ended_request: row.request_id.as_ref().filter(|_| !row.is_only_requested()),
    );
    let give_up = |statement, why: &str| {
        let entry =
            attempt.history.map(|_| history::given_up(&values, version, &row.work_key, why));
        List::of(&[statement, FIND_GIVEN_UP], &values).then(entry.unwrap_or_default())
    };
    let list = match (end.map(|end| end.work), row.kind) {
        (Some(WorkEnd::Succeeded), WorkKind::Continuous) => List::of(&[END_CONTINUOUS], &values),
        (Some(WorkEnd::Succeeded), _) => List::of(&[COMPLETE_BY_RELEASE], &values),
        (Some(WorkEnd::Interrupted) | None, _) => List::of(&[INTERRUPT], &values),
        (Some(WorkEnd::Postponed(delay)), _) => {
            List::of(&[POSTPONE], &values!(..values, delay: delay))
        }
        (Some(WorkEnd::GivenUp(why)), _) => give_up(GIVE_UP_NOW, why.reason()),
        (Some(WorkEnd::Failed), _) if attempt.is_last() => {
            give_up(GIVE_UP, &exhausted(row)).and(&[FAIL], &values)
        }
        // After a loss, the next plan gives it up, once no transaction of this run can commit.
        (Some(WorkEnd::Failed | WorkEnd::Lost), _) => List::of(&[FAIL], &values),
    };
    list.and_if(attempt.history.is_some(), &[LOG_RELEASE], &values)
}

/// Follows the first step of a revocation, which has expired this live lease.
pub(crate) async fn interrupt_if_paused(link: &mut Link<'_>, lease: &LeaseRow) -> sqlx::Result<()> {
    let pauses = link.read(List::text(read_pauses(link.tables))).await?;
    let pauses = pauses_in(&pauses)?;
    let is_lease_paused = lease.paused.is_some() || pauses.of_all().is_some();
    let jobs = pauses.iter().map(|(job, _)| job.as_str()).chain(is_lease_paused.then_some(""));
    let list = List::from_iter(jobs.map(|job| {
        let values = values!(
            lease: lease.name, owner: lease.owner, job: job, is_lease_paused: is_lease_paused,
            new_version: new_version(),
        );
        List::of(&[INTERRUPT_PAUSED], &values)
    }));
    if list.items.is_empty() { Ok(()) } else { link.write(list).await.map(drop) }
}

/// Follows a newer generation, once the run with `token` has lost the lease or released it. The
/// target's key, if it has one, replaces that run's. Returns whether it has dropped that key.
pub(crate) async fn supersede(
    link: &mut Link<'_>,
    Target { lease, job, key, renamed_from, .. }: &Target,
    token: i64,
) -> sqlx::Result<bool> {
    let values = values!(lease: lease, token: token, work_key: key, new_version: new_version());
    let names = [job].into_iter().chain(renamed_from).filter(|_| key.is_some());
    let replace = names.map(|job| List::of(&[DROP_REPLACED], &values!(..values, job: job)));
    let list = List::of(&[INTERRUPT_SUPERSEDED], &values).then(replace.collect());
    Ok(link.write(list).await?.changed(DROP_REPLACED) > 0)
}
