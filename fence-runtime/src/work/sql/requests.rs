//! What a scheduler polls for: requests, pauses, free leases, and jobs that others have changed.

use std::collections::HashSet;

use crate::{
    base::model::{
        lease::LeaseName,
        pauses::{AFTER_RULES, Pauses, RULE},
    },
    db::{Link, List, Tables, statements, values},
    work::plan::{
        request::{Pending, RETRY, RunRequest},
        rows::WorkKind,
    },
};

/// How many retries one poll returns, and how many other requests.
pub(crate) const REQUESTS_READ: usize = 200;

statements! {
    /// Retries have a page of their own, so that they hide no trigger.
    POLL = "
        SELECT {now} AS now_us, r.request_id AS id, r.lease_name, COALESCE(n.job, r.job) AS job,
            r.kind, r.work_key, r.requested_at, r.version,
            CASE WHEN s.state IN ('left', 'retired') THEN s.state_since END AS retired_at,
            NULL AS job_pause,
            CASE WHEN r.cause IS NOT NULL AND r.work_key <> s.last_key THEN 1 END AS is_passed_over
        FROM (SELECT 1 AS one) one
        LEFT JOIN (
            SELECT * FROM (
                SELECT request_id, lease_name, job, kind, work_key, requested_at, version,
                    schedule_id, cause
                FROM {work} WHERE request_id > $after AND request_id < $retries
                ORDER BY request_id LIMIT $limit) a
            UNION ALL
            SELECT * FROM (
                SELECT request_id, lease_name, job, kind, work_key, requested_at, version,
                    schedule_id, cause
                FROM {work} WHERE request_id > $after_retry
                ORDER BY request_id LIMIT $limit) b) r ON 1 = 1
        LEFT JOIN {schedules} s ON s.lease_name = r.lease_name AND s.schedule_id = r.schedule_id
        LEFT JOIN {names} n ON n.lease_name = r.lease_name AND n.schedule_id = r.schedule_id
        UNION ALL
        SELECT {now}, NULL, {lease_key}, NULL, NULL, NULL, NULL, NULL, NULL, {bytes paused}, NULL
        FROM {leases} l
        WHERE {lease_key} >= $rules AND {lease_key} < $after_rules AND paused IS NOT NULL";

    FIND_CHANGED = "
        SELECT n.lease_name AS lease_name, n.job AS job, s.job AS latest_name,
            s.required AS required,
            CASE WHEN s.state <> 'active' OR s.newer_schedule IS NOT NULL THEN 1 ELSE 0 END
                AS needs_plan
        FROM {schedules} s
        JOIN {names} n ON n.lease_name = s.lease_name AND n.schedule_id = s.schedule_id
        WHERE s.updated_at >= $since AND (s.state <> 'active' OR s.newer_schedule IS NOT NULL
            OR n.job <> s.job AND EXISTS (SELECT 1 FROM {names} b
                WHERE b.lease_name = s.lease_name AND b.job = s.job AND b.bound_at >= $since))";
}

/// The IDs after which a poll continues, so that the requests of other services hide none of ours.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Cursor {
    pub(crate) others: Option<String>,
    pub(crate) retries: Option<String>,
}

/// What one poll asks for, beside the clock and the pauses.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Poll {
    pub(crate) cursor: Cursor,
    /// The leases that another process was holding, and for which work waits.
    pub(crate) watched: Vec<LeaseName>,
}

pub(crate) struct Found {
    pub(crate) now: i64,
    pub(crate) pauses: Pauses,
    /// Those that follow the cursor, in no order.
    pub(crate) requests: Vec<Pending>,
    /// The watched leases that nothing holds.
    pub(crate) free: Vec<LeaseName>,
}

pub(crate) async fn poll(link: &mut Link<'_>, poll: &Poll) -> sqlx::Result<Found> {
    let Cursor { others, retries } = &poll.cursor;
    let values = values!(
        after: others.as_deref().unwrap_or(""), after_retry: retries.as_deref().unwrap_or(RETRY),
        retries: RETRY, limit: REQUESTS_READ as i64, rules: RULE, after_rules: AFTER_RULES,
    );
    // Not prepared, because the best join depends on the size of the tables.
    let sql = POLL.inline(link.tables, &values) + &with_held_leases(link.tables, &poll.watched);
    let response = link.read(List::text(sql)).await?;
    let (mut requests, mut pauses, mut held) = (Vec::new(), Vec::new(), HashSet::new());
    for row in response.rows_with("id") {
        if let Some(reason) = row.opt_text("job_pause")? {
            pauses.push((row.text("lease_name")?, reason));
        } else if let Some(Ok(lease)) = row.opt_text("lease_name")?.map(LeaseName::new) {
            let Some(id) = row.opt_text("id")? else {
                held.insert(lease);
                continue;
            };
            let request = RunRequest {
                id,
                lease,
                job: row.text("job")?.into(),
                work_key: row.text("work_key")?.into(),
                kind: WorkKind::from_word(&row.text("kind")?),
                is_passed_over: row.opt_int("is_passed_over")?.is_some(),
            };
            requests.push(Pending {
                request,
                version: row.int("version")?,
                requested_at: row.opt_int("requested_at")?.unwrap_or(0),
                retired_at: row.opt_int("retired_at")?,
            });
        }
    }
    let now = response.int("now_us")?.ok_or(sqlx::Error::RowNotFound)?;
    let free = poll.watched.iter().filter(|lease| !held.contains(*lease)).cloned().collect();
    Ok(Found { now, pauses: pauses.into_iter().collect(), requests, free })
}

/// Follows [`POLL`], and adds a row for each of these leases that is held.
fn with_held_leases(tables: &Tables, leases: &[LeaseName]) -> String {
    if leases.is_empty() {
        return String::new();
    }
    let dialect = tables.dialect;
    format!(
        " UNION ALL SELECT {now}, NULL, {}, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL \
         FROM {} l WHERE l.lease_name IN ({}) AND {} > {now}",
        dialect.lease_key(),
        tables.leases(),
        Vec::from_iter(leases.iter().map(|lease| dialect.key(lease.as_str()))).join(", "),
        dialect.micros("l.leased_until"),
        now = dialect.now()
    )
}

/// A name of a job whose row another process has changed.
pub(crate) struct Changed {
    pub(crate) lease: LeaseName,
    pub(crate) job: String,
    /// The name that the row has now.
    pub(crate) latest_name: String,
    pub(crate) is_required: bool,
    /// It was retired, rejected or set back by an outdated replica, and not only given a new name.
    pub(crate) needs_plan: bool,
}

/// The changes since this time that a replica does not notice before the job's next occurrence. It
/// reads the whole table.
pub(crate) async fn changed(link: &mut Link<'_>, since: i64) -> sqlx::Result<Vec<Changed>> {
    let find = FIND_CHANGED.inline(link.tables, &values!(since: since));
    let mut changed = Vec::new();
    for row in link.read(List::text(find)).await?.into_rows() {
        let Ok(lease) = LeaseName::new(row.text("lease_name")?) else { continue };
        changed.push(Changed {
            lease,
            job: row.text("job")?,
            latest_name: row.text("latest_name")?,
            is_required: row.int("required")? != 0,
            needs_plan: row.int("needs_plan")? != 0,
        });
    }
    Ok(changed)
}
