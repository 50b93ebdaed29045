//! The statements that lock a lease on MySQL and MariaDB.
//!
//! An UPDATE cannot skip a locked row, and InnoDB locks a row before it tests the conditions. So a
//! SELECT first sets `@fence_found`, and without it the UPDATE looks for the name NULL.

use async_trait::async_trait;

use std::time::Duration;

use super::{
    My,
    errors::{LOCK_WAIT_TIMEOUT, number_of},
    gap_locks::FIND_GAP_OWNER,
};
use crate::db::{
    Identity, Leases, Link, List, Renewals, Response, Statement, hex,
    leases::{Acquire, read_pauses, renewals_in},
    statements, values,
};

statements! {
    /// `SET @fence_done = (SELECT …)` would lock the record.
    CHECK_WORK = "
        SELECT COUNT(*) INTO @fence_done FROM {done}
        WHERE lease_name = $lease AND work_key = $work";

    /// As a subquery of a locking read, it could skip or lock the rule's row.
    CHECK_PAUSE = "
        SELECT MAX(paused) INTO @fence_pause FROM {leases}
        WHERE lease_name IN ($rule, 'fence:pause:')";

    LOCK_EXPIRED = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (uq_fence)
        WHERE lease_name = $lease AND leased_until <= {now} AND paused IS NULL
            AND fence_token >= $floor AND ($work IS NULL OR @fence_done = 0)
            AND @fence_pause IS NULL FOR UPDATE SKIP LOCKED";

    /// Columns are assigned from left to right, so `leased_until` follows those that read it.
    ACQUIRE = "
        {short_wait}UPDATE {leases} FORCE INDEX (PRIMARY)
        SET owner_token = $owner, fence_token = fence_token + 1, holder = $holder,
            outcome = IF(leased_until > 0, 'lost', outcome),
            ended_at = IF(leased_until > 0, leased_until, ended_at),
            leased_until = {now} + $ttl, acquired_at = {now}, renewed_at = {now}, progress = NULL
        WHERE lease_name = IF(@fence_found, $lease, NULL) AND leased_until <= {now}
            AND ($work IS NULL OR @fence_done = 0)";

    READ_ACQUIRED = "
        SELECT {lease_columns}, {bytes @fence_pause} AS job_pause FROM {leases}
        WHERE lease_name = $lease";

    READ_WORK = "
        SELECT $work AS work_key, MAX(fence_token) AS done_token, MAX(done_at) AS done_at_us
        FROM {done} WHERE lease_name = $lease AND work_key = $work";

    RESERVE_NAME = "{short_wait}INSERT IGNORE INTO {leases} (lease_name) VALUES ($lease)";

    pub(super) TAKE = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (uq_fence)
        WHERE lease_name = $lease AND fence_token = $token AND leased_until = 0 AND paused IS NULL
            AND @fence_pause IS NULL AND {now} BETWEEN $valid_from AND $valid_until
        FOR UPDATE SKIP LOCKED;
        {no_wait}UPDATE {leases} FORCE INDEX (PRIMARY)
        SET owner_token = $owner, fence_token = fence_token + 1, holder = $holder, progress = NULL,
            leased_until = {now} + $ttl, acquired_at = {now}, renewed_at = {now}
        WHERE lease_name = IF(@fence_found, $lease, NULL)";

    CHECK_GENERATION = "
        SELECT COUNT(*) INTO @fence_found FROM {generations}
        WHERE lease_name = $lease AND generation = $generation FOR UPDATE;
        SET completion_type = IF(@fence_found, 'NO_CHAIN', 'fence: the generation changed')";

    /// `$leases` is a JSON array of `[name, owner, token, TTL]`, with the first two in hexadecimal.
    RENEW = "
        SET @fence_want = CONVERT($leases USING utf8mb4), SESSION group_concat_max_len = 1000000;
        SELECT GROUP_CONCAT(place) INTO @fence_held FROM (
            SELECT w.place FROM (SELECT * FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (
                place FOR ORDINALITY, name VARCHAR(400) PATH '$[0]', owner VARCHAR(80) PATH '$[1]',
                token BIGINT PATH '$[2]')) j) w
            STRAIGHT_JOIN {leases} l FORCE INDEX (PRIMARY) ON lease_name = UNHEX(w.name)
                AND owner_token = UNHEX(w.owner) AND fence_token = w.token AND leased_until > {now}
            FOR UPDATE SKIP LOCKED) held;
        UPDATE (SELECT * FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (place FOR ORDINALITY,
            name VARCHAR(400) PATH '$[0]', ttl BIGINT PATH '$[3]')) j) w
        STRAIGHT_JOIN {leases} l FORCE INDEX (PRIMARY) ON lease_name = UNHEX(w.name)
        SET l.leased_until = GREATEST(leased_until + 1, {now} + w.ttl), l.renewed_at = {now}
        WHERE FIND_IN_SET(w.place, @fence_held);
        SELECT IF(FIND_IN_SET(w.place, @fence_held), leased_until - {now}, NULL) AS renewed_us,
            {lease_columns}
        FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (place FOR ORDINALITY,
            name VARCHAR(400) PATH '$[0]')) w
        LEFT JOIN {leases} l ON lease_name = UNHEX(w.name) ORDER BY w.place";

    /// Takes no lock, so that a late release makes no contender skip the row.
    FIND_OWN = "
        SELECT COUNT(*) INTO @fence_found FROM {leases}
        WHERE lease_name = $lease AND owner_token = $owner AND leased_until > 0";

    LOCK_FOUND = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (PRIMARY)
        WHERE lease_name = IF(@fence_found, $lease, NULL) FOR UPDATE SKIP LOCKED";

    RELEASE_FOUND = "
        UPDATE {leases} FORCE INDEX (PRIMARY)
        SET leased_until = 0, outcome = COALESCE($outcome, outcome),
            ended_at = IF($outcome IS NULL, ended_at, {now}),
            succeeded_at = IF($outcome = 'succeeded', {now}, succeeded_at)
        WHERE lease_name = IF(@fence_found, $lease, NULL) AND owner_token = $owner
            AND leased_until > 0";

    /// The caller retries: a lock timeout applies to a whole session, and is in seconds.
    RAISE_TOKEN = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (uq_fence)
        WHERE lease_name = $lease AND fence_token = $token FOR UPDATE SKIP LOCKED;
        {short_wait}UPDATE {leases} FORCE INDEX (PRIMARY)
        SET owner_token = '', holder = '', progress = NULL,
            fence_token = GREATEST(fence_token + 1, $floor), leased_until = 0
        WHERE lease_name = IF(@fence_found, $lease, NULL) AND fence_token = $token";

    /// `$leases` is a JSON array of `[name, token]`, with the name in hexadecimal.
    RAISE_RELEASED = "
        SET @fence_want = CONVERT($leases USING utf8mb4), SESSION group_concat_max_len = 1000000;
        SELECT GROUP_CONCAT(place) INTO @fence_held FROM (
            SELECT w.place FROM (SELECT * FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (
                place FOR ORDINALITY, name VARCHAR(400) PATH '$[0]', token BIGINT PATH '$[1]')) j) w
            STRAIGHT_JOIN {leases} l FORCE INDEX (uq_fence) ON lease_name = UNHEX(w.name)
                AND fence_token = w.token AND leased_until = 0
            FOR UPDATE SKIP LOCKED) held;
        {no_wait}UPDATE (SELECT * FROM JSON_TABLE(@fence_want, '$[*]' COLUMNS (
            place FOR ORDINALITY, name VARCHAR(400) PATH '$[0]')) j) w
        STRAIGHT_JOIN {leases} l FORCE INDEX (PRIMARY) ON lease_name = UNHEX(w.name)
        SET l.owner_token = '', l.holder = '', l.progress = NULL,
            l.fence_token = GREATEST(fence_token + 1, $floor)
        WHERE FIND_IN_SET(w.place, @fence_held)";

    LOCK_OWN = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (uq_fence)
        WHERE lease_name = $lease AND fence_token = $token AND owner_token = $owner
        LOCK IN SHARE MODE;
        SET completion_type = IF(@fence_found, 'NO_CHAIN', 'fence: the lease has another owner')";
}

#[async_trait]
impl Leases for My {
    // For each row, `FIND_IN_SET` searches the list of all rows of the batch.
    fn renewal_batch_size(&self) -> usize {
        1000
    }

    fn take_lease(&self) -> Statement {
        TAKE
    }

    fn lock_own(&self) -> &'static [Statement] {
        &[LOCK_OWN]
    }

    fn before_take(&self) -> &'static [Statement] {
        &[CHECK_PAUSE]
    }

    fn release_alone(&self) -> &'static [Statement] {
        &[FIND_OWN, RELEASE_FOUND]
    }

    fn release_in_batch(&self) -> &'static [Statement] {
        &[FIND_OWN, LOCK_FOUND, RELEASE_FOUND]
    }

    fn raise_token(&self) -> &'static [Statement] {
        &[RAISE_TOKEN]
    }

    fn check_generation(&self) -> (Statement, &'static str) {
        (CHECK_GENERATION, "generation changed")
    }

    fn find_gap_owner(&self) -> Option<Statement> {
        Some(FIND_GAP_OWNER)
    }

    fn may_be_gap_lock(&self, error: &sqlx::Error) -> bool {
        number_of(error) == Some(LOCK_WAIT_TIMEOUT)
    }

    fn raise_released(&self, tokens: &[(String, i64)], floor: i64) -> List {
        let each = tokens.iter().map(|(lease, token)| format!(r#"["{}",{token}]"#, hex(lease)));
        let leases = format!("[{}]", Vec::from_iter(each).join(","));
        List::of(&[RAISE_RELEASED], &values!(leases: leases, floor: floor))
    }

    async fn acquire(&self, link: &mut Link<'_>, acquire: Acquire) -> sqlx::Result<Response> {
        let own: &[Statement] = match acquire.has_work {
            true => &[
                CHECK_PAUSE,
                CHECK_WORK,
                LOCK_EXPIRED,
                CHECK_WORK,
                ACQUIRE,
                READ_ACQUIRED,
                READ_WORK,
            ],
            false => &[CHECK_PAUSE, LOCK_EXPIRED, ACQUIRE, READ_ACQUIRED],
        };
        let response = link.write(acquire.around(own)).await?;
        if response.row_with("lease_name").is_some() || acquire.floor > 0 {
            return Ok(response);
        }
        // A transaction of its own: with a locking read in the same one, contenders would deadlock.
        link.write(List::of(&[RESERVE_NAME], &acquire.values)).await?;
        link.write(acquire.around(own)).await
    }

    async fn renew(
        &self,
        link: &mut Link<'_>,
        held: &[(Identity, Duration)],
    ) -> sqlx::Result<Renewals> {
        let leases = Vec::from_iter(held.iter().map(|(id, ttl)| {
            let (name, owner) = (hex(id.name.as_str()), hex(&id.owner.to_string()));
            format!("[\"{name}\",\"{owner}\",{},{}]", id.token, ttl.as_micros())
        }));
        let list = List::of(&[RENEW], &values!(leases: format!("[{}]", leases.join(","))));
        let list = list.and_text(read_pauses(link.tables));
        renewals_in(&link.write(list).await?)
    }
}
