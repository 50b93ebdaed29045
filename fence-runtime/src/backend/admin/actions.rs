//! Records operator actions, and retires jobs.

use super::{
    Select, Sql, Tables, Write,
    health::{self, Clock},
    status::state_with_leases,
    unfinished::Filter,
};
use crate::{
    backend::{
        List,
        transitions::{DISMISS, DISMISS_REQUESTS},
        unfinished::is_required_work,
        values,
    },
    model::{lease::LeaseName, status_names::HistoryOutcome},
};

pub(crate) struct Action {
    pub(crate) id: String,
    pub(crate) lease: LeaseName,
    pub(crate) job: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) kind: HistoryOutcome,
    pub(crate) actor: String,
    pub(crate) reason: String,
    pub(crate) retention: i64,
}

impl Action {
    /// Matches the rows of its lease, and of its job if it has one.
    pub(super) fn scope<P: Sql>(&self) -> String {
        scope::<P>(&self.lease, self.job.as_deref())
    }

    /// False in a retry whose first attempt has committed.
    pub(super) fn is_new<P: Sql>(&self, tables: &Tables) -> String {
        format!(
            "NOT EXISTS (SELECT 1 FROM {} h \
             WHERE h.lease_name = {} AND h.fence_token = 0 AND h.id = {})",
            tables.history(),
            P::key(self.lease.as_str()),
            P::key(&self.id)
        )
    }

    /// Inserts its history entry; with a `request`, only if that is stored.
    pub(super) fn insert<P: Sql>(&self, tables: &Tables, request: Option<&str>) -> String {
        let Self { kind, retention, .. } = self;
        let rest = match request {
            Some(id) => format!(
                "r.id, r.work_key, r.due_at FROM {} r WHERE r.id = {} AND",
                tables.requests(),
                P::key(id)
            ),
            None => {
                let key = self.work_key.as_deref().map_or("NULL".to_owned(), P::key);
                format!("NULL, {key}, NULL FROM (SELECT 1 AS n) r WHERE")
            }
        };
        format!(
            "INSERT INTO {} (lease_name, fence_token, id, job, holder, detail, outcome, \
                started_at, kept_until, request_id, work_key, due_at) \
             SELECT {}, 0, {}, {}, {}, {}, '{kind}', {now}, {now} + {retention}, {rest} {}",
            tables.history(),
            P::key(self.lease.as_str()),
            P::key(&self.id),
            P::key(self.job.as_deref().unwrap_or_default()),
            P::note(&self.actor),
            P::note(&self.reason),
            self.is_new::<P>(tables),
            now = P::NOW
        )
    }

    /// Records that this dismissal cancels those of the `requests` that belong to other jobs.
    pub(super) fn insert_cancelled<P: Sql>(&self, tables: &Tables, requests: &str) -> String {
        let (job, retention) = (self.job.as_deref().unwrap_or_default(), self.retention);
        format!(
            "INSERT INTO {history} (lease_name, fence_token, id, job, work_key, holder, \
                request_id, outcome, detail, started_at, ended_at, kept_until) \
             SELECT lease_name, 0, id, job, work_key, {}, id, 'skipped', {}, {now}, {now}, \
                {now} + {retention} \
             FROM {} q WHERE {requests} AND job <> {} AND NOT EXISTS (SELECT 1 FROM {history} h \
                WHERE h.lease_name = q.lease_name AND h.fence_token = 0 AND h.id = q.id)",
            P::note(&self.actor),
            P::note(&format!("an operator has dismissed it under the job `{job}`")),
            tables.requests(),
            P::key(job),
            history = tables.history(),
            now = P::NOW
        )
    }
}

pub(super) fn scope<P: Sql>(lease: &LeaseName, job: Option<&str>) -> String {
    let job = job.map(|job| format!(" AND job = {}", P::key(job))).unwrap_or_default();
    format!("lease_name = {}{job}", P::key(lease.as_str()))
}

pub(crate) fn record<P: Sql>(tables: &Tables, action: &Action) -> Write<P> {
    Write { sql: List::text(action.insert::<P>(tables, None)), decode: |_| Ok(()) }
}

pub(crate) fn find_job<P: Sql>(tables: &Tables, lease: &LeaseName, job: &str) -> Select<P, ()> {
    let (state, scope) = (tables.state(), scope::<P>(lease, Some(job)));
    Select { sql: format!("SELECT 1 FROM {state} WHERE {scope} LIMIT 1"), decode: |_| Ok(()) }
}

/// Whether any lease has a state row of this job.
pub(crate) fn find_name<P: Sql>(tables: &Tables, job: &str) -> Select<P, ()> {
    let sql = format!("SELECT 1 FROM {} WHERE job = {} LIMIT 1", tables.state(), P::key(job));
    Select { sql, decode: |_| Ok(()) }
}

/// The leases and jobs that `retire` would change, in order.
pub(crate) fn unretired<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    (lease, job): &(String, String),
    limit: usize,
) -> Select<P, (String, String)> {
    let (lease, job) = (P::key(lease), P::key(job));
    let sql = format!(
        "SELECT DISTINCT s.lease_name AS lease_name, s.job AS job FROM {} WHERE {} AND {} \
         AND (s.unit = 'schedule' AND s.next_at IS NOT NULL OR s.unit LIKE 'work/%' AND NOT {}) \
         AND s.lease_name >= {lease} AND (s.lease_name, s.job) > ({lease}, {job}) \
         ORDER BY 1, 2 LIMIT {limit}",
        state_with_leases::<P>(tables),
        filter.scope::<P>(tables, clock),
        health::is_listed(tables),
        is_required_work("s.")
    );
    Select { sql, decode: |row| Ok((row.text("lease_name")?, row.text("job")?)) }
}

/// Dismissed work gets the outcome `retired` and keeps its attempts, so that it does not run again.
/// With `keeps_required`, required `once` work is left as it is.
pub(crate) fn retire<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    action: &Action,
    keeps_required: bool,
) -> Write<P> {
    let &Clock { now, overdue_before, has_schedules, .. } = clock;
    let (leases, state) = (tables.leases(), tables.state());
    let (lease, scope) = (scope::<P>(&action.lease, None), action.scope::<P>());
    let until = P::micros("leased_until");
    let others = action.job.iter().map(|job| format!("job <> {}", P::key(job)));
    let kept = others.chain(keeps_required.then(|| is_required_work("")));
    let kept = kept.reduce(|others, required| format!("({others} OR {required})"));
    let not_kept = kept.map_or_else(String::new, |kept| {
        format!(
            " AND owner_token NOT IN (SELECT owner_token FROM {state} \
             WHERE {lease} AND {kept} AND owner_token IS NOT NULL)"
        )
    });
    // In the order in which a run locks the rows.
    let mut sql = List::text(format!(
        "UPDATE {leases}{} SET outcome = 'retired', \
            ended_at = CASE WHEN {until} > 0 THEN leased_until ELSE ended_at END \
         WHERE {lease} AND {until} <= {now} AND {}{not_kept}",
        P::force_index("PRIMARY"),
        health::has_failed::<P>("", now)
    ));
    if has_schedules {
        let scope = format!("{scope} AND {}", action.is_new::<P>(tables));
        let values = values!(
            lease: action.lease, job: action.job, action: action.id, now: now,
            overdue_before: overdue_before, keeps_required: i64::from(keeps_required),
        );
        sql = sql
            .and(&[DISMISS_REQUESTS, DISMISS], &values)
            .and_text(format!("DELETE FROM {} WHERE {scope}", tables.requests()))
            .and_text(action.insert::<P>(tables, None));
    }
    Write { sql, decode: |_| Ok(()) }
}
