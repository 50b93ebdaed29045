//! The leases that the keeper renews. They are kept in sorted sets, so that ten thousand leases
//! make no operation much slower.

use std::{
    collections::{BTreeSet, HashMap},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use tracing::warn;

use crate::{
    base::{limits::jittered, model::lease::OwnerToken},
    lease::{keeper::held_lease::HeldLease, run_state::loss::Loss},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::keeper::roster";

/// How often the keeper checks a lease whose deadline an open transaction on SQLite has suspended.
const SUSPENDED_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A run that was not polled for this long is reported, or for its time to live if that is longer.
const LEAST_UNPOLLED_TIMEOUT: Duration = Duration::from_secs(1);
/// A deadline is near within this time, or a third of the TTL if that is longer. The last third of
/// a short TTL could pass between two failed renewals.
const NEAR_DEADLINE: Duration = Duration::from_secs(5);
/// After a completion, a run with a fenced pool needs its lease for this long at most, to wait for
/// the job's tasks and end their sessions.
const RENEWAL_AFTER_COMPLETION: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct Roster {
    entries: HashMap<OwnerToken, Entry>,
    // The sets have the leases of `entries` that are not lost.
    /// When each lease is renewed next, unless its renewal is in flight.
    due: BTreeSet<(Instant, OwnerToken)>,
    /// When each deadline is checked. A renewal does not update this set, which is safe because it
    /// only makes the deadline later.
    looks: BTreeSet<(Instant, OwnerToken)>,
    /// The renewal timeout of each lease.
    timeouts: BTreeSet<(Duration, OwnerToken)>,
}

struct Entry {
    lease: Arc<HeldLease>,
    due: Instant,
    look: Instant,
    /// The reason that the database gave for not renewing the lease the last time.
    why: Option<&'static str>,
    /// The keeper has logged that the run has not been polled since this time.
    reported_silence: Option<Instant>,
    /// The lease is not renewed any more, but it is not released before its job has ended.
    loss: Option<Loss>,
    missing_row: MissingRow,
    /// When the keeper first saw that the work was completed.
    completed_at: Option<Instant>,
}

/// A renewal that finds no row may have reached a server that the database has moved away from.
#[derive(PartialEq)]
enum MissingRow {
    NotSeen,
    /// The lease is not renewed until the keeper has tried to replace its connection.
    Doubted,
    /// The keeper has tried that, so it believes the next report of a missing row.
    Rechecked,
}

impl Roster {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn add(&mut self, lease: Arc<HeldLease>) {
        self.add_due_in(jittered(lease.settings.renew), lease);
    }

    pub(super) fn add_due_in(&mut self, delay: Duration, lease: Arc<HeldLease>) {
        let (owner, now) = (lease.id.owner, Instant::now());
        let (due, look) = (now + delay, next_look(&lease, now));
        self.due.insert((due, owner));
        self.looks.insert((look, owner));
        self.timeouts.insert((lease.settings.renewal_timeout(), owner));
        let entry = Entry {
            lease,
            due,
            look,
            why: None,
            reported_silence: None,
            loss: None,
            missing_row: MissingRow::NotSeen,
            completed_at: None,
        };
        self.entries.insert(owner, entry);
    }

    /// Removes the lease of a job that has ended. The inner option is its loss, if it was lost.
    pub(super) fn remove(&mut self, owner: OwnerToken) -> Option<Option<Loss>> {
        self.stop_renewing(owner);
        self.entries.remove(&owner).map(|entry| entry.loss)
    }

    pub(super) fn leases(&self) -> Vec<Arc<HeldLease>> {
        self.entries.values().map(|entry| entry.lease.clone()).collect()
    }

    /// The shortest renewal timeout of any lease.
    pub(super) fn shortest_timeout(&self) -> Option<Duration> {
        self.timeouts.first().map(|(timeout, _)| *timeout)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn overdue(&self, now: Instant) -> impl Iterator<Item = &HeldLease> {
        let due = self.due.iter().take_while(move |(at, _)| *at <= now);
        due.filter_map(|(_, owner)| Some(&*self.entries.get(owner)?.lease))
    }

    pub(super) fn next_look(&self) -> Option<Instant> {
        self.looks.first().map(|(at, _)| *at)
    }

    /// How many leases are lost if nothing is renewed; 0 if open transactions keep all of them.
    pub(super) fn at_stake(&self) -> usize {
        let mut renewed = self.entries.values().filter(|entry| entry.loss.is_none());
        let is_any = renewed.any(|entry| entry.lease.deadline().is_some());
        if is_any { self.timeouts.len() } else { 0 }
    }

    /// Whether a lease will be lost soon unless it is renewed.
    pub(super) fn has_near_deadline(&self, now: Instant) -> bool {
        self.entries.values().filter(|entry| entry.loss.is_none()).any(|entry| {
            let near = NEAR_DEADLINE.max(entry.lease.settings.ttl / 3);
            entry.lease.deadline().is_some_and(|deadline| deadline <= now + near)
        })
    }

    /// Takes the leases that are due, and those that will be soon. Each comes back through
    /// [`confirmed`](Self::confirmed), [`unconfirmed`](Self::unconfirmed) or [`lose`](Self::lose),
    /// or after [`doubt_missing_row`](Self::doubt_missing_row).
    pub(super) fn take_due(&mut self, now: Instant, most: usize) -> Vec<Arc<HeldLease>> {
        let mut batch = Vec::new();
        while batch.len() < most
            && let Some(&(at, owner)) = self.due.first()
            && let Some(entry) = self.entries.get_mut(&owner)
            && at <= now + entry.lease.settings.renew / 4
        {
            self.due.pop_first();
            match entry.lease.loss() {
                // A refused transaction, or `ctx.check()`, has noticed before the keeper.
                Some(loss) => self.lose(owner, loss),
                // Its job has released it, and still runs.
                None if !entry.needs_renewal(now) => {}
                None => batch.push(entry.lease.clone()),
            }
        }
        batch
    }

    /// The lease was renewed by a request that was sent at `sent`.
    pub(super) fn confirmed(&mut self, lease: &HeldLease, sent: Instant) {
        if let Some(entry) = self.entries.get_mut(&lease.id.owner) {
            entry.report_silence(sent);
        }
        self.put_back(lease, sent + jittered(lease.settings.renew), None);
    }

    /// Whether the lease was renewed is unknown. That is no loss: it is renewed again, until its
    /// deadline.
    pub(super) fn unconfirmed(
        &mut self,
        lease: &HeldLease,
        again: Instant,
        why: Option<&'static str>,
    ) {
        count_failure(lease);
        self.put_back(lease, again, why);
    }

    /// A renewal has found no row. Returns true the first time for each run, whose lease then waits
    /// for [`recheck_missing_rows`](Self::recheck_missing_rows).
    pub(super) fn doubt_missing_row(&mut self, owner: OwnerToken) -> bool {
        match self.entries.get_mut(&owner) {
            Some(entry) if entry.loss.is_none() && entry.missing_row == MissingRow::NotSeen => {
                entry.missing_row = MissingRow::Doubted;
                true
            }
            _ => false,
        }
    }

    /// Makes the leases whose missing rows were doubted due at `now`.
    pub(super) fn recheck_missing_rows(&mut self, now: Instant) {
        for (owner, entry) in &mut self.entries {
            if entry.missing_row == MissingRow::Doubted && entry.loss.is_none() {
                entry.missing_row = MissingRow::Rechecked;
                entry.due = now;
                self.due.insert((now, *owner));
            }
        }
    }

    fn put_back(&mut self, lease: &HeldLease, due: Instant, why: Option<&'static str>) {
        let owner = lease.id.owner;
        if let Some(entry) = self.entries.get_mut(&owner).filter(|entry| entry.loss.is_none()) {
            (entry.due, entry.why) = (due, why);
            self.due.insert((due, owner));
        }
    }

    /// Does nothing for a lease that was released while its renewal was in flight.
    pub(super) fn lose(&mut self, owner: OwnerToken, loss: Loss) {
        self.stop_renewing(owner);
        if let Some(entry) = self.entries.get_mut(&owner) {
            entry.lease.lose(loss.clone());
            entry.loss.get_or_insert(loss);
        }
    }

    /// Loses every lease whose deadline has passed. `trouble` is the connection's latest error.
    pub(super) fn expire(&mut self, now: Instant, trouble: Option<&Arc<str>>) {
        while let Some(&(at, owner)) = self.looks.first()
            && at <= now
        {
            self.looks.pop_first();
            let Some(entry) = self.entries.get_mut(&owner) else { continue };
            if entry.lease.is_released() {
                continue;
            }
            if entry.lease.deadline().is_some_and(|deadline| deadline <= now) {
                let why = trouble.cloned().or_else(|| entry.why.map(Arc::from));
                let is_missing = entry.missing_row == MissingRow::Doubted;
                self.lose(owner, if is_missing { Loss::RowGone } else { Loss::Unconfirmed(why) });
            } else if let Some(overrun) = entry.lease.overrun() {
                self.lose(owner, overrun);
            } else {
                entry.look = next_look(&entry.lease, now);
                self.looks.insert((entry.look, owner));
            }
        }
    }

    fn stop_renewing(&mut self, owner: OwnerToken) {
        if let Some(entry) = self.entries.get(&owner) {
            self.due.remove(&(entry.due, owner));
            self.looks.remove(&(entry.look, owner));
            self.timeouts.remove(&(entry.lease.settings.renewal_timeout(), owner));
        }
    }
}

/// Counts a failed renewal, unless the job's own transaction holds or releases the lease.
pub(super) fn count_failure(lease: &HeldLease) {
    if lease.deadline().is_some() {
        lease.telemetry().renewal_failed(&lease.job);
    }
}

fn next_look(lease: &HeldLease, now: Instant) -> Instant {
    let deadline = lease.deadline().unwrap_or(now + SUSPENDED_CHECK_INTERVAL);
    lease.end_of_runtime().map_or(deadline, |end| deadline.min(end))
}

impl Entry {
    /// The release after a completion cannot run while the job blocks its thread. The lease must
    /// then expire, because `max_runtime` no longer applies.
    fn needs_renewal(&mut self, now: Instant) -> bool {
        if !self.lease.is_released() {
            return true;
        }
        let completed_at = *self.completed_at.get_or_insert(now);
        self.lease.has_pending_writes() && now < completed_at + RENEWAL_AFTER_COMPLETION
    }

    /// Logs once that a run has not been polled for so long that its job is probably blocked.
    fn report_silence(&mut self, now: Instant) {
        let (lease, since) = (&self.lease, self.lease.last_poll());
        let silence = now.saturating_duration_since(since);
        if silence > lease.settings.ttl.max(LEAST_UNPOLLED_TIMEOUT)
            && self.reported_silence != Some(since)
        {
            self.reported_silence = Some(since);
            warn!(
                target: TARGET,
                lease = %lease.id.name, token = %lease.id.token, job = &*lease.job, ?silence,
                "the run has not been polled for long: is its thread blocked, or its future not \
                 awaited?"
            );
        }
    }
}

/// Only a panic of the keeper's thread leaves any leases: nobody renews them any more.
impl Drop for Roster {
    fn drop(&mut self) {
        for entry in self.entries.values() {
            // The log's subscriber may be what has panicked, so it can panic again here.
            let _ = catch_unwind(AssertUnwindSafe(|| {
                let why = "the renewal thread panicked";
                entry.lease.lose(Loss::Unconfirmed(Some(why.into())));
            }));
        }
    }
}
