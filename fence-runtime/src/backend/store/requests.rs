//! `fenced_job_requests`: triggers, reruns and retries, as the scheduler sees them.

use super::{
    state::{self, READ_STATE},
    unfinished::{self, READ_UNFINISHED},
};
use crate::{
    backend::{Link, List, Row, Sql, statements, values},
    model::{
        lease::LeaseName,
        pauses::{AFTER_RULES, Pauses, RULE},
        period::Times,
        status_names::RequestKind,
    },
    plan::{
        request::{RETRY, Request},
        snapshot::{Snapshot, StateKey},
        unfinished::Owed,
    },
};

/// How many retries one poll returns, and how many other requests.
pub(crate) const REQUESTS_READ: usize = 200;

statements! {
    /// Retries have a page of their own, so that they hide no trigger.
    POLL = "
        SELECT {now} AS now_us, r.id AS id, r.lease_name, r.job, r.kind, r.work_key,
            r.previous_at, r.due_at, r.next_at, r.requested_at, d.fence_token AS done_token,
            CASE WHEN s.next_at IS NULL THEN s.updated_at END AS retired_at, NULL AS job_pause
        FROM (SELECT 1 AS n) n
        LEFT JOIN (
            SELECT * FROM (SELECT * FROM {requests} WHERE id > $after AND id < $retries
                ORDER BY id LIMIT $limit) a
            UNION ALL
            SELECT * FROM (SELECT * FROM {requests} WHERE id > $after_retry
                ORDER BY id LIMIT $limit) b) r ON 1 = 1
        LEFT JOIN {done} d ON d.lease_name = r.lease_name AND d.work_key = r.work_key
            AND r.kind = 'rerun' AND {micros d.done_at} <= r.requested_at
        LEFT JOIN {state} s ON s.lease_name = r.lease_name AND s.job = r.job AND s.unit = 'schedule'
        UNION ALL
        SELECT {now}, NULL, {lease_key}, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,
            {bytes paused}
        FROM {leases} l
        WHERE {lease_key} >= $rules AND {lease_key} < $after_rules AND paused IS NOT NULL";

    FIND_REQUEST = "SELECT id FROM {requests} WHERE id = $request";

    pub(super) DELETE_REQUEST = "DELETE FROM {requests} WHERE id = $request";
}

/// The IDs after which a poll continues, so that the requests of other services hide none of ours.
#[derive(Clone, Default)]
pub(crate) struct Cursor {
    pub(crate) others: Option<String>,
    pub(crate) retries: Option<String>,
}

/// The clock, the pauses, and the requests that follow the cursor, in no order.
pub(crate) async fn poll<P: Sql>(
    link: &mut Link<'_, P>,
    Cursor { others, retries }: &Cursor,
) -> sqlx::Result<(i64, Pauses, Vec<Request>)> {
    let values = values!(
        after: others.as_deref().unwrap_or(""), after_retry: retries.as_deref().unwrap_or(RETRY),
        retries: RETRY, limit: REQUESTS_READ as i64, rules: RULE, after_rules: AFTER_RULES,
    );
    // Not prepared, because the best join depends on the size of the tables.
    let response = link.read(List::text(POLL.inline::<P>(link.tables, &values))).await?;
    let (mut requests, mut pauses) = (Vec::new(), Vec::new());
    for row in response.rows_with("id") {
        if let Some(reason) = row.opt_text("job_pause")? {
            pauses.push((row.text("lease_name")?, reason));
        } else if let Some(Ok(lease)) = row.opt_text("lease_name")?.map(LeaseName::new) {
            requests.push(Request {
                id: row.text("id")?,
                lease,
                job: row.text("job")?.into(),
                kind: row.text("kind")?.parse().unwrap_or(RequestKind::Trigger),
                repeats: row.opt_int("done_token")?.is_some(),
                work_key: row.text("work_key")?.into(),
                recorded: times(row)?,
                requested_at: row.int("requested_at")?,
                retired_at: row.opt_int("retired_at")?,
            });
        }
    }
    let now = response.int("now_us")?.ok_or(sqlx::Error::RowNotFound)?;
    Ok((now, pauses.into_iter().collect(), requests))
}

/// What a scheduler needs to judge and plan a request.
pub(crate) struct Context {
    pub(crate) schedule: Snapshot,
    /// Of the request's own attempts.
    pub(crate) attempts: Snapshot,
    /// The lease's rows that may list the key, each with its job. They are read after `schedule`.
    pub(crate) owed: Vec<(String, Owed)>,
}

/// `None` if the request is no longer pending.
pub(crate) async fn context<P: Sql>(
    link: &mut Link<'_, P>,
    request: &Request,
) -> sqlx::Result<Option<Context>> {
    let schedule = state::key(&StateKey::schedule(&request.lease, &request.job));
    let own =
        values!(..state::key(&request.state_key()), key: request.work_key, request: request.id);
    let list =
        List::of(&[READ_STATE], &schedule).and(&[READ_STATE, READ_UNFINISHED, FIND_REQUEST], &own);
    let response = link.read(list).await?;
    let mut states = response.rows_with("now_us").map(state::snapshot);
    let (Some(schedule), Some(attempts), Some(_)) =
        (states.next(), states.next(), response.row_with("id"))
    else {
        return Ok(None);
    };
    let owed = response.rows_with("job").map(|it| Ok((it.text("job")?, unfinished::decode(it)?)));
    let owed = owed.collect::<sqlx::Result<_>>()?;
    Ok(Some(Context { schedule: schedule?, attempts: attempts?, owed }))
}

pub(crate) fn times<P: Sql>(row: &Row<P>) -> sqlx::Result<Times> {
    Ok(Times {
        previous: row.int("previous_at")?,
        at: row.int("due_at")?,
        next: row.int("next_at")?,
    })
}
