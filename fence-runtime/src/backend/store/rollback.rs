//! The SQL of the rollback to the tables of format 6.

use super::{
    handover::is_migrated,
    optional::{DELAYS, IMPORT, LIVE_NAMES, NAMES, PERIOD_READERS, SCHEDULES, SPANS, WORK},
};
use crate::{
    backend::{Link, List, Protocol, Sql, Statement, statements, values},
    model::pauses::{AFTER_RULES, RULE},
};

/// Patterns for the line `rules` of an old checkpoint, which ends in 0 if the job is not required.
/// Format 5 has no such line, and no required jobs.
const HAS_RULES: &str = "%\nrules %";
const NOT_REQUIRED: &str = "%\nrules % 0\n%";

// Each statement selects the job and the lease of what has changed since the import at `$since`.
statements! {
    pub(crate) RUNNING = "
        SELECT w.job, w.lease_name FROM {work} w
        JOIN {leases} l ON l.lease_name = w.lease_name AND l.owner_token = w.owner_token
        WHERE w.started_at >= $since AND l.leased_until > {clock}";

    /// `edited_at` is when a replica loaded the schedule, which may be before the import ended. So
    /// a schedule that none of the job's old rows has is an edit too.
    pub(crate) EDITED = "
        SELECT s.job, s.lease_name FROM {schedules} s
        WHERE s.edited_at > $since OR s.edited_at IS NOT NULL AND s.updated_at >= $since
            AND NOT EXISTS (SELECT 1 FROM {old_schedules} AND o.schedule = s.schedule)";

    /// Either the row or the history entry may have been pruned.
    pub(crate) DISMISSED = "
        SELECT job, lease_name FROM {work} WHERE state = 'dismissed' AND updated_at > $since
        UNION SELECT job, lease_name FROM {history}
            WHERE started_at > $since AND outcome = 'dismiss'";

    /// A job that `run` revives resumes at its latest occurrence, which may be before the import.
    pub(crate) RETIRED = "
        SELECT s.job, s.lease_name FROM {schedules} s
            WHERE s.retired_at > $since OR s.resumed_at > $since
            OR s.state = 'left' AND s.required = 1 AND s.state_since > $since
            OR s.state = 'active' AND s.resumed_at IS NOT NULL AND s.updated_at > $since
                AND EXISTS (SELECT 1 FROM {old_schedules} AND o.next_at IS NULL)
                AND NOT EXISTS (SELECT 1 FROM {old_schedules} AND o.next_at IS NOT NULL)
        UNION SELECT job, lease_name FROM {history}
            WHERE started_at > $since AND outcome = 'retire'";

    /// The older release finds owed work in two ways: an active, required schedule assigns its
    /// periods again, or an old row still tries or lists the key. A request may be for a period
    /// that the old schedule has closed.
    pub(crate) UNLISTED = "
        SELECT w.job, w.lease_name FROM {work} w
        LEFT JOIN {schedules} s ON s.lease_name = w.lease_name AND s.schedule_id = w.schedule_id
        WHERE w.required = 1 AND w.state <> 'dismissed' AND w.updated_at > $since
            AND NOT (w.kind = 'occurrence' AND w.request_kind IS NULL
                AND EXISTS (SELECT 1 FROM {old_schedules} AND o.next_at IS NOT NULL
                    AND o.checkpoint LIKE $has_rules AND o.checkpoint NOT LIKE $not_required))
            AND NOT EXISTS (SELECT 1 FROM {state} o
                WHERE o.lease_name = w.lease_name AND COALESCE(o.outcome, '') <> 'retired'
                AND (o.unit LIKE 'unfinished%' AND w.work_key BETWEEN o.given_up AND o.skipped
                    OR o.unit LIKE 'work/%' AND o.work_key = w.work_key
                        AND o.retry_at IS NOT NULL AND o.checkpoint IS NULL))";

    /// To the older release, a job without a row or a completion record is new, and owes nothing.
    /// A period that is not due yet counts too: it may become due before a replica starts.
    pub(crate) UNSTARTED = "
        SELECT s.job, s.lease_name FROM {schedules} s
        WHERE s.required = 1 AND s.state IN ('active', 'rejected') AND s.assigned_until IS NULL
            AND s.next_due_at IS NOT NULL AND NOT EXISTS (SELECT 1 FROM {old_schedules})";

    /// Part of a missed range has succeeded, or the lease has more new completion records than the
    /// 200 that the older release reads.
    pub(crate) RELISTED = "
        SELECT o.job, o.lease_name FROM {state} o
            JOIN {done} d ON d.lease_name = o.lease_name
                AND d.work_key BETWEEN o.given_up AND o.skipped
            WHERE o.unit LIKE 'unfinished-range/%' AND {micros d.done_at} > $since
        UNION SELECT s.job, s.lease_name FROM {schedules} s
            WHERE s.required = 1 AND 200 <= (SELECT COUNT(*) FROM {done} d
                WHERE d.lease_name = s.lease_name AND {micros d.done_at} > $since)";

    /// The older release knows no link between names, so a pause would not hold for the others.
    pub(crate) UNPAUSED = "
        WITH paused_jobs AS (
            SELECT SUBSTR({lease_key}, LENGTH($rule) + 1) AS job FROM {leases} l
            WHERE {lease_key} > $rule AND {lease_key} < $after_rules AND l.paused IS NOT NULL)
        SELECT other.job, other.lease_name FROM paused_jobs p
        JOIN {names} n ON n.is_shared = 1 AND n.job = p.job
        JOIN {names} other ON other.lease_name = n.lease_name AND other.schedule_id = n.schedule_id
        WHERE other.job NOT IN (SELECT job FROM paused_jobs)";

    pub(crate) RENAMED = "
        SELECT job, lease_name FROM {names} WHERE is_shared = 1 AND bound_at > $since";

    pub(crate) REQUESTED = "
        SELECT job, lease_name FROM {work} WHERE request_id IS NOT NULL AND requested_at > $since";

    pub(crate) ATTEMPTED = "
        SELECT job, lease_name FROM {work}
        WHERE state <> 'dismissed' AND required = 1 AND started_at > $since";
}

/// The jobs that one of these statements has found.
pub(crate) struct Changed {
    /// Empty for an action on a whole lease.
    pub(crate) job: String,
    pub(crate) leases: u64,
    pub(crate) first_lease: String,
}

pub(crate) async fn changed<P: Sql>(
    link: &mut Link<'_, P>,
    statement: Statement,
    since: i64,
) -> sqlx::Result<Vec<Changed>> {
    let values = values!(
        since: since, rule: RULE, after_rules: AFTER_RULES, has_rules: HAS_RULES,
        not_required: NOT_REQUIRED
    );
    let count = format!(
        "SELECT job, COUNT(DISTINCT lease_name) AS n, MIN(lease_name) AS first_lease \
         FROM ({}) changed GROUP BY job ORDER BY job",
        statement.inline::<P>(link.tables, &values)
    );
    let rows = link.read(List::text(count)).await?.into_rows();
    Result::from_iter(rows.iter().map(|row| {
        let (job, first_lease) = (row.text("job")?, row.text("first_lease")?);
        Ok(Changed { job, leases: row.count("n")?, first_lease })
    }))
}

/// Undoes migrations 8 to 11. MySQL commits each statement apart, so they are in an order in which
/// either this or the migration can be repeated after an interruption.
pub(crate) async fn roll_back<P: Protocol>(link: &mut Link<'_, P>) -> sqlx::Result<()> {
    let tables = link.tables;
    let mut changed = Vec::new();
    let mut statements = Vec::new();
    if P::has_column(link.conn, tables, "fenced_job_migrations", "version").await? {
        changed.push(tables.migrations());
        statements.extend([11, 10, 9, 8].map(|version| P::delete_record(tables, version)));
    }
    // A schedule that outlived its work rows would lose their periods in the next import.
    for table in [IMPORT, SCHEDULES, NAMES, SPANS, WORK, LIVE_NAMES, DELAYS, PERIOD_READERS] {
        if table.exists::<P>(link.conn, tables).await? != Some(false) {
            changed.push(tables.name(table.name));
            statements.push(format!("DROP TABLE IF EXISTS {}", tables.name(table.name)));
        }
    }
    if is_migrated(link).await? {
        let state = tables.name("fenced_job_state");
        statements.push(format!("ALTER TABLE {state} RENAME COLUMN revision_6 TO revision"));
        changed.push(state);
    }
    if statements.is_empty() {
        return Ok(());
    }
    P::change_tables(link.conn, &changed, &statements.join("; ")).await
}

pub(crate) async fn has_import<P: Protocol>(link: &mut Link<'_, P>) -> sqlx::Result<bool> {
    P::has_column(link.conn, link.tables, IMPORT.name, "id").await
}
