//! `fenced_job_leases`. Each database has its own statements that lock a lease: the takeover in
//! `leases.rs`, and the fencing check in `transaction.rs`.

use async_trait::async_trait;

use std::time::Duration;

use super::{blockers, generations};
use crate::{
    base::model::{
        lease::{LeaseName, Settings},
        pauses::{AFTER_RULES, Pauses, RULE, rule_of},
        run_end::RunEnd,
        work::WorkQuery,
    },
    db::{
        AcquireResponse, Claim, Errors, Identity, LeaseRow, Link, List, Note, Renewals, Response,
        Sql, Statement, Tables, Values, has_raised, statements, values,
    },
};

/// `{lease_columns}`: a [`LeaseRow`].
pub(crate) const COLUMNS: &str = "
    lease_name, owner_token, fence_token, {bytes holder} AS holder, {bytes progress} AS progress,
    {micros leased_until} - {now} AS remaining_us, {micros leased_until} AS leased_until_us,
    {micros acquired_at} AS acquired_at_us, {micros renewed_at} AS renewed_at_us,
    {micros ended_at} AS ended_at_us, {micros succeeded_at} AS succeeded_at_us,
    {bytes outcome} AS outcome, {bytes paused} AS paused";

/// `{job_pause}`: why the job, whose [rule](crate::base::model::pauses) is `$rule`, may not start.
pub(crate) const JOB_PAUSE: &str = "
    (SELECT MAX(r.paused) FROM {leases} r WHERE r.lease_name IN ($rule, 'fence:pause:'))";

statements! {
    pub(crate) READ_LEASE = "SELECT {lease_columns} FROM {leases} WHERE lease_name = $lease";

    /// On MySQL, an acquire that did not succeed leaves a row with token 0.
    READ_LEASES = "
        SELECT {lease_columns} FROM {leases} l WHERE (fence_token > 0 OR paused IS NOT NULL)
            AND NOT ({lease_key} >= $rules AND {lease_key} < $after_rules)
        ORDER BY lease_name";

    READ_PAUSES = "
        SELECT {lease_key} AS rule_name, {bytes paused} AS reason FROM {leases} l
        WHERE {lease_key} >= $rules AND {lease_key} < $after_rules AND paused IS NOT NULL";

    pub(crate) CREATE_LEASE = "
        {short_wait}INSERT{ignore} INTO {leases}
            (lease_name, owner_token, fence_token, leased_until)
        VALUES ($lease, '', 1, {released}){or_skip}";

    /// `$outcome` is NULL if the job never started.
    pub(crate) RELEASE = "
        UPDATE {leases}{primary}
        SET leased_until = {released}, outcome = COALESCE($outcome, outcome),
            ended_at = CASE WHEN $outcome IS NULL THEN ended_at ELSE {moment} END,
            succeeded_at = CASE WHEN $outcome = 'succeeded' THEN {moment} ELSE succeeded_at END
        WHERE lease_name = $lease AND owner_token = $owner AND leased_until > {released}";

    FIND_UNRELEASED = "
        SELECT 1 FROM {leases}
        WHERE lease_name = $lease AND owner_token = $owner AND leased_until > {released}";

    SET_PROGRESS = "
        UPDATE {leases}{primary} SET progress = $progress WHERE lease_name = $lease
            AND owner_token = $owner AND fence_token = $token AND leased_until > {clock}";

    /// With the work that the owner has started, if a row says so.
    READ_HOLDER = "
        SELECT {lease_columns}, (SELECT MIN(w.work_key) FROM {work} w
            WHERE w.lease_name = $lease AND w.owner_token = l.owner_token) AS work_key
        FROM {leases} l WHERE lease_name = $lease";

    /// Of any owner if `$owner` is NULL. MySQL assigns from left to right, so `leased_until` comes
    /// last.
    REVOKE = "
        UPDATE {leases}{primary}
        SET ended_at = CASE WHEN leased_until > {clock} THEN {clock} ELSE leased_until END,
            outcome = CASE WHEN leased_until > {clock} THEN 'revoked' ELSE 'lost' END,
            leased_until = {released}
        WHERE lease_name = $lease AND leased_until > {released}
            AND ($owner IS NULL OR owner_token = $owner)";
}

/// The part of the lease protocol that depends on a database's locks.
#[async_trait]
pub trait Leases: Sql + Errors {
    /// How many leases are renewed at once. A busy server must still respond soon.
    fn renewal_batch_size(&self) -> usize {
        2000
    }
    /// Acquires a released lease that still has `$token`, if the clock is between `$valid_from` and
    /// `$valid_until`. It locks the row as a takeover does, and skips it if it is locked.
    fn take_lease(&self) -> Statement;
    /// Precedes [`Self::take_lease`] for one job's leases, if that cannot read `{job_pause}`.
    fn before_take(&self) -> &'static [Statement] {
        &[]
    }
    /// The lists of different leases with a fixed number of statements, if that is faster. Each of
    /// those has its `set_name`, and returns `changed_lease` for the rows that it has changed. It
    /// may fail with a contention error where the lists would have waited for a lock.
    fn as_set(&self, _tables: &Tables, _lists: &[&List]) -> Option<List> {
        None
    }
    /// Takes the lock of a fenced transaction, also after the lease has expired. Fails if another
    /// run has acquired it. SQLite does not need it.
    fn lock_own(&self) -> &'static [Statement] {
        &[]
    }
    /// Releases one lease. It may wait for the lock on its own row, but not on another run's.
    /// Here and in a batch, the last statement is the update.
    fn release_alone(&self) -> &'static [Statement] {
        &[RELEASE]
    }
    /// Releases a lease of a batch, unless its row is locked.
    fn release_in_batch(&self) -> &'static [Statement] {
        &[RELEASE]
    }
    /// Raises `$token` to at least `$floor` under the takeover's lock. Waits at most `$timeout`.
    fn raise_token(&self) -> &'static [Statement];
    /// Locks the generation's row, and fails unless it has `$generation`; and that error's text.
    fn check_generation(&self) -> (Statement, &'static str);
    /// Makes the commit wait for the synchronous standbys, although nothing changes.
    fn await_replication(&self) -> Option<Statement> {
        None
    }
    /// Selects `owner` and `session` for the open fenced transactions of `$owners`.
    fn find_blockers(&self) -> Option<Statement> {
        None
    }
    /// Selects the lease whose fenced transactions can lock the index gap after `$lease`.
    fn find_gap_owner(&self) -> Option<Statement> {
        None
    }

    /// Whether a write of a lease's row may have failed because of such a lock.
    fn may_be_gap_lock(&self, _error: &sqlx::Error) -> bool {
        false
    }

    /// See [`blockers::end_stalled`]. Empty if a timeout of the server ends such sessions.
    fn end_stalled(&self, _tables: &Tables) -> &'static [Statement] {
        &[]
    }

    /// As [`Self::raise_token`], for each lease that is released and still has the given token. It
    /// skips a locked row: a lease that looks released can still have an open transaction, as
    /// during a revocation.
    fn raise_released(&self, tokens: &[(String, i64)], floor: i64) -> List;
    /// See [`acquire`]. The response has `job_pause`, the lease's row afterwards, and with
    /// work the columns `work_key`, `done_token` and `done_at_us`.
    async fn acquire(&self, link: &mut Link<'_>, acquire: Acquire) -> sqlx::Result<Response>;
    /// Renews each lease for its TTL, and returns the results in the same order. A locked row is
    /// skipped, so that it does not delay the others.
    async fn renew(
        &self,
        link: &mut Link<'_>,
        held: &[(Identity, Duration)],
    ) -> sqlx::Result<Renewals>;
}

/// An acquire, without the statements that lock and take the lease.
pub struct Acquire {
    pub(crate) values: Values,
    pub(crate) floor: i64,
    pub(crate) has_work: bool,
    before: List,
    after: List,
}

impl Acquire {
    pub(crate) fn around(&self, statements: &[Statement]) -> List {
        self.before.clone().and(statements, &self.values).then(self.after.clone())
    }
}

/// Creates the lease or takes over an expired one, unless the `work` is done. That is checked again
/// after the row's lock, because the run that did it may have just ended.
///
/// Changes nothing if the new token would not be above `floor`. `None`: there is no row, or the
/// run's generation is not the recorded one. The inner error is the reason why the job is paused.
pub(crate) async fn acquire(
    link: &mut Link<'_>,
    claim: &Claim,
    floor: i64,
    &Settings { ttl, generation, .. }: &Settings,
    holder: &str,
    job: &str,
    work: Option<&WorkQuery>,
) -> sqlx::Result<Result<Option<AcquireResponse>, String>> {
    let dialect = link.dialect();
    let key = work.map(|work| &work.key);
    let values = values!(
        lease: claim.name, owner: claim.owner, holder: holder, ttl: ttl, floor: floor,
        generation: generation, work: key, rule: rule_of(job),
    );
    let before =
        List::default().and_if(generation.is_some(), &[dialect.check_generation().0], &values);
    let after = List::default()
        .and_if(generation.is_some(), &[generations::CLAIM], &values)
        .then(claim.bookkeeping.after_acquire(claim, holder, &values));
    let acquire = Acquire { values, floor, has_work: work.is_some(), before, after };
    let response = match dialect.acquire(link, acquire).await {
        Err(error) if has_raised(&error, dialect.check_generation().1) => return Ok(Ok(None)),
        response => response?,
    };
    if let Some(reason) = response.text("job_pause")? {
        return Ok(Err(reason));
    }
    let Some(row) = lease_in(&response)? else { return Ok(Ok(None)) };
    Ok(Ok(Some(AcquireResponse {
        row,
        work: response.text("work_key")?,
        done_token: response.int("done_token")?,
        done_at_us: response.int("done_at_us")?,
        start: claim.bookkeeping.read_start(&response)?,
    })))
}

pub(crate) enum Released {
    Yes,
    /// This release has also stored that the run's work is given up.
    AndGivenUp,
    RowWasLocked,
    /// No row shows the run as its holder.
    NotHeld,
    /// The same, and the keeper has found the row missing, or with an older token.
    RowGone,
}

/// Releases leases, and records how their runs ended.
pub(crate) async fn release(
    link: &mut Link<'_>,
    ended: &[(Claim, Option<RunEnd>)],
) -> sqlx::Result<Vec<Released>> {
    let dialect = link.dialect();
    let is_batch = ended.len() > 1;
    let mut given_up_checks = Vec::new();
    let statements = if is_batch { dialect.release_in_batch() } else { dialect.release_alone() };
    let list = List::from_iter(ended.iter().map(|(claim, end)| {
        let outcome = end.as_ref().map(|end| Note(&end.outcome));
        let values = values!(lease: claim.name, owner: claim.owner, outcome: outcome);
        let after = claim.bookkeeping.after_release(claim, end.as_ref());
        given_up_checks.push(after.find_given_up);
        List::of(statements, &values).then(after.statements).and_if(
            is_batch,
            &[FIND_UNRELEASED],
            &values,
        )
    }));
    // A crash may bring a released lease back until it expires, but no token: the next takeover is
    // durable, and so is everything before it.
    let response = link.write(list.durable(false)).await?;
    let mut updates = response.of(&statements[statements.len() - 1..]);
    let mut left = response.of(&[FIND_UNRELEASED]);
    let find_given_up = given_up_checks.iter().find_map(|it| *it);
    let mut given_up = response.of(find_given_up.as_slice());
    let results = given_up_checks.iter().map(|check| {
        let is_given_up = check.is_some() && given_up.next().is_some_and(|it| !it.rows.is_empty());
        let is_unchanged = updates.next().is_some_and(|it| it.changed == 0);
        match left.next().is_none_or(|it| it.rows.is_empty()) {
            true if is_given_up => Released::AndGivenUp,
            true if is_unchanged => Released::NotHeld,
            true => Released::Yes,
            false => Released::RowWasLocked,
        }
    });
    Ok(results.collect())
}

/// Follows a renewal in its message, so that runs learn of a pause without a round trip. It is not
/// prepared: a plan from an empty table would read every lease.
pub(crate) fn read_pauses(tables: &Tables) -> String {
    READ_PAUSES.inline(tables, &values!(rules: RULE, after_rules: AFTER_RULES))
}

/// The result of [`read_pauses`].
pub(crate) fn pauses_in(response: &Response) -> sqlx::Result<Pauses> {
    let rows = response.rows_with("rule_name");
    rows.map(|row| Ok((row.text("rule_name")?, row.text("reason")?))).collect()
}

/// For a response that has `renewed_us` and the lease's columns for each lease.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn renewals_in(response: &Response) -> sqlx::Result<Renewals> {
    let renewals = response.rows_with("renewed_us").map(crate::db::Renewal::decode);
    Ok(Renewals(renewals.collect::<sqlx::Result<_>>()?, pauses_in(response)?))
}

/// Waits until everything that this connection can see has reached the synchronous standbys. A
/// commit whose response was lost can be visible before that.
pub(crate) async fn await_replication(link: &mut Link<'_>, name: &LeaseName) -> sqlx::Result<()> {
    let Some(lock) = link.dialect().await_replication() else { return Ok(()) };
    let response = link.write(List::of(&[lock], &values!(lease: name)).durable(true)).await?;
    response.row_with("fence_token").map(drop).ok_or(sqlx::Error::RowNotFound)
}

/// One row, or all in name order.
pub(crate) async fn select(
    link: &mut Link<'_>,
    name: Option<&LeaseName>,
) -> sqlx::Result<Vec<LeaseRow>> {
    let values = values!(lease: name, rules: RULE, after_rules: AFTER_RULES);
    let list = List::of(&[name.map_or(READ_LEASES, |_| READ_LEASE)], &values);
    link.read_primary(list).await?.rows_with("lease_name").map(LeaseRow::decode).collect()
}

/// Returns false if this run does not hold the lease.
pub(crate) async fn set_progress(
    link: &mut Link<'_>,
    id: &Identity,
    text: &str,
) -> sqlx::Result<bool> {
    let list = List::of(&[SET_PROGRESS], &values!(..id.values(), progress: text));
    Ok(link.write(list).await?.changed(SET_PROGRESS) > 0)
}

/// Creates a released lease with token 1, unless it exists. The inner error describes a gap lock
/// that has prevented that.
pub(crate) async fn create(
    link: &mut Link<'_>,
    name: &LeaseName,
) -> sqlx::Result<Result<(), String>> {
    match link.write(List::of(&[CREATE_LEASE], &values!(lease: name))).await {
        Ok(_) => Ok(Ok(())),
        Err(error) => blockers::explain_gap_lock(link, name, error).await.map(Err),
    }
}

/// The lease's row, and the key of the work that its latest owner has started.
pub(crate) async fn holder(
    link: &mut Link<'_>,
    name: &LeaseName,
) -> sqlx::Result<Option<(LeaseRow, Option<String>)>> {
    let response = link.read_primary(List::of(&[READ_HOLDER], &values!(lease: name))).await?;
    Ok(lease_in(&response)?.zip(Some(response.text("work_key")?)))
}

/// The first step of a revocation: expires the lease, so that no new fenced transaction begins.
pub(crate) async fn expire(
    link: &mut Link<'_>,
    name: &LeaseName,
    only_owner: Option<&str>,
) -> sqlx::Result<Option<LeaseRow>> {
    let list = List::of(&[REVOKE, READ_LEASE], &values!(lease: name, owner: only_owner));
    lease_in(&link.write(list.durable(true)).await?)
}

/// The second step: raises the token to at least `floor`, if it is still `from`. `None`: a fenced
/// transaction is still open.
pub(crate) async fn raise(
    link: &mut Link<'_>,
    name: &LeaseName,
    from: i64,
    floor: i64,
    timeout: Duration,
) -> sqlx::Result<Option<LeaseRow>> {
    let dialect = link.dialect();
    let values = values!(lease: name, token: from, floor: floor, timeout: timeout);
    match link
        .write(List::of(dialect.raise_token(), &values).and(&[READ_LEASE], &values).durable(true))
        .await
    {
        Err(error) if dialect.is_lock_timeout(&error) => {
            blockers::end_stalled(link, name.as_str()).await?;
            Ok(None)
        }
        response => Ok(lease_in(&response?)?.filter(|row| row.token != from)),
    }
}

pub(crate) fn lease_in(response: &Response) -> sqlx::Result<Option<LeaseRow>> {
    let has_row = response.int("fence_token")?.is_some();
    response.row_with("lease_name").filter(|_| has_row).map(LeaseRow::decode).transpose()
}

/// Commits these writes, unless another run has acquired the lease.
pub(crate) async fn write_as_owner(
    link: &mut Link<'_>,
    id: &Identity,
    writes: List,
) -> sqlx::Result<()> {
    match link.write(List::of(link.dialect().lock_own(), &id.values()).then(writes)).await {
        Err(error) if has_raised(&error, "the lease has another owner") => Ok(()),
        written => written.map(drop),
    }
}
