//! The lease statements of SQLite. Each transaction has the file's write lock.

use async_trait::async_trait;

use std::time::Duration;

use super::{Lite, errors::is_busy};
use crate::{
    base::limits::RENEWAL_TIMEOUT,
    db::{
        Identity, LeaseRow, Leases, Link, List, Renewal, Renewals, Response, Statement,
        leases::{Acquire, READ_LEASE, lease_in, pauses_in, read_pauses},
        statements, values,
    },
};

statements! {
    READ_WORK = "
        SELECT w.work_key, d.fence_token AS done_token, d.done_at AS done_at_us
        FROM (SELECT $work AS work_key) w
        LEFT JOIN {done} d ON d.lease_name = $lease AND d.work_key = w.work_key";

    READ_PAUSE = "SELECT {job_pause} AS job_pause";

    ACQUIRE = "
        INSERT INTO {leases}
            (lease_name, owner_token, fence_token, leased_until, holder, acquired_at, renewed_at)
        SELECT $lease, $owner, 1, {now} + $ttl, $holder, {now}, {now}
        WHERE {job_pause} IS NULL AND ($floor = 0
            OR $floor <= (SELECT fence_token FROM {leases} WHERE lease_name = $lease))
        ON CONFLICT (lease_name) DO UPDATE
        SET owner_token = $owner, fence_token = fence_token + 1, holder = $holder, progress = NULL,
            leased_until = {now} + $ttl, acquired_at = {now}, renewed_at = {now},
            outcome = iif(leased_until > 0, 'lost', outcome),
            ended_at = iif(leased_until > 0, leased_until, ended_at)
        WHERE leased_until <= {now} AND paused IS NULL AND NOT EXISTS
            (SELECT 1 FROM {done} d WHERE d.lease_name = $lease AND d.work_key = $work)";

    TAKE = "
        UPDATE {leases}
        SET owner_token = $owner, fence_token = fence_token + 1, holder = $holder, progress = NULL,
            leased_until = {now} + $ttl, acquired_at = {now}, renewed_at = {now}
        WHERE lease_name = $lease AND fence_token = $token AND leased_until = 0 AND paused IS NULL
            AND {job_pause} IS NULL AND {now} BETWEEN $valid_from AND $valid_until";

    /// RAISE works only in a trigger, so this fails by violating NOT NULL.
    CHECK_GENERATION = "
        INSERT INTO {generations} (lease_name, generation, pending) SELECT $lease, $generation, NULL
        WHERE $generation IS NOT (SELECT generation FROM {generations} WHERE lease_name = $lease)";

    RENEW = "
        UPDATE {leases} SET leased_until = max(leased_until, {now} + $ttl), renewed_at = {now}
        WHERE lease_name = $lease AND owner_token = $owner AND fence_token = $token
            AND leased_until > {now}";

    RAISE_TOKEN = "
        UPDATE {leases} SET owner_token = '', holder = '', progress = NULL,
            fence_token = max(fence_token + 1, $floor), leased_until = 0
        WHERE lease_name = $lease AND fence_token = $token";

    RAISE_RELEASED = "
        UPDATE {leases} SET owner_token = '', holder = '', progress = NULL,
            fence_token = max(fence_token + 1, $floor)
        WHERE lease_name = $lease AND fence_token = $token AND leased_until = 0";
}

#[async_trait]
impl Leases for Lite {
    fn take_lease(&self) -> Statement {
        TAKE
    }

    fn raise_token(&self) -> &'static [Statement] {
        &[RAISE_TOKEN]
    }

    fn check_generation(&self) -> (Statement, &'static str) {
        (CHECK_GENERATION, "generations.pending")
    }

    fn raise_released(&self, tokens: &[(String, i64)], floor: i64) -> List {
        let each =
            tokens.iter().map(|(lease, token)| values!(lease: lease, token: token, floor: floor));
        each.map(|values| List::of(&[RAISE_RELEASED], &values)).collect()
    }

    async fn acquire(&self, link: &mut Link<'_>, it: Acquire) -> sqlx::Result<Response> {
        let own: &[Statement] = match it.has_work {
            true => &[ACQUIRE, READ_PAUSE, READ_WORK, READ_LEASE],
            false => &[ACQUIRE, READ_PAUSE, READ_LEASE],
        };
        if it.has_work {
            // Work that is done needs no write lock.
            let found = link.read(List::of(&own[1..], &it.values)).await?;
            if found.int("done_token")?.is_some() && found.row_with("lease_name").is_some() {
                return Ok(found);
            }
        }
        let busy = match link.write(it.around(own)).await {
            Err(error) if is_busy(&error) => error,
            response => return response,
        };
        // The writer may be the holder, which cannot renew meanwhile. So a lease that was not
        // released counts as held.
        let found = link.read(List::of(&own[1..], &it.values)).await?;
        let is_done = found.int("done_token")?.is_some();
        let is_unavailable = lease_in(&found)?.is_some_and(|row| {
            is_done || row.leased_until_us > 0 || row.paused.is_some() || row.token < it.floor
        });
        if is_unavailable || found.text("job_pause")?.is_some() { Ok(found) } else { Err(busy) }
    }

    async fn renew(
        &self,
        link: &mut Link<'_>,
        held: &[(Identity, Duration)],
    ) -> sqlx::Result<Renewals> {
        if link.tables.writers.is_taken()
            && let Some(ended) = find_ended(link, held).await?
        {
            return Ok(ended);
        }
        // Reports the lock before the renewal thread's own timeout, which is a third of the TTL.
        link.session.typed::<Self>().patience =
            held.iter().map(|it| (it.1 / 4).min(RENEWAL_TIMEOUT / 2)).min();
        let list = each(held, &[RENEW, READ_LEASE]).and_text(read_pauses(link.tables));
        let response = match link.write(list).await {
            Err(error) if is_busy(&error) => return find_ended(link, held).await?.ok_or(error),
            response => response?,
        };
        // Nobody else can write between the two statements, so a live row was renewed.
        let renewed = |row: &LeaseRow| Renewal::Renewed(row.remaining(), row.paused.clone());
        renewals(&response, held, |row| (row.remaining_us > 0).then(|| renewed(row)))
    }
}

/// Finds the holders that were superseded or revoked, by reading: a successor's transaction can
/// block renewals for long. `None` if there are none.
async fn find_ended(
    link: &mut Link<'_>,
    held: &[(Identity, Duration)],
) -> sqlx::Result<Option<Renewals>> {
    let rows = link.read(each(held, &[READ_LEASE])).await?;
    let found = renewals(&rows, held, |row| (row.leased_until_us > 0).then_some(Renewal::Blocked))?;
    Ok(found.0.iter().any(|it| matches!(it, Renewal::Unchanged(_))).then_some(found))
}

fn each(held: &[(Identity, Duration)], statements: &[Statement]) -> List {
    held.iter().map(|(id, ttl)| List::of(statements, &values!(..id.values(), ttl: ttl))).collect()
}

/// `if_ours` judges a row that still has its run's tokens.
fn renewals(
    response: &Response,
    held: &[(Identity, Duration)],
    if_ours: impl Fn(&LeaseRow) -> Option<Renewal>,
) -> sqlx::Result<Renewals> {
    let each = response.of(&[READ_LEASE]).zip(held).map(|(result, (id, _))| {
        let row = result.rows.first().map(LeaseRow::decode).transpose()?;
        let ours = row.as_ref().filter(|row| row.is_of(id)).and_then(&if_ours);
        Ok(ours.unwrap_or(Renewal::Unchanged(row)))
    });
    Ok(Renewals(each.collect::<sqlx::Result<_>>()?, pauses_in(response)?))
}
