//! The rows of `fenced_job_state` that list unfinished occurrences.
//!
//! | column | content |
//! |---|---|
//! | `unit` | `unfinished/<key>`, or `unfinished-range/<first key>` |
//! | `given_up`, `skipped` | the first and the last key |
//! | `work_key` | the key, unless it is a range |
//! | `checkpoint` | the cause, the start of the period, the first due time, the next occurrence |
//! | `settled_at` | the last due time |
//! | `backlog` | how many occurrences follow the first |
//!
//! So release 549b891 reports them as given up, never prunes them, and keeps the completion record
//! of one that it reruns. They change only together with the revision of their schedule's row.

use super::state;
use crate::{
    backend::{List, Note, Row, Sql, response::invalid, statements, values},
    plan::{
        HAS_STEPS, Span, Update,
        snapshot::{StateKey, Unit},
        unfinished::Owed,
    },
};

statements! {
    /// This and the next two apply only if the plan was stored, as `$revision`.
    LIST = "
        INSERT{ignore} INTO {state} (lease_name, job, unit, revision, updated_at, schedule,
            checkpoint, settled_at, backlog, given_up, skipped, work_key, attempts, outcome)
        SELECT lease_name, job, $unit, revision, updated_at, $schedule,
            $checkpoint, $last, $count - 1, $first_key, $last_key, $key, $attempts, $error
        FROM {state} WHERE lease_name = $lease AND job = $job AND unit = 'schedule'
            AND revision = $revision{or_skip}";

    /// MySQL reads the table of a DELETE only through a derived table.
    UNLIST = "
        DELETE FROM {state} WHERE job = $job AND unit = $unit AND lease_name = (
            SELECT lease_name FROM (SELECT s.lease_name FROM {state} s WHERE s.lease_name = $lease
                AND s.job = $job AND s.unit = 'schedule' AND s.revision = $revision LIMIT 1) p)";

    UNLIST_REOPENED = "
        DELETE FROM {state} WHERE job = $job AND unit LIKE 'unfinished%'
            AND settled_at > $after AND settled_at < $before AND lease_name = (
            SELECT lease_name FROM (SELECT s.lease_name FROM {state} s WHERE s.lease_name = $lease
                AND s.job = $job AND s.unit = 'schedule' AND s.revision = $revision LIMIT 1) p)";

    /// In the commit that completes the occurrence.
    pub(super) FINISH = "
        DELETE FROM {state} WHERE lease_name = $lease AND job = $job AND unit = $listed";

    /// Adds the attempts of a request that is given up, also under a former name of the job.
    /// Repeating it changes nothing.
    pub(super) ADD_ATTEMPTS = "
        UPDATE {state} SET attempts = attempts + $attempts, outcome = $error, updated_at = {now}
        WHERE unit = $listed AND COALESCE(outcome, '') <> 'retired'
            AND lease_name = (SELECT r.lease_name FROM {requests} r WHERE r.id = $request)";

    /// The rows that may list a key: its own, and all ranges. A renamed job keeps its list under
    /// the old name, so they can be of any job.
    pub(super) READ_UNFINISHED = "
        SELECT job, schedule, checkpoint, settled_at, backlog, given_up, skipped, attempts, outcome
        FROM {state} s WHERE lease_name = $lease AND unit LIKE 'unfinished%'
            AND (work_key IS NULL OR work_key = $key)
            AND COALESCE(outcome, '') <> 'retired' AND NOT EXISTS (SELECT 1 FROM {done} d
                WHERE d.lease_name = s.lease_name AND d.work_key = s.work_key)";
}

/// Follows the statement that stores a plan.
pub(super) fn changes(row: &StateKey, update: &Update, revision: &str) -> List {
    let stored = || values!(..state::key(row), revision: revision);
    let reopened = update.reopened.map(|(after, before)| {
        List::of(&[UNLIST_REOPENED], &values!(..stored(), after: after, before: before))
    });
    let unlisted = update.unlisted.iter();
    let unlisted = unlisted.map(|unit| List::of(&[UNLIST], &values!(..stored(), unit: unit)));
    let listed = update.listed.iter().map(|owed @ Owed { key, span, count, .. }| {
        let values = values!(
            ..stored(), unit: owed.unit().to_string(), schedule: span.schedule, count: count,
            checkpoint: owed.checkpoint(), last: span.last, first_key: key, last_key: span.last_key,
            key: (*count == 1).then_some(key), attempts: owed.attempts,
            error: owed.error.as_deref().map(Note),
        );
        List::of(&[LIST], &values)
    });
    reopened.into_iter().chain(unlisted).chain(listed).collect()
}

/// Whether a state row counts the attempts at required `once` work, or at a request with steps.
/// These have no second row. Without a retry time, a row only numbers the runs in the history. `s`
/// is a prefix, such as `s.`.
pub(crate) fn is_required_work(s: &str) -> String {
    format!(
        "({s}unit LIKE 'work/_%' AND {s}retry_at IS NOT NULL AND {s}checkpoint IS NULL \
         OR COALESCE({s}schedule, '') = '{HAS_STEPS}')"
    )
}

/// The `unit` that lists a key.
pub(super) fn unit_of(key: &str) -> String {
    Unit::Unfinished(key.to_owned()).to_string()
}

pub(crate) fn decode<P: Sql>(row: &Row<P>) -> sqlx::Result<Owed> {
    let read = Owed::read_checkpoint(&row.text("checkpoint")?);
    let (cause, times) = read.ok_or_else(|| invalid("checkpoint"))?;
    Ok(Owed {
        key: row.text("given_up")?,
        span: Span {
            previous: times.previous,
            first: times.at,
            last: row.int("settled_at")?,
            last_key: row.text("skipped")?,
            schedule: row.text("schedule")?,
        },
        next: times.next,
        count: row.int("backlog")?.saturating_add(1),
        cause,
        attempts: row.int("attempts")?,
        error: row.opt_text("outcome")?,
    })
}
