//! `fenced_job_history`: the entries of runs and skipped occurrences.

use std::time::Duration;

use super::state;
use crate::{
    backend::{List, Note, Values, statements, tables::digest, values},
    model::period::Times,
    plan::{Skip, snapshot::StateKey},
};

statements! {
    /// Only if the attempt was stored.
    pub(super) LOG_START = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, attempt, holder,
            request_id, previous_at, due_at, next_at, started_at, kept_until)
        SELECT l.lease_name, l.fence_token, l.owner_token, s.job, s.work_key, s.attempts, l.holder,
            $request, $previous, $due, $next, {now}, {now} + $retention
        FROM {leases} l, {state} s
        WHERE l.lease_name = $lease AND l.owner_token = $owner
            AND s.lease_name = $lease AND s.job = $job AND s.unit = $unit AND s.owner_token = $owner
            AND COALESCE(s.work_key, '') = COALESCE($key, ''){or_skip}";

    pub(super) LOG_SUCCESS = "
        UPDATE {history}
        SET outcome = 'succeeded', detail = NULL, ended_at = {now}, kept_until = {now} + $retention
        WHERE lease_name = $lease AND fence_token = $token AND id = $owner";

    /// Only if this run has released the lease: a stale holder records nothing.
    pub(super) LOG_RELEASE = "
        UPDATE {history}
        SET outcome = $kind, detail = $detail, ended_at = {now}, kept_until = {now} + $retention
        WHERE lease_name = $lease AND id = $owner AND outcome IS NULL AND fence_token = (
            SELECT l.fence_token FROM {leases} l
            WHERE l.lease_name = $lease AND l.owner_token = $owner AND l.leased_until = {released}
                AND ($outcome IS NULL OR l.outcome = $outcome))";

    /// Ends the entry of the run that `$owner` has taken over from. A revocation uses up a token
    /// between the two.
    pub(super) LOG_LOST = "
        UPDATE {history}
        SET outcome = COALESCE((SELECT l.outcome FROM {leases} l
                WHERE l.lease_name = $lease AND l.outcome IN ('revoked', 'superseded')), 'lost'),
            ended_at = (SELECT {micros l.ended_at} FROM {leases} l
                WHERE l.lease_name = $lease AND l.outcome IN ('lost', 'revoked', 'superseded'))
        WHERE lease_name = $lease AND outcome IS NULL
            AND fence_token >= (SELECT l.fence_token - 2 FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner)
            AND fence_token < (SELECT l.fence_token FROM {leases} l
                WHERE l.lease_name = $lease AND l.owner_token = $owner)";

    /// Only if the plan was stored, as `$revision`.
    LOG_SKIP = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, attempt, holder,
            outcome, detail, previous_at, due_at, next_at, started_at, ended_at, kept_until)
        SELECT lease_name, 0, $id, job, $key, $attempts, $holder,
            $kind, $detail, $previous, $due, $next, updated_at, updated_at, updated_at + $retention
        FROM {state} WHERE lease_name = $lease AND job = $job AND unit = $unit
            AND revision = $revision{or_skip}";

    pub(super) LOG_CANCEL = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, holder,
            request_id, outcome, detail, started_at, ended_at, kept_until)
        SELECT lease_name, 0, id, job, work_key, $holder,
            id, 'skipped', $detail, {now}, {now}, {now} + $retention
        FROM {requests} WHERE id = $request{or_skip}";
}

pub(crate) fn period(times: Option<Times>) -> Values {
    values!(
        previous: times.map(|it| it.previous), due: times.map(|it| it.at),
        next: times.map(|it| it.next),
    )
}

/// Empty if the history is off.
pub(super) fn skips(
    row: &StateKey,
    skips: &[Skip],
    revision: &str,
    holder: &str,
    retention: Option<Duration>,
) -> List {
    List::from_iter(skips.iter().filter(|_| retention.is_some()).map(|skip| {
        let values = values!(
            ..state::key(row), ..period(skip.times), key: skip.key, attempts: skip.attempts,
            id: format!("{}/{}", skip.key, digest(&format!("{revision}{row:?}"))),
            kind: if skip.attempts > 0 { "given_up" } else { "skipped" }, detail: Note(&skip.why),
            holder: Note(holder), revision: revision, retention: retention,
        );
        List::of(&[LOG_SKIP], &values)
    }))
}
