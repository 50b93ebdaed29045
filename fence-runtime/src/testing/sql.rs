//! The SQL of the test kit.

use crate::{
    base::model::lease::LeaseName,
    db::{Conn, Identity, Link, List, Tables, fetch, statements, values},
    work::{plan::rows::new_version, run_work::RunWork},
};

statements! {
    REOPEN_WORK = "DELETE FROM {done} WHERE lease_name = $lease AND fence_token >= $token";

    REOPEN_STEPS = "DELETE FROM {steps} WHERE lease_name = $lease AND fence_token >= $token";

    DELETE_ATTEMPTS = "DELETE FROM {work} WHERE lease_name = $lease AND work_key = $key";

    DELETE_RUNNING = "DELETE FROM {work} WHERE lease_name = $lease AND state = 'running'";

    END_DELAYS = "
        UPDATE {work} SET version = $new_version, backoff = 0, retry_at = {now}
        WHERE lease_name = $lease AND state = 'waiting' AND retry_at > {now}";
}

/// Makes the lease's waiting work due now, and returns how many units had a delay.
pub(crate) async fn end_delays(link: &mut Link<'_>, lease: &LeaseName) -> sqlx::Result<u64> {
    let list = List::of(&[END_DELAYS], &values!(lease: lease, new_version: new_version()));
    Ok(link.write(list).await?.changed(END_DELAYS))
}

/// Deletes the row of the run's work, which has its attempts and its backoff.
pub(crate) async fn delete_attempts(link: &mut Link<'_>, id: &Identity) -> sqlx::Result<()> {
    let Some(attempt) = &RunWork::of(id).attempt else { return Ok(()) };
    let values = values!(lease: id.name, key: attempt.row().work_key);
    link.write(List::of(&[DELETE_ATTEMPTS], &values)).await.map(drop)
}

/// Deletes the completion records and the steps of this run and of the later runs of its lease.
pub(crate) async fn delete_completions(
    conn: &mut Conn,
    tables: &Tables,
    since: &Identity,
) -> sqlx::Result<()> {
    // A successor that has given the work up has left its steps.
    fetch(conn, &REOPEN_STEPS.inline(tables, &since.values())).await?;
    fetch(conn, &REOPEN_WORK.inline(tables, &since.values())).await.map(drop)
}

/// Deletes what the lease's runs from this fencing token on have stored about their work.
pub(crate) async fn delete_killed_runs(
    link: &mut Link<'_>,
    lease: &LeaseName,
    token: i64,
) -> sqlx::Result<()> {
    let values = values!(lease: lease, token: token);
    link.write(List::of(&[REOPEN_STEPS, REOPEN_WORK, DELETE_RUNNING], &values)).await.map(drop)
}
