//! Reads and deletes triggers and reruns, for the scheduler.

use crate::backend::{
    Bulk, Conn, Tables,
    bulk::list,
    state::{is_row, number, text, touch},
};
use crate::{
    model::lease::LeaseName,
    plan::{
        request::Request,
        snapshot::{SCHEDULE, StateKey},
    },
};

/// How many requests one poll returns.
pub(crate) const REQUESTS_READ: usize = 200;

/// The clock, and the requests whose IDs follow `after`.
pub(crate) async fn poll<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    after: &str,
) -> Result<(i64, Vec<Request>), sqlx::Error> {
    let columns = "id lease_name job kind work_key previous_at due_at next_at";
    let select = format!(
        "SELECT {} AS now_us, {}, d.fence_token AS done_token FROM (SELECT 1 AS n) c \
         LEFT JOIN (SELECT * FROM {} WHERE id > {} ORDER BY id LIMIT {REQUESTS_READ}) r ON 1 = 1 \
         LEFT JOIN {} d ON d.lease_name = r.lease_name AND d.work_key = r.work_key \
            AND r.kind = 'rerun' AND {} <= r.requested_at ORDER BY r.requested_at",
        P::NOW,
        list(columns.split(' ').map(|column| format!("r.{column} AS {column}"))),
        tables.requests(),
        P::key(after),
        tables.done(),
        P::micros("d.done_at")
    );
    let (rows, mut requests) = (P::read(conn, &select).await?, Vec::new());
    for row in &rows {
        let Ok(lease) = LeaseName::new(text::<P>(row, "lease_name")?) else { continue };
        let time = |column| number::<P>(row, column);
        requests.push(Request {
            id: text::<P>(row, "id")?,
            lease,
            job: text::<P>(row, "job")?.into(),
            is_rerun: text::<P>(row, "kind")? == "rerun",
            repeats: P::int(row, "done_token")?.is_some(),
            work_key: text::<P>(row, "work_key")?.into(),
            previous_key: None,
            times: [time("previous_at")?, time("due_at")?, time("next_at")?],
        });
    }
    Ok((number::<P>(rows.first().ok_or(sqlx::Error::RowNotFound)?, "now_us")?, requests))
}

/// Deletes a request that is given up, or whose work another run has completed.
pub(crate) async fn drop_request<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    request: &Request,
    is_given_up: bool,
) -> Result<(), sqlx::Error> {
    let (state, row) = (tables.state(), request.state_key());
    let mut statements = vec![
        format!("DELETE FROM {state} WHERE {}", is_row::<P>(&row)),
        format!("DELETE FROM {} WHERE id = {}", tables.requests(), P::key(&request.id)),
    ];
    let schedule = is_row::<P>(&StateKey { unit: SCHEDULE.into(), ..row });
    if is_given_up && !request.has_period() {
        // The schedule's outcome then stands for the lease's health, because no work is undone.
        statements.push(format!(
            "UPDATE {state} SET owner_token = (SELECT l.owner_token FROM {} l \
                WHERE l.lease_name = {}), {} \
             WHERE {schedule} AND (outcome = 'succeeded' OR attempts = 0)",
            tables.leases(),
            P::key(request.lease.as_str()),
            touch::<P>()
        ));
    } else if is_given_up {
        statements.push(format!(
            "UPDATE {state} SET given_up = {}, {} WHERE {schedule}",
            P::key(&request.work_key),
            touch::<P>()
        ));
    }
    P::write(conn, &statements).await.map(drop)
}

/// The key of the occurrence at which a request's period starts, from the history.
pub(crate) async fn previous_key<P: Bulk>(
    conn: &mut Conn<P>,
    tables: &Tables,
    request: &Request,
) -> Result<Option<String>, sqlx::Error> {
    let select = format!(
        "SELECT work_key AS work_key FROM {} WHERE lease_name = {} AND job = {} \
            AND started_at >= {at} AND due_at = {at} ORDER BY started_at LIMIT 1",
        tables.history(),
        P::key(request.lease.as_str()),
        P::key(&request.job),
        at = request.times[0]
    );
    P::read(conn, &select).await?.first().map(|row| text::<P>(row, "work_key")).transpose()
}
