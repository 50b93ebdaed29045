//! `fenced_job_requests`: triggers and reruns, as the scheduler sees them.

use crate::{
    backend::{Link, List, Row, Sql, statements, values},
    model::{lease::LeaseName, period::Times},
    plan::request::Request,
};

/// How many requests one poll returns.
pub(crate) const REQUESTS_READ: usize = 200;

statements! {
    POLL = "
        SELECT {now} AS now_us, r.id, r.lease_name, r.job, r.kind, r.work_key,
            r.previous_at, r.due_at, r.next_at, d.fence_token AS done_token,
            CASE WHEN s.next_at IS NULL THEN s.updated_at END AS retired_at
        FROM (SELECT 1 AS n) n
        LEFT JOIN (SELECT * FROM {requests} WHERE id > $after ORDER BY id LIMIT $limit) r ON 1 = 1
        LEFT JOIN {done} d ON d.lease_name = r.lease_name AND d.work_key = r.work_key
            AND r.kind = 'rerun' AND {micros d.done_at} <= r.requested_at
        LEFT JOIN {state} s ON s.lease_name = r.lease_name AND s.job = r.job AND s.unit = 'schedule'
        ORDER BY r.requested_at";

    pub(super) DELETE_REQUEST = "DELETE FROM {requests} WHERE id = $request";
}

/// The clock, and the requests whose IDs follow `after`.
pub(crate) async fn poll<P: Sql>(
    link: &mut Link<'_, P>,
    after: &str,
) -> sqlx::Result<(i64, Vec<Request>)> {
    // Not prepared, because the best join depends on the size of the tables.
    let poll = POLL.inline::<P>(link.tables, &values!(after: after, limit: REQUESTS_READ as i64));
    let (response, mut requests) = (link.read(List::text(poll)).await?, Vec::new());
    for row in response.rows_with("id") {
        let Some(Ok(lease)) = row.opt_text("lease_name")?.map(LeaseName::new) else { continue };
        requests.push(Request {
            id: row.text("id")?,
            lease,
            job: row.text("job")?.into(),
            is_rerun: row.text("kind")? == "rerun",
            repeats: row.opt_int("done_token")?.is_some(),
            work_key: row.text("work_key")?.into(),
            recorded: times(row)?,
            retired_at: row.opt_int("retired_at")?,
        });
    }
    Ok((response.int("now_us")?.ok_or(sqlx::Error::RowNotFound)?, requests))
}

pub(crate) fn times<P: Sql>(row: &Row<P>) -> sqlx::Result<Times> {
    Ok(Times {
        previous: row.int("previous_at")?,
        at: row.int("due_at")?,
        next: row.int("next_at")?,
    })
}
