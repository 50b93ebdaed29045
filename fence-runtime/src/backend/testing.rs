//! The SQL of the test kit.

use super::{Conn, Identity, Sql, Tables, fetch, statements};

statements! {
    REOPEN_WORK = "DELETE FROM {done} WHERE lease_name = $lease AND fence_token >= $token";

    REOPEN_STEPS = "DELETE FROM {steps} WHERE lease_name = $lease AND fence_token >= $token";
}

/// Deletes the completion records and the steps of this run and of the later runs of its lease.
pub(crate) async fn delete_completions<P: Sql>(
    conn: &mut Conn<P>,
    tables: &Tables,
    since: &Identity,
) -> sqlx::Result<()> {
    if since.has_steps() {
        fetch::<P>(conn, &REOPEN_STEPS.inline::<P>(tables, &since.values())).await?;
    }
    fetch::<P>(conn, &REOPEN_WORK.inline::<P>(tables, &since.values())).await.map(drop)
}
