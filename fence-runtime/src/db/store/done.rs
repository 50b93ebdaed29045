//! `fenced_job_done`: a completion record for each unit of work that is done.

use sqlx::error::ErrorKind::{NotNullViolation, UniqueViolation};

use super::leases::{self, RELEASE};
use crate::{
    base::model::run_end::outcome::SUCCEEDED,
    db::{Identity, Link, List, Note, Values, is_executing, statements, values},
};

statements! {
    /// Fails if the work is done.
    pub(crate) RECORD_DONE = "
        INSERT INTO {done} (lease_name, work_key, fence_token, done_at, kept_until)
        VALUES ($lease, $work, $token, {clock}, {clock} + $kept * {microsecond})";

    /// Takes the lock of a fenced transaction. After a takeover or a revocation the token is NULL,
    /// and the statement fails.
    RECORD_IF_HELD = "
        INSERT INTO {done} (lease_name, work_key, done_at, kept_until, fence_token)
        VALUES ($lease, $work, {clock}, {clock} + $kept * {microsecond}, (
            SELECT l.fence_token FROM {leases} l{fence_index}
            WHERE l.lease_name = $lease AND l.fence_token = $token AND l.owner_token = $owner
                AND l.leased_until > {released}{fence_lock}))";

    FIND_DONE = "SELECT fence_token FROM {done} WHERE lease_name = $lease AND work_key = $work";


}

fn success(id: &Identity) -> Values {
    let (key, kept) = id.work.as_ref().map(|work| (&work.key, work.kept)).unzip();
    values!(..id.values(), work: key, kept: kept, outcome: Note(SUCCEEDED))
}

/// What the fenced transaction of `ctx.complete` writes before its COMMIT.
pub(crate) fn complete(id: &Identity) -> List {
    // On PostgreSQL, one statement for all these writes saved only 2 % of a job's CPU time, and
    // would need a second copy of their SQL.
    write_record(id).then(release(id))
}

/// Once this has committed, the work is done, whatever state its work row has. Its steps are
/// deleted in the same commit, or a rerun would skip them.
pub(crate) fn write_record(id: &Identity) -> List {
    List::default()
        .and_if(id.work.is_some(), &[RECORD_DONE], &success(id))
        .then(id.bookkeeping.after_record(id))
}

/// Releases the lease after a success, and deletes the work's row.
pub(crate) fn release(id: &Identity) -> List {
    release_logged(id).then(id.bookkeeping.log_success(id))
}

/// The same, if the history already has the success.
pub(crate) fn release_logged(id: &Identity) -> List {
    List::of(&[RELEASE], &success(id)).then(id.bookkeeping.after_success(id))
}

/// The same as a transaction of its own, for a job that returned without `ctx.complete`. Returns
/// whether this run has completed the work. It is safe to repeat.
pub(crate) async fn record(link: &mut Link<'_>, id: &Identity) -> sqlx::Result<bool> {
    let list = List::of(&[RECORD_IF_HELD], &success(id))
        .then(id.bookkeeping.after_record(id))
        .then(release(id));
    let Err(error) = link.write(list.durable(true)).await else { return Ok(true) };
    let kind = error.as_database_error().map(|error| error.kind());
    if !matches!(kind, Some(NotNullViolation | UniqueViolation)) {
        return Err(error);
    }
    // An earlier try may have committed, although its response was lost.
    let done_by = link.read_primary(List::of(&[FIND_DONE], &success(id))).await?;
    match done_by.int("fence_token")? == Some(id.token.get()) {
        true => leases::await_replication(link, &id.name).await.map(|()| true),
        false => Ok(false),
    }
}

/// Whether a row proves that this run's completion has committed. `None`: not so far, but the
/// server `session` of that transaction still exists.
pub(crate) async fn is_proven(
    link: &mut Link<'_>,
    id: &Identity,
    session: &Values,
) -> sqlx::Result<Option<bool>> {
    let find = id.work.as_ref().map(|_| FIND_DONE).or_else(|| id.bookkeeping.find_success());
    let Some(find) = find else { return Ok(Some(false)) };
    let has_ended = is_executing(link, session).await?.is_none();
    let found = link.read_primary(List::of(&[find], &success(id))).await?;
    let is_found = found.int("fence_token")? == Some(id.token.get());
    Ok((is_found || has_ended).then_some(is_found))
}
