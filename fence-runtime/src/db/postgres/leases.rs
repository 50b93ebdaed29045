//! The statements that lock a lease on PostgreSQL.
//!
//! A takeover locks the row explicitly: a plain UPDATE would pass an open fenced transaction. To
//! fail with a message, a statement casts that message to an integer.
//!
//! Every UPDATE evaluates the lease table's CHECK constraints. Dropping them saved only 4 % of a
//! job's CPU time, so they stay and keep invalid rows out.

use async_trait::async_trait;

use std::time::Duration;

use super::{Pg, citus, sets};
use crate::db::{
    Identity, Leases, Link, List, Renewals, Response, Statement, Tables, has_raised, hex,
    leases::{Acquire, READ_LEASE, read_pauses, renewals_in},
    statements, values,
};

statements! {
    /// The routine is in migration 1. If the lease has expired, it locks the row
    /// `FOR UPDATE SKIP LOCKED`, raises the token, and makes the commit durable. It has no
    /// parameter for the floor, so this statement fails if the new token is too low. `OFFSET 0`
    /// keeps the subqueries apart, so that the pause is tested before the call.
    ACQUIRE = "
        SELECT *, CASE WHEN fence_token <= $floor AND owner_token = $owner
            THEN 'fence: the token was set back' END::int
        FROM (SELECT {job_pause} AS job_pause OFFSET 0) p LEFT JOIN LATERAL (
            SELECT * FROM {fence_acquire_v1}(
                $lease, $owner, $ttl * {microsecond}, $holder, $work, NULL, NULL)
            WHERE job_pause IS NULL OFFSET 0) a ON true";

    /// It looks up the job's pause for each lease, which is under 4 % of a job's CPU time.
    TAKE = "
        UPDATE {leases} SET owner_token = $owner, fence_token = fence_token + 1, holder = $holder,
            leased_until = {clock} + $ttl * {microsecond}, acquired_at = {clock},
            renewed_at = {clock}, progress = NULL
        WHERE lease_name = (
            SELECT lease_name FROM {leases} WHERE lease_name = $lease AND fence_token = $token
                AND leased_until = 'epoch' AND paused IS NULL AND {job_pause} IS NULL
                AND {now} BETWEEN $valid_from AND $valid_until
            FOR UPDATE SKIP LOCKED)" => TAKE_SET;

    CHECK_GENERATION = "
        SELECT CASE WHEN count(*) = 0 THEN 'fence: the generation changed' END::int
        FROM (SELECT FROM {generations}
            WHERE lease_name = $lease AND generation = $generation FOR UPDATE) g";

    /// Each parameter is a list with `:` between its items. The names are in hexadecimal.
    RENEW = r#"
        WITH wanted AS MATERIALIZED (
            SELECT convert_from(decode(hex, 'hex'), 'UTF8') AS name, *
            FROM unnest(string_to_array($names, ':'), string_to_array($owners, ':'),
                string_to_array($tokens, ':')::bigint[], string_to_array($ttls, ':')::bigint[])
                WITH ORDINALITY AS w (hex, owner, token, ttl, place)),
        held AS MATERIALIZED (
            SELECT lease_name, w.ttl, w.place FROM wanted w JOIN {leases} l
            ON lease_name = w.name COLLATE "C" AND owner_token = w.owner AND fence_token = w.token
            WHERE leased_until > {clock} ORDER BY lease_name FOR NO KEY UPDATE OF l SKIP LOCKED),
        renewed AS (
            UPDATE {leases} l SET renewed_at = {clock},
                leased_until = GREATEST(leased_until, {clock} + held.ttl * {microsecond})
            FROM held WHERE l.lease_name = held.lease_name AND leased_until > {clock}
            RETURNING held.place, {micros leased_until} - {now} AS renewed_us)
        SELECT r.renewed_us, {lease_columns} FROM wanted w LEFT JOIN renewed r USING (place)
        LEFT JOIN {leases} ON lease_name = w.name COLLATE "C" ORDER BY w.place"#;

    RELEASE_UNLESS_LOCKED = "
        UPDATE {leases} SET leased_until = 'epoch', outcome = COALESCE($outcome, outcome),
            ended_at = CASE WHEN $outcome IS NULL THEN ended_at ELSE {moment} END,
            succeeded_at = CASE WHEN $outcome = 'succeeded' THEN {moment} ELSE succeeded_at END
        WHERE lease_name = (
            SELECT lease_name FROM {leases} WHERE lease_name = $lease AND owner_token = $owner
                AND leased_until > 'epoch' FOR NO KEY UPDATE SKIP LOCKED)";

    /// `lock_timeout` restarts for each transaction that has the row locked, and PostgreSQL 12
    /// applies a new `statement_timeout` only to the next message. So this sets both.
    pub(super) LIMIT_WAIT = "
        SELECT set_config(name, GREATEST($timeout / 1000, 1)::text, true)
        FROM unnest(ARRAY['statement_timeout', 'lock_timeout']) name";

    RAISE_TOKEN = "
        UPDATE {leases} SET owner_token = '', holder = '', progress = NULL,
            fence_token = GREATEST(fence_token + 1, $floor), leased_until = 'epoch'
        WHERE lease_name = (SELECT lease_name FROM {leases}
            WHERE lease_name = $lease AND fence_token = $token FOR UPDATE)";

    RAISE_RELEASED = "
        UPDATE {leases} SET owner_token = '', holder = '', progress = NULL,
            fence_token = GREATEST(fence_token + 1, $floor)
        WHERE lease_name = (SELECT lease_name FROM {leases} WHERE lease_name = $lease
            AND fence_token = $token AND leased_until = 'epoch' FOR UPDATE SKIP LOCKED)";

    /// The lock is written to the WAL, so COMMIT waits for the synchronous standbys.
    AWAIT_REPLICATION = "SELECT fence_token FROM {leases} WHERE lease_name = $lease FOR KEY SHARE";

    /// By the advisory lock that `GUARD` takes. `$owners` has `:` between its items.
    FIND_BLOCKERS = "
        SELECT owner, k.pid AS session FROM unnest(string_to_array($owners, ':')) owner
        JOIN {advisory_locks} k ON k.key = hashtextextended(owner, 0) ORDER BY k.pid";

    /// Sessions belong to the login role. A role that the pool's hook has set may read fence's
    /// tables, but may not end those sessions.
    READ_EXPIRED_OWNER = "
        SELECT set_config('fence.owner', COALESCE(MAX(owner_token), ''), true),
            set_config('role', 'none', true)
        FROM {leases} WHERE lease_name = $lease AND leased_until <= {clock}";

    /// Five seconds are the shortest default idle timeout.
    END_STALLED = "
        SELECT a.pid AS session, pg_terminate_backend(a.pid)
        FROM {advisory_locks} k, pg_stat_get_activity(k.pid) a
        WHERE k.key = hashtextextended(current_setting('fence.owner'), 0)
            AND a.state = 'active' AND a.wait_event = 'ClientRead'
            AND a.state_change < {clock} - interval '5 seconds'";

    LOCK_OWN = "
        SELECT CASE WHEN count(*) = 0 THEN 'fence: the lease has another owner' END::int
        FROM (SELECT FROM {leases} WHERE lease_name = $lease AND owner_token = $owner
            AND fence_token = $token FOR KEY SHARE) own";
}

#[async_trait]
impl Leases for Pg {
    fn take_lease(&self) -> Statement {
        TAKE
    }

    fn as_set(&self, tables: &Tables, lists: &[&List]) -> Option<List> {
        sets::combine(tables, lists)
    }

    fn lock_own(&self) -> &'static [Statement] {
        &[LOCK_OWN]
    }

    fn release_in_batch(&self) -> &'static [Statement] {
        &[RELEASE_UNLESS_LOCKED]
    }

    fn raise_token(&self) -> &'static [Statement] {
        &[LIMIT_WAIT, RAISE_TOKEN, AWAIT_REPLICATION]
    }

    fn check_generation(&self) -> (Statement, &'static str) {
        (CHECK_GENERATION, "generation changed")
    }

    fn await_replication(&self) -> Option<Statement> {
        Some(AWAIT_REPLICATION)
    }

    fn find_blockers(&self) -> Option<Statement> {
        Some(FIND_BLOCKERS)
    }

    fn end_stalled(&self, tables: &Tables) -> &'static [Statement] {
        if tables.topology.is_distributed() {
            &[READ_EXPIRED_OWNER, citus::END_STALLED_COPY]
        } else {
            &[READ_EXPIRED_OWNER, END_STALLED]
        }
    }

    fn raise_released(&self, tokens: &[(String, i64)], floor: i64) -> List {
        let each =
            tokens.iter().map(|(lease, token)| values!(lease: lease, token: token, floor: floor));
        each.map(|values| List::of(&[RAISE_RELEASED], &values)).collect()
    }

    async fn acquire(&self, link: &mut Link<'_>, acquire: Acquire) -> sqlx::Result<Response> {
        match link.write(acquire.around(&[ACQUIRE])).await {
            Err(error) if has_raised(&error, "the token was set back") => {
                let found = link.read(List::of(&[READ_LEASE], &acquire.values)).await?;
                if found.int("fence_token")? < Some(acquire.floor) { Ok(found) } else { Err(error) }
            }
            response => response,
        }
    }

    async fn renew(
        &self,
        link: &mut Link<'_>,
        held: &[(Identity, Duration)],
    ) -> sqlx::Result<Renewals> {
        let each = |item: fn(&(Identity, Duration)) -> String| {
            held.iter().map(item).collect::<Vec<_>>().join(":")
        };
        let values = values!(
            names: each(|it| hex(it.0.name.as_str())), owners: each(|it| it.0.owner.to_string()),
            tokens: each(|it| it.0.token.to_string()), ttls: each(|it| it.1.as_micros().to_string())
        );
        // Not prepared, because the best join depends on the size of the batch.
        let list = List::text(RENEW.inline(link.tables, &values));
        let list = list.and_text(read_pauses(link.tables));
        renewals_in(&link.write(list).await?)
    }
}
