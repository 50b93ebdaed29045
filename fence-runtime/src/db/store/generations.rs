//! `fenced_job_generations`: the highest generation of each lease. Every call is safe to repeat.
//!
//! Recording a generation and acquiring with one both lock its row first, then the lease's row. So
//! an older run either sees the newer generation, or holds a lease that the recording expires.

use crate::{
    base::model::lease::LeaseName,
    db::{Link, List, Response, statements, values},
};

statements! {
    /// Creates the row, or locks it.
    LOCK_GENERATION = "
        INSERT INTO {generations} (lease_name, generation, pending)
        VALUES ($lease, $generation, TRUE) {or_update} lease_name = $lease";

    RECORD_GENERATION = "
        UPDATE {generations} SET generation = $generation, pending = TRUE
        WHERE lease_name = $lease AND COALESCE(generation = $replaces, generation < $generation)";

    /// MySQL assigns from left to right, so `leased_until` comes last.
    SUPERSEDE = "
        UPDATE {leases}{primary}
        SET ended_at = CASE WHEN leased_until > {clock} THEN {clock} ELSE leased_until END,
            outcome = CASE WHEN leased_until > {clock} THEN 'superseded' ELSE 'lost' END,
            leased_until = {released}
        WHERE leased_until > {released} AND lease_name = (SELECT g.lease_name FROM {generations} g
            WHERE g.lease_name = $lease AND g.generation = $generation AND g.pending)";

    READ_GENERATION = "
        SELECT generation, CASE WHEN pending THEN 1 ELSE 0 END AS pending,
            (SELECT l.fence_token FROM {leases} l
             WHERE l.lease_name = $lease AND l.leased_until = {released}) AS ended_token
        FROM {generations} WHERE lease_name = $lease";

    SETTLE = "
        UPDATE {generations} SET pending = FALSE
        WHERE lease_name = $lease AND generation = $generation AND pending";

    /// Settles the generation if its acquire has succeeded.
    pub(super) CLAIM = "
        UPDATE {generations} SET pending = FALSE WHERE lease_name = $lease AND pending
            AND $owner = (SELECT l.owner_token FROM {leases} l WHERE l.lease_name = $lease)";
}

/// A row of the generation table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recorded {
    pub(crate) generation: i64,
    /// No run of this generation has acquired the lease, so any holder must give way.
    pub(crate) pending: bool,
    /// The lease's token, if its holder was superseded or has released it.
    pub(crate) ended_token: Option<i64>,
}

/// Records `generation` if the recorded one is lower, or with `replaces`, is exactly that. If
/// `generation` is then pending, the same commit expires the lease.
pub(crate) async fn record(
    link: &mut Link<'_>,
    name: &LeaseName,
    generation: i64,
    replaces: Option<i64>,
) -> sqlx::Result<Recorded> {
    // A run with nothing to record must not wait for the holder's transaction.
    if link.dialect().has_one_writer()
        && replaces.is_none()
        && let Some(found) = read(link, name).await?
        && (found.generation > generation || (found.generation == generation && !found.pending))
    {
        return Ok(found);
    }
    let values = values!(lease: name, generation: generation, replaces: replaces);
    let list = List::of(&[LOCK_GENERATION, RECORD_GENERATION, SUPERSEDE, READ_GENERATION], &values);
    decode(&link.write(list.durable(true)).await?)?.ok_or(sqlx::Error::RowNotFound)
}

/// Reads without locking.
pub(crate) async fn read(link: &mut Link<'_>, name: &LeaseName) -> sqlx::Result<Option<Recorded>> {
    decode(&link.read_primary(List::of(&[READ_GENERATION], &values!(lease: name))).await?)
}

/// Clears `pending` for a generation that does not need the lease.
pub(crate) async fn settle(
    link: &mut Link<'_>,
    name: &LeaseName,
    generation: i64,
) -> sqlx::Result<()> {
    link.write(List::of(&[SETTLE], &values!(lease: name, generation: generation))).await.map(drop)
}

fn decode(found: &Response) -> sqlx::Result<Option<Recorded>> {
    let (pending, ended_token) = (found.int("pending")? == Some(1), found.int("ended_token")?);
    Ok(found.int("generation")?.map(|generation| Recorded { generation, pending, ended_token }))
}
