//! Reads `fenced_job_state`. Its writes are in [`transitions`](super::transitions).
//!
//! The row of `once` work or of a request has no schedule, and uses these columns otherwise. A plan
//! that leaves one NULL keeps its value.
//!
//! | column | content |
//! |---|---|
//! | `schedule` | `steps`, once a run has used steps |
//! | `skipped` | `scheduled`, once a scheduler has run the work |
//! | `settled_at` | the number of attempts before an operator's latest `retry` |

use std::sync::Arc;

use super::done::{self, READ_COMPLETIONS};
use crate::{
    backend::{Link, List, Row, Sql, Values, statements, values},
    model::lease::LeaseName,
    plan::{
        INVALID, LEFT, NEWER, PossibleName, RETIRED, alias_line, rollback_line,
        snapshot::{Completion, LeaseState, Others, Snapshot, State, StateKey, Unit},
    },
};

statements! {
    pub(super) READ_STATE = "
        SELECT {now} AS now_us, l.fence_token, l.owner_token AS lease_owner,
            {micros l.leased_until} AS until_us, length(l.paused) AS is_paused,
            CASE WHEN l.outcome IN ('lost', 'revoked', 'superseded') THEN 1 END AS was_lost,
            s.revision, s.schedule, s.checkpoint, s.settled_at, s.next_at, s.backlog, s.skipped,
            s.given_up, s.work_key, s.owner_token, s.attempts, s.backoff, s.retry_at, s.outcome,
            d.work_key AS done_key, d.fence_token AS done_token, {micros d.done_at} AS done_us
        FROM (SELECT 1 AS n) n
        LEFT JOIN {leases} l ON l.lease_name = $lease
        LEFT JOIN {state} s ON s.lease_name = $lease AND s.job = $job AND s.unit = $unit
        LEFT JOIN {done} d ON d.lease_name = $lease AND d.work_key = COALESCE(s.work_key, $once)";

    /// An earlier try with the same owner token may have stored the attempt.
    pub(super) READ_ATTEMPT = "
        SELECT attempts FROM {state} WHERE lease_name = $lease AND job = $job AND unit = $unit
            AND owner_token = $owner AND COALESCE(work_key, '') = COALESCE($key, '')";

    READ_OTHERS = "
        SELECT job, schedule, checkpoint, settled_at, next_at, given_up, work_key, attempts, outcome
        FROM {state} WHERE lease_name = $lease AND job <> $job AND unit = $unit";

    // A name that has left a list was not replaced by a deploy.
    FIND_ALIAS = "
        SELECT n.job AS job FROM {state} n
        JOIN {state} o ON o.lease_name = n.lease_name AND o.job = $old AND o.unit = 'schedule'
        WHERE n.job = $new AND n.unit = 'schedule' AND n.checkpoint LIKE $alias
            AND o.checkpoint NOT LIKE $left
            AND ($needs_rollback = 0 OR o.checkpoint LIKE $rollback
                OR o.job = $job AND o.checkpoint LIKE $retired AND n.next_at IS NOT NULL)
        LIMIT 1";

    FIND_CHANGED = "
        SELECT lease_name, job, unit FROM {state}
        WHERE unit = 'schedule' AND updated_at >= $since
                AND (next_at IS NULL OR schedule LIKE $invalid OR checkpoint LIKE $newer)
            OR unit LIKE 'work/%' AND settled_at IS NOT NULL AND COALESCE(outcome, '') <> 'retired'
                AND (settled_at = attempts OR given_up IS NULL)";
}

pub(super) fn key(StateKey { lease, job, unit }: &StateKey) -> Values {
    values!(lease: lease, job: job, unit: unit.to_string(), once: unit.once_key())
}

/// One snapshot for each key, in order.
pub(crate) async fn read<P: Sql>(
    link: &mut Link<'_, P>,
    keys: &[StateKey],
) -> sqlx::Result<Vec<Snapshot>> {
    let list = keys.iter().map(|it| List::of(&[READ_STATE], &key(it))).collect();
    link.read(list).await?.rows_with("now_us").map(snapshot).collect()
}

/// For each key, the newest completion records and the rows of its unit under the lease's other
/// jobs.
pub(crate) async fn read_lease<P: Sql>(
    link: &mut Link<'_, P>,
    keys: &[StateKey],
) -> sqlx::Result<Vec<(Vec<Completion>, Others)>> {
    let list = keys.iter().map(|it| List::of(&[READ_COMPLETIONS, READ_OTHERS], &key(it))).collect();
    let other = |row: &Row<P>| {
        let state = State {
            schedule: row.opt_text("schedule")?,
            checkpoint: row.opt_text("checkpoint")?,
            settled_at: row.opt_int("settled_at")?,
            next_at: row.opt_int("next_at")?,
            given_up: row.opt_text("given_up")?,
            work_key: row.opt_text("work_key")?,
            attempts: row.int("attempts")?,
            outcome: row.opt_text("outcome")?,
            ..State::default()
        };
        Ok((row.text("job")?.into(), state))
    };
    let (response, mut found) = (link.read(list).await?, Vec::new());
    for (done, others) in response.of(&[READ_COMPLETIONS]).zip(response.of(&[READ_OTHERS])) {
        let done: sqlx::Result<_> = done.rows.iter().map(done::decode).collect();
        found.push((done?, others.rows.iter().map(other).collect::<sqlx::Result<_>>()?));
    }
    Ok(found)
}

/// Whether one of these names has continued the other on any lease. It may read the whole table.
pub(crate) async fn is_one_job<P: Sql>(
    link: &mut Link<'_, P>,
    (job, other): &(Arc<str>, PossibleName),
) -> sqlx::Result<bool> {
    for (old, new) in [(&other.job, job), (job, &other.job)] {
        let [alias, left, retired, rollback] =
            [&alias_line(old), LEFT, RETIRED, &rollback_line(new)].map(|it| format!("%{it}%"));
        let values = values!(
            old: old, new: new, alias: alias, left: left, retired: retired, rollback: rollback,
            job: job, needs_rollback: i64::from(other.needs_rollback)
        );
        let find = FIND_ALIAS.inline::<P>(link.tables, &values);
        if !link.read(List::text(find)).await?.into_rows().is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The schedules that were retired, rejected or set back by an outdated replica since this time,
/// and the `once` work that an operator has retried. It reads the whole table.
pub(crate) async fn changed<P: Sql>(
    link: &mut Link<'_, P>,
    since: i64,
) -> sqlx::Result<Vec<StateKey>> {
    let values = values!(since: since, invalid: format!("{INVALID}%"), newer: format!("%{NEWER}%"));
    let find = FIND_CHANGED.inline::<P>(link.tables, &values);
    let mut keys = Vec::new();
    for row in link.read(List::text(find)).await?.into_rows() {
        let (job, unit) = (row.text("job")?.into(), Unit::parse(&row.text("unit")?));
        let lease = LeaseName::new(row.text("lease_name")?);
        keys.extend(lease.map(|lease| StateKey { lease, job, unit }));
    }
    Ok(keys)
}

pub(super) fn snapshot<P: Sql>(row: &Row<P>) -> sqlx::Result<Snapshot> {
    let mut snapshot = Snapshot { now: row.int("now_us")?, ..Snapshot::default() };
    if let Some(token) = row.opt_int("fence_token")? {
        let until = row.int("until_us")?;
        snapshot.lease = Some(LeaseState {
            token,
            owner: row.text("lease_owner")?,
            until,
            is_paused: row.opt_int("is_paused")?.is_some(),
            is_released: until == 0 && row.opt_int("was_lost")?.is_none(),
        });
    }
    if let Some(revision) = row.opt_text("revision")? {
        snapshot.state = Some(State {
            revision,
            schedule: row.opt_text("schedule")?,
            checkpoint: row.opt_text("checkpoint")?,
            settled_at: row.opt_int("settled_at")?,
            next_at: row.opt_int("next_at")?,
            backlog: row.int("backlog")?,
            skipped: row.opt_text("skipped")?,
            given_up: row.opt_text("given_up")?,
            work_key: row.opt_text("work_key")?,
            owner: row.opt_text("owner_token")?,
            attempts: row.int("attempts")?,
            backoff: row.int("backoff")?,
            retry_at: row.opt_int("retry_at")?.unwrap_or(0),
            outcome: row.opt_text("outcome")?,
        });
    }
    if row.opt_int("done_token")?.is_some() {
        snapshot.completions.push(done::decode(row)?);
    }
    Ok(snapshot)
}
