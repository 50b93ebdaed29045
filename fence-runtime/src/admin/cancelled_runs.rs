//! The second step of a [cancellation](super::cancel): no run of its work may commit any more.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use tracing::debug;

use super::{
    Admin,
    actions::{BATCH, TARGET, TRIES, keeps_changing},
    cancel::NOT_CONFIRMED,
    revoke::warn_if_denied,
};
use crate::{
    admin::sql::idle,
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
    },
    db::{leases, markers},
    lease::fenced_pool::drain::Drained,
    work::plan::rows::{WorkKind, WorkRow},
};

/// How many leases an error lists.
const NAMED_LEASES: usize = 100;

/// What was found on the lease of cancelled work.
pub(super) enum Holder {
    /// No run of that work can commit.
    Idle,
    /// The same, after a live run was revoked. With its work key, if a row has that.
    Revoked(Option<String>),
    /// A fenced transaction is still open.
    Draining,
}

impl<DB> Admin<DB> {
    /// Revokes the runs of these dismissed rows, and ends the sessions of their fenced pools.
    pub(super) async fn revoke_runs<'a>(
        &self,
        rows: &[&'a WorkRow],
        started: Instant,
        wait: Duration,
    ) -> Result<BTreeMap<&'a str, Holder>, Error> {
        let mut undrained = BTreeSet::new();
        let revoked = self.raise_and_drain(rows, &mut undrained, started, wait).await;
        revoked.map_err(|error| with_leases_to_revoke(error, &undrained))
    }

    /// A repeated cancellation does not select work whose token is raised. So each lease's sessions
    /// are terminated right after its raise, and it is in `undrained` until they are gone.
    async fn raise_and_drain<'a>(
        &self,
        rows: &[&'a WorkRow],
        undrained: &mut BTreeSet<&'a str>,
        started: Instant,
        wait: Duration,
    ) -> Result<BTreeMap<&'a str, Holder>, Error> {
        let mut by_lease = BTreeMap::<&str, Vec<&WorkRow>>::new();
        rows.iter().for_each(|row| by_lease.entry(&row.lease_name).or_default().push(row));
        let mut holders = BTreeMap::new();
        // Each denied query would cost a warning and a new connection.
        let mut is_denied = false;
        for batch in Vec::from_iter(by_lease.keys().copied()).chunks(BATCH) {
            let idle = self.raise_idle(batch, undrained).await?;
            if !is_denied {
                self.forget_drained(&idle, undrained).await;
            }
            // The revocation of a run can wait, and the sessions of the raised leases must not.
            let is_idle = |name: &str| idle.iter().any(|lease| lease.as_str() == name);
            let (raised, others): (Vec<&str>, Vec<&str>) = batch.iter().partition(|it| is_idle(it));
            for name in raised.into_iter().chain(others) {
                let holder = match is_idle(name) {
                    true => Holder::Idle,
                    false => {
                        self.revoke_run(name, &by_lease[name], undrained, started, wait).await?
                    }
                };
                holders.insert(name, holder);
                if is_denied {
                    undrained.remove(name);
                } else if undrained.contains(name) {
                    let lease = &name.parse()?;
                    match self.drain_of(lease).run_once().await {
                        Ok(true) => _ = undrained.remove(name),
                        Err(error) if warn_if_denied(self.dialect(), lease, &error) => {
                            is_denied = true;
                            undrained.remove(name);
                        }
                        // A failure must not stop the other revocations. The loop below retries.
                        Ok(false) | Err(_) => {}
                    }
                }
            }
        }

        // The waits follow all revocations, so that a slow rollback delays none of them.
        let mut first_stuck = None;
        for name in undrained.clone() {
            match self.drain(&name.parse()?, started, wait).await? {
                Drained::Stuck(error) => _ = first_stuck.get_or_insert(error),
                Drained::Empty | Drained::Overtaken(_) => _ = undrained.remove(name),
            }
        }
        if let Some(error) = first_stuck {
            return Err(error);
        }
        if let Some((lease, _)) = holders.iter().find(|it| matches!(it.1, Holder::Draining)) {
            let message = "the work starts no other transaction, but one that is open may still \
                           commit. Repeat the cancellation to wait for it";
            return Err(Error::new(ErrorKind::Unknown, message).of_lease(lease));
        }
        Ok(holders)
    }

    /// Raises the tokens of the leases that nothing holds, and returns those leases.
    async fn raise_idle<'a>(
        &self,
        names: &[&'a str],
        undrained: &mut BTreeSet<&'a str>,
    ) -> Result<Vec<LeaseName>, Error> {
        let all = Vec::from_iter(names.iter().map(|name| name.to_string()));
        let find = self.run_query(NOT_CONFIRMED, all, |link, all| Box::pin(idle::find(link, all)));
        let found = find.await?;
        if found.is_empty() {
            return Ok(Vec::new());
        }
        // A raise can commit although its response is lost.
        if self.dialect().marker_sql().is_some() {
            undrained.extend(names.iter().filter(|name| found.contains_key(**name)));
        }
        let raise =
            self.run_query(NOT_CONFIRMED, found, |link, found| Box::pin(idle::raise(link, found)));
        let tokens = raise.await?;
        let mut raised = Vec::new();
        for &name in names {
            let Some(&token) = tokens.get(name) else {
                undrained.remove(name);
                continue;
            };
            let lease = name.parse()?;
            if let Some(fence) = &self.fence {
                fence.seen.note_token(&lease, token);
            }
            debug!(target: TARGET, %lease, now = token, "token raised");
            raised.push(lease);
        }
        Ok(raised)
    }

    /// Takes the raised leases that have no sessions out of `undrained`. After an error they stay,
    /// and the drain of each reports it.
    async fn forget_drained(&self, raised: &[LeaseName], undrained: &mut BTreeSet<&str>) {
        if raised.is_empty() {
            return;
        }
        let find = self.run_query(NOT_CONFIRMED, raised.to_vec(), |link, leases| {
            Box::pin(markers::are_held(link, leases))
        });
        for (lease, is_held) in raised.iter().zip(find.await.unwrap_or_default()) {
            if !is_held {
                undrained.remove(lease.as_str());
            }
        }
    }

    /// Makes sure that no run of these dismissed rows can commit. A run of other work is spared.
    async fn revoke_run<'a>(
        &self,
        name: &'a str,
        rows: &[&WorkRow],
        undrained: &mut BTreeSet<&'a str>,
        started: Instant,
        wait: Duration,
    ) -> Result<Holder, Error> {
        let lease: &LeaseName = &name.parse()?;
        // 0.11.0 can start `once` work without a row, so a run that has none may be one of these.
        let has_once = rows.iter().any(|row| row.kind == WorkKind::Once);
        let mut found = Holder::Idle;
        for _ in 0..TRIES {
            let read = self.run_query(NOT_CONFIRMED, lease.clone(), |link, lease| {
                Box::pin(leases::holder(link, lease))
            });
            let Some((holder, key)) = read.await.map_err(|error| error.of_lease(lease))? else {
                // The token is raised below, which waits for an acquire that is under way.
                self.create(lease).await?;
                continue;
            };
            let is_selected = rows.iter().any(|it| Some(&it.work_key) == key.as_ref());
            // On a free lease, an acquire that has read the row earlier may be about to commit.
            let is_held = holder.remaining_us > 0;
            if is_held && !is_selected && (key.is_some() || !has_once) {
                return Ok(found);
            }
            if holder.leased_until_us > 0 {
                self.expire(lease, Some(&holder.owner), started, wait).await?;
                found = if is_held { Holder::Revoked(key) } else { found };
            }
            // A raise can commit although its response is lost.
            if self.dialect().marker_sql().is_some() {
                undrained.insert(name);
            }
            match self.raise(lease, holder.token, 0, started, wait).await? {
                Some(row) if row.owner.is_empty() => return Ok(found),
                // Another run has acquired the lease since the read.
                Some(_) => _ = undrained.remove(name),
                None => {
                    undrained.remove(name);
                    return Ok(Holder::Draining);
                }
            }
        }
        Err(keeps_changing().of_lease(lease))
    }
}

fn with_leases_to_revoke(error: Error, undrained: &BTreeSet<&str>) -> Error {
    if undrained.is_empty() {
        return error;
    }
    let named = undrained.iter().take(NAMED_LEASES).map(|name| format!("{name:?}"));
    let mut leases = Vec::from_iter(named).join(", ");
    if undrained.len() > NAMED_LEASES {
        leases += &format!(" and {} later leases", undrained.len() - NAMED_LEASES);
    }
    error.after(&format!("repeat the cancellation, and revoke {leases}, which a repeat may skip"))
}
