//! Every change of a job's state. Each gives the row a new revision, which outdates earlier plans.
//!
//! ```text
//! register ──▶ waiting ── start ──▶ running ── succeed ──▶ done
//!               │  ▲                   │
//!               │  └─ fail, interrupt ─┘
//!               └─ replan, give up ──▶ given up, and listed if required ── dismiss
//! ```

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{
    done::RECORD_REQUESTED,
    history::{self, LOG_CANCEL, LOG_RELEASE, LOG_START, LOG_SUCCESS},
    leases::CREATE_LEASE,
    requests::DELETE_REQUEST,
    state,
    unfinished::{self, ADD_ATTEMPTS, FINISH},
};
use crate::{
    backend::{Claim, Identity, Link, List, Note, Sql, Values, statements, values},
    model::{
        run_end::{RunEnd, Verdict},
        status_names::RequestKind,
    },
    plan::{
        CONTINUOUS, RULES, Update,
        attempt::Attempt,
        request::Request,
        snapshot::{Snapshot, State, StateKey, Unit},
        steps_line,
        unit::SCHEDULED,
    },
};

statements! {
    REGISTER = "
        INSERT{ignore} INTO {state} (lease_name, job, unit, revision, updated_at,
            schedule, checkpoint, settled_at, next_at, backlog, skipped, given_up)
        VALUES ($lease, $job, $unit, $revision, {now},
            $schedule, $checkpoint, $settled_at, $next_at, $backlog, $skipped, $given_up){or_skip}";

    /// Stores a plan that starts nothing: it may skip occurrences, give up work or retire the job.
    REPLAN = "
        UPDATE {state} SET revision = $revision, updated_at = {now},
            schedule = COALESCE($schedule, schedule), checkpoint = $checkpoint,
            settled_at = COALESCE($settled_at, settled_at), next_at = $next_at, backlog = $backlog,
            skipped = COALESCE($skipped, skipped), given_up = $given_up,
            attempts = COALESCE($attempts, attempts),
            outcome = CASE WHEN $attempts IS NULL THEN outcome END
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND revision = $planned_from";

    /// Counts an attempt if `$owner` has the lease, its plan is current and the work is not done.
    /// Without a plan, `$planned_from`, `$attempts` and `$backoff` are NULL, and required work
    /// stays required. Repeating it changes nothing.
    pub(super) START = "
        UPDATE {state} SET revision = $owner, updated_at = {now},
            schedule = COALESCE($schedule, schedule), checkpoint = $checkpoint,
            settled_at = COALESCE($settled_at, settled_at), next_at = $next_at, backlog = $backlog,
            skipped = COALESCE($skipped, skipped), given_up = $given_up,
            work_key = $key, owner_token = $owner, attempts = COALESCE($attempts, attempts + 1),
            max_attempts = $max_attempts, backoff = COALESCE($backoff, 0),
            retry_at = {now} + COALESCE($backoff,
                CASE WHEN retry_at IS NOT NULL AND unit <> 'work/' THEN 0 END), outcome = NULL
        WHERE job = $job AND unit = $unit AND lease_name = (SELECT l.lease_name FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner)
            AND revision = COALESCE($planned_from, revision) AND COALESCE(owner_token, '') <> $owner
            AND (SELECT 1 FROM {done} d
                WHERE d.lease_name = $lease AND d.work_key = $done_key) IS NULL";

    /// The same for a unit without a row.
    pub(super) START_FIRST = "
        INSERT{ignore} INTO {state} (lease_name, job, unit, revision, updated_at,
            schedule, checkpoint, settled_at, next_at, backlog, skipped, given_up,
            work_key, owner_token, attempts, max_attempts, backoff, retry_at)
        SELECT $lease, $job, $unit, $owner, {now},
            $schedule, $checkpoint, $settled_at, $next_at, $backlog, $skipped, $given_up,
            $key, $owner, COALESCE($attempts, 1), $max_attempts, COALESCE($backoff, 0),
            {now} + $backoff
        FROM {leases} l WHERE l.lease_name = $lease AND l.owner_token = $owner
            AND (SELECT 1 FROM {done} d
                WHERE d.lease_name = $lease AND d.work_key = $done_key) IS NULL{or_skip}";

    /// An item has no schedule, so nothing else would end its job's rejection.
    END_REJECTION = "
        DELETE FROM {state} WHERE lease_name = $lease AND job = $job AND unit = 'schedule'
            AND schedule LIKE 'invalid: %' AND checkpoint NOT LIKE '%former %'";

    /// Undoes the start of a request that is no longer pending, and leaves its row to pruning. In a
    /// DELETE, InnoDB would lock what the subqueries read.
    pub(super) WITHDRAW = "
        UPDATE {state} SET outcome = 'retired', attempts = 0, work_key = NULL, owner_token = NULL
        WHERE job = $job AND unit = $unit AND lease_name = (SELECT l.lease_name FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner)
            AND (SELECT 1 FROM {requests} WHERE id = $request) IS NULL";

    /// Makes the work required. `$listed` is the row that lists it already, if it is a request's.
    /// MySQL reads the table of an UPDATE only through a derived table.
    MARK_STEPS = "
        UPDATE {state}
        SET revision = $revision, schedule = 'steps', retry_at = COALESCE(retry_at, {now})
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND owner_token = $owner
            AND (SELECT n FROM (SELECT 1 AS n FROM {state} u WHERE u.lease_name = $lease
                AND u.unit = $listed AND COALESCE(u.outcome, '') <> 'retired'
                AND (SELECT 1 FROM {done} d WHERE d.lease_name = $lease AND d.work_key = $key)
                    IS NULL LIMIT 1) p) IS NULL";

    /// The same for an occurrence: its line goes into the checkpoint, before the line `$rules`. A
    /// job that was retired during its run is monitored until it leaves again, which lists the
    /// work.
    MARK_PERIOD_STEPS = "
        UPDATE {state} SET revision = $revision, checkpoint = REPLACE(checkpoint, $rules, $lines),
            next_at = CASE WHEN next_at IS NULL AND owner_token = $owner THEN {now} ELSE next_at END
        WHERE job = $job AND unit = 'schedule' AND lease_name = (SELECT l.lease_name FROM {leases} l
            WHERE l.lease_name = $lease AND l.owner_token = $owner)";

    /// The run takes over the records of an earlier request, or of the job's former name.
    /// Dismissing that row would delete them.
    ADOPT_STEPS = "
        DELETE FROM {state} WHERE work_key = $key AND schedule = 'steps' AND owner_token <> $owner
            AND lease_name = (SELECT l.lease_name FROM {leases} l{fence_index}
                WHERE l.lease_name = $lease AND l.fence_token = $token AND l.owner_token = $owner)";

    /// As after a failure, `retry_at - backoff` is when the attempt ended.
    SUCCEED = "
        UPDATE {state}
        SET revision = $revision, updated_at = {now}, outcome = 'succeeded', given_up = NULL,
            retry_at = {now} + backoff,
            next_at = CASE WHEN next_at IS NOT NULL THEN $next_at END
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND owner_token = $owner";

    /// Only a schedule keeps its row after a success.
    SUCCEED_UNIT = "
        DELETE FROM {state}
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND owner_token = $owner";

    /// A request has done an occurrence that was skipped or had failed.
    SUCCEED_REQUESTED = "
        UPDATE {state}
        SET revision = $revision, updated_at = {now}, given_up = NULLIF(given_up, $key),
            retry_at = CASE WHEN work_key = $key OR outcome = 'succeeded'
                THEN {now} + backoff ELSE retry_at END,
            outcome = CASE WHEN work_key = $key THEN 'succeeded' ELSE outcome END
        WHERE lease_name = $lease AND job = $job AND unit = 'schedule'";

    /// A run without a work key can succeed by releasing its lease. This and the next two apply
    /// only if the release did: a stale holder records nothing.
    SUCCEED_RELEASED = "
        DELETE FROM {state}
        WHERE job = $job AND unit = $unit AND unit <> 'schedule' AND owner_token = $owner
            AND lease_name = (SELECT l.lease_name FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner
                AND l.leased_until = {released} AND l.outcome = $outcome)";

    FAIL = "
        UPDATE {state} SET revision = $revision, updated_at = {now}, outcome = $outcome,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} + backoff END
        WHERE job = $job AND unit = $unit AND owner_token = $owner
            AND outcome IS NULL AND attempts > 0
            AND lease_name = (SELECT l.lease_name FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner
                AND l.leased_until = {released} AND l.outcome = $outcome)";

    /// Gives the attempt back, and makes the work due at once.
    INTERRUPT = "
        UPDATE {state} SET revision = $revision, updated_at = {now},
            outcome = COALESCE($outcome, 'dropped'), attempts = attempts - 1, backoff = 0,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END,
            next_at = CASE WHEN next_at > {now} THEN {now} ELSE next_at END
        WHERE job = $job AND unit = $unit AND owner_token = $owner
            AND outcome IS NULL AND attempts > 0
            AND lease_name = (SELECT l.lease_name FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner
                AND l.leased_until = {released} AND ($outcome IS NULL OR l.outcome = $outcome))";

    /// The same for the run whose lease a newer generation has expired.
    INTERRUPT_SUPERSEDED = "
        UPDATE {state} SET revision = $revision, updated_at = {now},
            outcome = 'superseded', attempts = attempts - 1, backoff = 0,
            retry_at = CASE WHEN retry_at IS NOT NULL THEN {now} END,
            next_at = CASE WHEN next_at > {now} THEN {now} ELSE next_at END
        WHERE lease_name = $lease AND outcome IS NULL AND attempts > 0
            AND owner_token = (SELECT l.owner_token FROM {leases} l WHERE l.lease_name = $lease
                AND l.fence_token = $token AND l.outcome = 'superseded')";

    /// Closes the job's latest `once` work, because a newer generation has another key. Its steps
    /// stay, in case it runs again. The items of a scheduler do not replace each other.
    CLOSE_REPLACED = "
        UPDATE {state} SET revision = $revision, updated_at = {now},
            outcome = 'retired', attempts = 0, given_up = NULL, settled_at = NULL
        WHERE lease_name = $lease AND job = $job AND unit LIKE 'work/%' AND unit <> $unit
            AND retry_at IS NOT NULL AND COALESCE(outcome, '') <> 'retired' AND skipped IS NULL
            AND owner_token = (SELECT l.owner_token FROM {leases} l
                WHERE l.lease_name = $lease AND l.fence_token = $token)";

    /// A request that stops between its steps stays, and is listed as unfinished.
    CLOSE_REQUEST = "
        DELETE FROM {state} WHERE lease_name = $lease AND job = $job AND unit = $unit
            AND ($is_done = 1 OR COALESCE(schedule, '') <> 'steps')";

    /// Follows every request that ends without a success. `$key` is NULL unless it leaves an
    /// occurrence undone, and counts only if no dismissal has deleted the request. The new
    /// `updated_at` makes the schedule decide the lease's health.
    GIVE_UP = "
        UPDATE {state} SET revision = $revision, updated_at = {now},
            given_up = COALESCE((SELECT $key FROM {requests} r WHERE r.id = $request), given_up)
        WHERE lease_name = $lease AND job = $job AND unit = 'schedule'";

    /// A request starts without changing the revision of another row with its work. This changes
    /// it, if the lease was acquired since it had `$token`.
    pub(crate) OUTDATE = "
        UPDATE {state} SET revision = $revision
        WHERE job = $job AND unit = $unit AND lease_name = (SELECT l.lease_name FROM {leases} l
            WHERE l.lease_name = $lease AND l.fence_token <> COALESCE($token, 0))";

    /// An operator's `dismiss` of `once` work. It is not retried, even if attempts are left.
    pub(crate) DISMISS_WORK = "
        UPDATE {state}
        SET revision = $revision, updated_at = {now}, outcome = 'retired', given_up = work_key,
            schedule = NULL
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND revision = $planned_from";

    /// Undoes `GIVE_UP` if the history has the dismissal `$action`, unless the schedule's own
    /// latest attempt has left the key undone.
    pub(crate) DISMISS_GIVEN_UP = "
        UPDATE {state} SET revision = $revision, given_up = NULL
        WHERE lease_name = $lease AND job = $job AND unit = 'schedule' AND given_up = $key
            AND (outcome = 'succeeded' OR attempts = 0 OR COALESCE(work_key, '') <> $key)
            AND EXISTS (SELECT 1 FROM {history} h
                WHERE h.lease_name = $lease AND h.fence_token = 0 AND h.id = $action)";

    /// An operator's `retry` of `once` work: `max_attempts` counts from here.
    pub(crate) RETRY_WORK = "
        UPDATE {state} SET revision = $revision, settled_at = attempts
        WHERE lease_name = $lease AND job = $job AND unit = $unit AND revision = $planned_from
            AND COALESCE(settled_at, -1) <> attempts";

    /// An operator's `retire`, for one job or with NULL for all. It does nothing if `$action` is
    /// already in the history. Dismissed work keeps its attempts, so that it does not run again.
    /// Work with steps stays as it is.
    /// MySQL assigns from left to right, so no column is read after it was set.
    pub(crate) DISMISS = "
        UPDATE {state} SET revision = $action, updated_at = {now},
            next_at = CASE WHEN next_at >= $overdue_before AND (given_up IS NOT NULL
                OR attempts >= max_attempts AND COALESCE(outcome NOT IN ('succeeded', 'retired'),
                    owner_token NOT IN (SELECT l.owner_token FROM {leases} l
                        WHERE l.lease_name = $lease AND {micros l.leased_until} > $now)))
                THEN next_at END,
            outcome = CASE
                WHEN (unit <> 'schedule' OR attempts >= max_attempts OR given_up = work_key)
                AND COALESCE(outcome NOT IN ('succeeded', 'retired'),
                    owner_token NOT IN (SELECT l.owner_token FROM {leases} l
                        WHERE l.lease_name = $lease AND {micros l.leased_until} > $now))
                THEN 'retired' ELSE outcome END,
            given_up = CASE WHEN unit <> 'schedule' THEN given_up END
        WHERE lease_name = $lease AND ($job IS NULL OR job = $job) AND unit NOT LIKE 'unfinished%'
            AND NOT ($keeps_required = 1 AND {is_required_work})
            AND COALESCE(schedule, '') <> 'steps'
            AND NOT EXISTS (SELECT 1 FROM {history} h
                WHERE h.lease_name = $lease AND h.fence_token = 0 AND h.id = $action)";

    pub(crate) DISMISS_REQUESTS = "
        DELETE FROM {state}
        WHERE lease_name = $lease AND ($job IS NULL OR job = $job) AND unit LIKE 'request/%'
            AND COALESCE(schedule, '') <> 'steps' AND NOT EXISTS (SELECT 1 FROM {history} h
                WHERE h.lease_name = $lease AND h.fence_token = 0 AND h.id = $action)";
}

fn revised(key: &StateKey) -> Values {
    values!(..state::key(key), revision: uuid::Uuid::new_v4().to_string())
}

fn planned(key: &StateKey, update: &Update) -> Values {
    values!(
        ..state::key(key), schedule: update.schedule, checkpoint: update.checkpoint,
        settled_at: update.settled_at, next_at: update.next_at, backlog: update.backlog,
        skipped: update.skipped, given_up: update.given_up,
    )
}

fn attempted(attempt: &Attempt) -> Values {
    values!(
        key: attempt.work_key, done_key: attempt.done_key, retention: attempt.history,
        request: attempt.request.as_ref().map(|request| &request.id),
    )
}

/// Follows the statements that acquire a lease.
pub(super) fn start(claim: &Claim, holder: &str) -> List {
    let Some(attempt) = claim.attempt.as_deref() else { return List::default() };
    let (Attempt { state, update, history, .. }, plan) = (attempt, attempt.planned.as_ref());
    let values = values!(
        ..planned(state, update), ..attempted(attempt),
        ..history::period(attempt.occurrence.as_ref().map(|it| it.times)),
        owner: claim.owner, planned_from: plan.map(|it| &it.revision),
        attempts: plan.map(|it| it.number), max_attempts: plan.map(|it| it.max_attempts),
        backoff: plan.map(|it| it.backoff),
    );
    let revision = claim.owner.to_string();
    List::default()
        .and_if(plan.is_none_or(|plan| !plan.revision.is_empty()), &[START], &values)
        .and_if(plan.is_none_or(|plan| plan.revision.is_empty()), &[START_FIRST], &values)
        .and_if(update.skipped.as_deref() == Some(SCHEDULED), &[END_REJECTION], &values)
        .and_if(attempt.request.is_some(), &[WITHDRAW], &values)
        .and_if(history.is_some(), &[LOG_START], &values)
        .then(unfinished::changes(state, update, &revision))
        .then(history::skips(state, &update.skips, &revision, holder, *history))
}

/// For a transaction that holds the fence's lock, before the run's first step. It stores the `new`
/// attempt of work that has no state row.
#[cfg_attr(not(feature = "steps"), allow(dead_code))]
pub(super) fn mark_steps(id: &Identity, new: Option<&Arc<Attempt>>) -> List {
    let Some((attempt, key)) = new.or(id.attempt.as_ref()).zip(id.work_key()) else {
        return List::default();
    };
    let values = values!(
        ..revised(&attempt.state), owner: id.owner, token: id.token, key: key, rules: RULES,
        lines: steps_line(key) + RULES,
        listed: attempt.request.as_ref().map(|_| unfinished::unit_of(key)),
    );
    start(&Claim { attempt: new.cloned(), ..id.claim() }, "")
        .and_if(attempt.state.unit != Unit::Schedule, &[MARK_STEPS], &values)
        .and_if(attempt.occurrence.is_some(), &[MARK_PERIOD_STEPS], &values)
        .and(&[ADOPT_STEPS], &values)
}

/// For a transaction that holds the fence's lock and completes the run.
pub(super) fn succeed(id: &Identity) -> List {
    id.attempt.iter().chain(id.attempt_for_steps()).map(|it| succeed_attempt(id, it)).collect()
}

fn succeed_attempt(id: &Identity, attempt: &Attempt) -> List {
    let listed = attempt.occurrence.as_ref().filter(|it| it.is_listed);
    let values = values!(
        ..revised(&attempt.state), ..attempted(attempt), owner: id.owner, token: id.token,
        next_at: attempt.update.next_after_success,
        listed: listed.map(|it| unfinished::unit_of(&it.key)),
    );
    let requested = [SUCCEED_REQUESTED, DELETE_REQUEST, RECORD_REQUESTED];
    List::of(&[if attempt.state.unit == Unit::Schedule { SUCCEED } else { SUCCEED_UNIT }], &values)
        .and_if(attempt.request.is_some(), &requested, &values)
        .and_if(listed.is_some(), &[FINISH], &values)
        .and_if(attempt.history.is_some(), &[LOG_SUCCESS], &values)
}

/// Follows the statements that release a lease. There is no `end` if the job never started.
pub(super) fn after_release(claim: &Claim, end: Option<&RunEnd>) -> List {
    let attempt = claim.attempt.as_deref().filter(|it| !it.is_unwritable.load(Relaxed));
    let Some(attempt) = attempt else { return List::default() };
    let transition = match end.map(RunEnd::verdict) {
        // It is never done.
        Some(Verdict::Succeeded) if attempt.update.schedule.as_deref() == Some(CONTINUOUS) => {
            INTERRUPT
        }
        Some(Verdict::Succeeded) => SUCCEED_RELEASED,
        Some(Verdict::Failed) => FAIL,
        Some(Verdict::Interrupted) | None => INTERRUPT,
    };
    let outcome = end.map(|end| end.outcome.as_str());
    let mut parts = outcome.unwrap_or("dropped: the job was not started").splitn(2, ": ");
    let values = values!(
        ..revised(&attempt.state), owner: claim.owner, outcome: outcome.map(Note),
        kind: parts.next(), detail: parts.next().map(Note), retention: attempt.history,
    );
    List::of(&[transition], &values).and_if(attempt.history.is_some(), &[LOG_RELEASE], &values)
}

/// Follows a newer generation, once the run with `token` has lost the lease or released it. With
/// `once` work, the key of `job` replaces that run's. Returns whether it has closed that key.
pub(crate) async fn supersede<P: Sql>(
    link: &mut Link<'_, P>,
    job: &StateKey,
    token: i64,
) -> sqlx::Result<bool> {
    let values = values!(..revised(job), token: token);
    let is_once = job.unit.once_key().is_some();
    let list =
        List::of(&[INTERRUPT_SUPERSEDED], &values).and_if(is_once, &[CLOSE_REPLACED], &values);
    Ok(link.write(list).await?.changed(CLOSE_REPLACED) > 0)
}

/// Why a request is deleted without having succeeded.
pub(crate) enum Closing<'a> {
    /// Another run has completed its work.
    Done,
    /// With its state after the last attempt.
    GivenUp(Box<State>),
    /// With the reason, and the holder and the retention for the history.
    Cancelled(&'a str, &'a str, Option<Duration>),
}

pub(crate) fn close_request(request: &Request, closing: Closing<'_>) -> List {
    // A request with steps is listed. So is the work of a retry, possibly under a former name.
    let is_undone = matches!(&closing, Closing::GivenUp(state) if !state.has_steps())
        && !request.is_extra()
        && request.kind != RequestKind::Retry;
    let values = values!(
        ..revised(&request.state_key()), request: request.id,
        key: is_undone.then_some(&request.work_key), listed: unfinished::unit_of(&request.work_key),
        is_done: i64::from(matches!(closing, Closing::Done)),
    );
    let list = List::of(&[CLOSE_REQUEST, GIVE_UP], &values);
    let list = match closing {
        Closing::Done => list.and(&[FINISH], &values),
        Closing::GivenUp(state) => {
            let (attempts, error) = (state.attempts, state.outcome.as_deref().map(Note));
            list.and(&[ADD_ATTEMPTS], &values!(..values, attempts: attempts, error: error))
        }
        Closing::Cancelled(why, holder, retention) => {
            let logged =
                values!(..values, detail: Note(why), holder: Note(holder), retention: retention);
            list.and_if(retention.is_some(), &[LOG_CANCEL], &logged)
        }
    };
    list.and(&[DELETE_REQUEST], &values)
}

/// An update of a state row that is made without the lease.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) key: StateKey,
    /// `None` registers the job.
    pub(crate) revision: Option<String>,
    pub(crate) has_lease: bool,
    pub(crate) update: Update,
}

impl Change {
    pub(crate) fn new(key: StateKey, snapshot: &Snapshot, update: Update) -> Self {
        let revision = snapshot.state.as_ref().map(|state| state.revision.clone());
        Self { key, revision, has_lease: snapshot.lease.is_some(), update }
    }

    /// Gives the row this revision, if it still has the one that was read.
    pub(crate) fn list(&self, revision: &str, holder: &str, retention: Option<Duration>) -> List {
        let Self { key, revision: read, has_lease, update } = self;
        let values = values!(
            ..planned(key, update), revision: revision, planned_from: read,
            attempts: update.clears_attempts.then_some(0),
        );
        List::default()
            .and_if(!has_lease, &[CREATE_LEASE], &values)
            .and(&[if read.is_some() { REPLAN } else { REGISTER }], &values)
            .then(unfinished::changes(key, update, revision))
            .then(history::skips(key, &update.skips, revision, holder, retention))
    }
}

/// Applies the changes whose rows still have their revision. Returns the indexes of those.
pub(crate) async fn save<P: Sql>(
    link: &mut Link<'_, P>,
    changes: &[Change],
    holder: &str,
    retention: Option<Duration>,
) -> sqlx::Result<HashSet<usize>> {
    let mut order: Vec<usize> = (0..changes.len()).collect();
    order.sort_by_key(|&at| &changes[at].key);
    let revision = uuid::Uuid::new_v4().to_string();
    let list = order.iter().map(|&at| changes[at].list(&revision, holder, retention)).collect();
    let response = link.write(list).await?;
    let results = order.into_iter().zip(response.of(&[REGISTER, REPLAN]));
    Ok(results.filter(|(_, result)| result.changed > 0).map(|(at, _)| at).collect())
}
