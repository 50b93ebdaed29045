//! `fenced_job_history`: the entries of runs and skipped occurrences.

use crate::{
    db::{List, Note, Values, statements, tables::digest, values},
    work::plan::changes::Skip,
};

statements! {
    /// Only if the attempt was stored.
    pub(super) LOG_START = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, attempt, holder,
            request_id, previous_at, due_at, next_at, started_at, kept_until)
        SELECT l.lease_name, l.fence_token, l.owner_token, $run_job, $public_key,
            w.attempts, l.holder, w.request_id, w.period_start, w.period_end,
            w.next_due_at, {now}, {now} + $history
        FROM {leases} l, {work} w
        WHERE l.lease_name = $lease AND l.owner_token = $owner
            AND w.lease_name = $lease AND w.work_key = $work_key
            AND w.owner_token = $owner{or_skip}" => LOG_START_SET;

    pub(crate) LOG_SUCCESS = "
        UPDATE {history}
        SET outcome = 'succeeded', detail = NULL, ended_at = {now}, kept_until = {now} + $history
        WHERE lease_name = $lease AND fence_token = $token AND id = $owner";

    /// Follows `LOG_SUCCESS`, whose text is part of a released routine on MySQL.
    pub(super) LOG_NOTE = "
        UPDATE {history} SET detail = $detail
        WHERE lease_name = $lease AND fence_token = $token AND id = $owner";

    /// Follows the release. The work stays done.
    pub(crate) LOG_LATE_ERROR = "
        UPDATE {history} SET outcome = 'failed', detail = $error
        WHERE lease_name = $lease AND fence_token = $token AND id = $owner";

    pub(crate) FIND_SUCCESS = "
        SELECT fence_token FROM {history} WHERE lease_name = $lease AND fence_token = $token
            AND id = $owner AND outcome = 'succeeded'";

    /// Only if this run has released the lease: a stale holder records nothing.
    pub(super) LOG_RELEASE = "
        UPDATE {history}
        SET outcome = $kind, detail = $detail, ended_at = {now}, kept_until = {now} + $history
        WHERE lease_name = $lease AND id = $owner AND outcome IS NULL AND fence_token = (
            SELECT l.fence_token FROM {leases} l
            WHERE l.lease_name = $lease AND l.owner_token = $owner AND l.leased_until = {released}
                AND ($outcome IS NULL OR l.outcome = $outcome))";

    /// Ends the entry of the run that `$owner` has taken over from. A revocation uses up a token
    /// between the two.
    pub(crate) LOG_LOST = "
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

    /// This and the next two apply only if the change that they record was stored.
    LOG_SKIP = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, holder,
            outcome, detail, previous_at, due_at, next_at, started_at, ended_at, kept_until)
        SELECT lease_name, 0, $id, job, $key, $holder,
            'skipped', $detail, $previous, $due, $next, updated_at, updated_at,
            updated_at + $history
        FROM {schedules}
        WHERE lease_name = $lease AND schedule_id = $saved_id AND version = $new_version{or_skip}";

    LOG_GIVEN_UP = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, attempt, holder,
            outcome, detail, previous_at, due_at, next_at, started_at, ended_at, kept_until)
        SELECT lease_name, 0, $id, job, CASE WHEN kind <> 'plain' THEN work_key END, attempts,
            COALESCE($holder,
                (SELECT {bytes l.holder} FROM {leases} l WHERE l.lease_name = $lease)),
            'given_up', $detail, period_start, period_end, next_due_at,
            updated_at, updated_at, updated_at + $history
        FROM {work}
        WHERE lease_name = $lease AND work_key = $key AND version = $new_version{or_skip}";

    pub(super) LOG_CANCEL = "
        INSERT{ignore} INTO {history} (lease_name, fence_token, id, job, work_key, holder,
            request_id, outcome, detail, started_at, ended_at, kept_until)
        SELECT lease_name, 0, $request_id, job, work_key, $holder,
            $request_id, 'skipped', $detail, {now}, {now}, {now} + $history
        FROM {work}
        WHERE lease_name = $lease AND work_key = $work_key AND version = $new_version{or_skip}";
}

/// `base` has the lease, the holder, the retention `history`, and the `version` of the change.
pub(super) fn skip(base: &Values, version: i64, skip: &Skip) -> List {
    let Skip { key, times, why, .. } = skip;
    if skip.is_given_up {
        return given_up(base, version, key, why);
    }
    let values = values!(
        ..entry(base, version, key, why), previous: times.map(|it| it.previous),
        due: times.map(|it| it.at), next: times.map(|it| it.next),
    );
    List::of(&[LOG_SKIP], &values)
}

/// As [`skip`], for work whose stored row has its attempts.
pub(super) fn given_up(base: &Values, version: i64, key: &str, why: &str) -> List {
    List::of(&[LOG_GIVEN_UP], &entry(base, version, key, why))
}

fn entry(base: &Values, version: i64, key: &str, why: &str) -> Values {
    let id = format!("{key}/{}", digest(&version.to_string()));
    values!(..base, id: id, key: key, detail: Note(why))
}
