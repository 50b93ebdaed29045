//! What this process has seen of each lease: its highest fencing token, because a table that was
//! restored or emptied gives tokens out again; and its type, because a name that two types share
//! would be two leases to the compiler and one to the database.
//!
//! Idle names are evicted, so a run must [`pin`](SeenLeases::pin) its lease before it acquires it.

use std::{
    any::{TypeId, type_name},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    base::{
        error::{Error, ErrorKind},
        model::{
            lease::{LeaseName, Untyped},
            work::{KeyRule, Policy},
        },
    },
    db::{Identity, LeaseRow},
    lease::{
        run_state::loss::Loss,
        state::{
            active_run::Run,
            job_names::{JobNames, Neighbour},
            name_cache::{NameCache, Pinned},
            own_holder::{OwnHolder, StillHeld},
        },
    },
};

/// How often a process deletes what is not kept any longer of a lease's work.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) struct SeenLeases(Mutex<NameCache<Seen>>);

/// Returns a type's ID and name. The pointer takes a quarter of their size for each lease.
type LeaseType = fn() -> (TypeId, &'static str);

#[derive(Default)]
struct Seen {
    highest_token: i64,
    /// The highest token that a generation in this process has superseded.
    outdated_token: i64,
    /// The type that the lease's name was given by first.
    lease_type: Option<LeaseType>,
    /// How its jobs name their work, and the first job that does it so.
    key_rules: Vec<(KeyRule, &'static str)>,
    jobs: JobNames,
    /// When this process last deleted what is not kept any longer.
    pruned_at: Option<Instant>,
    /// Only runs with the option `wait` set it.
    own_holder: Option<Box<OwnHolder>>,
}

impl SeenLeases {
    /// Keeps everything about this lease until the result is dropped.
    pub(crate) fn pin(&self, lease: &LeaseName) -> Pinned {
        self.leases().pin(lease)
    }

    /// A token that is given out from now on must be greater than this one.
    pub(crate) fn highest_token(&self, lease: &LeaseName) -> i64 {
        self.leases().get(lease).map_or(0, |seen| seen.highest_token)
    }

    pub(crate) fn note_token(&self, lease: &LeaseName, token: i64) {
        let mut leases = self.leases();
        let seen = leases.entry(lease);
        seen.highest_token = token.max(seen.highest_token);
    }

    pub(crate) fn note_own_holder(&self, run: &Run, job: &Arc<str>) {
        self.leases()
            .entry(&run.id.name)
            .own_holder
            .get_or_insert_default()
            .acquired(&run.lease, job);
    }

    /// A run of this job has found the lease held under this token.
    pub(crate) fn note_holder(&self, lease: &LeaseName, token: i64, job: &Arc<str>) {
        if let Some(own) = &mut self.leases().entry(lease).own_holder {
            own.found(token, job);
        }
    }

    /// `None` if a waiting run of this job must ask the database.
    pub(crate) fn still_held(&self, lease: &LeaseName, job: &str) -> Option<StillHeld> {
        self.leases().get(lease)?.own_holder.as_ref()?.still_held(job)
    }

    pub(crate) fn note_outdated(&self, lease: &LeaseName, token: i64) {
        let mut leases = self.leases();
        let seen = leases.entry(lease);
        seen.outdated_token = token.max(seen.outdated_token);
        seen.highest_token = token.max(seen.highest_token);
    }

    pub(crate) fn is_outdated(&self, id: &Identity) -> bool {
        self.leases().get(&id.name).is_some_and(|seen| id.token.get() <= seen.outdated_token)
    }

    /// As [`Loss::read`], and remembers the row's token.
    pub(crate) fn read_loss(&self, id: &Identity, row: Option<&LeaseRow>) -> Option<Loss> {
        self.note_token(&id.name, row.map_or(0, |row| row.token));
        Loss::read(id, row)
    }

    /// Why a lease is lost although the database shows it as live, as a promoted replica does that
    /// has missed the loss.
    pub(crate) fn earlier_loss(&self, run: &Run) -> Option<Loss> {
        let is_superseded = self.is_superseded(run);
        run.lease.loss().filter(Loss::is_confirmed).or(is_superseded.then_some(Loss::RowGone))
    }

    /// Has this process seen a higher token than the run's?
    pub(crate) fn is_superseded(&self, run: &Run) -> bool {
        self.highest_token(&run.id.name) > run.id.token.get()
    }

    /// Refuses a second type of one name.
    pub(crate) fn check_type<L: 'static>(&self, name: &LeaseName) -> Result<(), Error> {
        let new: LeaseType = || (TypeId::of::<L>(), type_name::<L>());
        let (first, new) = (self.leases().entry(name).lease_type.get_or_insert(new)(), new());
        if first.0 == new.0 {
            return Ok(());
        }
        let [first, new] = [first, new].map(|(id, name)| match id == TypeId::of::<Untyped>() {
            true => "a string in `#[fenced_job(lease = \"…\")]`".to_owned(),
            false => format!("the type `{name}`"),
        });
        let message = format!(
            "it is defined by both {first} and {new}, but a lease can have only one type. Use the \
             same type in every job, or rename one lease"
        );
        Err(Error::new(ErrorKind::Config, message).of_lease(name))
    }

    /// Refuses a second job whose units of work have the same keys, because each job would treat
    /// the other's work as its own.
    pub(crate) fn check_work(
        &self,
        name: &LeaseName,
        rule: KeyRule,
        job: &'static str,
    ) -> Result<(), Error> {
        let mut leases = self.leases();
        let rules = &mut leases.entry(name).key_rules;
        let Some((_, first)) = rules.iter().find(|(other, _)| *other == rule) else {
            rules.reserve_exact(1);
            rules.push((rule, job));
            return Ok(());
        };
        if *first == job {
            return Ok(());
        }
        let message = format!(
            "the jobs `{first}` and `{job}` share this lease and use the same work keys, so each \
             would cause the other to be skipped. Give them different leases, `once` prefixes or \
             `offset` values"
        );
        Err(Error::new(ErrorKind::Config, message).of_lease(name))
    }

    /// Rejects a cron job that has a key in common with another one on its lease.
    ///
    /// A new path under a known job name is a schedule edit if it `may_be_edit`, unless an earlier
    /// path returns. Otherwise two jobs share the name: an error.
    pub(crate) fn check_schedule(
        &self,
        name: &LeaseName,
        policy: &Policy,
        path: &'static str,
        may_be_edit: bool,
    ) -> Result<(), Error> {
        if !policy.has_unique_name {
            return Ok(());
        }
        let checked = self.leases().entry(name).jobs.check(policy, path, may_be_edit);
        checked.map_err(|message| Error::new(ErrorKind::Config, message).of_lease(name))
    }

    /// Makes a job a neighbour of the lease's others before any of them is planned.
    pub(crate) fn note_job(&self, lease: &LeaseName, job: &Arc<str>, list: usize) {
        self.leases().entry(lease).jobs.note(job, list);
    }

    /// Frees the lease's type, work keys, names and times for the jobs that are checked next.
    pub(crate) fn forget_claims(&self, lease: &LeaseName) {
        let mut leases = self.leases();
        let seen = leases.entry(lease);
        seen.lease_type = None;
        seen.key_rules.clear();
        seen.jobs.forget_definitions();
    }

    /// The other jobs that this process has had on the lease.
    pub(crate) fn neighbours(&self, lease: &LeaseName, job: &str) -> Vec<Neighbour> {
        self.leases().get(lease).map(|seen| seen.jobs.others(job)).unwrap_or_default()
    }

    /// Whether the lease's expired work rows should be pruned now. It returns true at most once in
    /// each `PRUNE_INTERVAL`.
    pub(crate) fn is_due_for_pruning(&self, lease: &LeaseName) -> bool {
        let (mut leases, now) = (self.leases(), Instant::now());
        let pruned_at = &mut leases.entry(lease).pruned_at;
        let is_due = pruned_at.is_none_or(|last| now - last >= PRUNE_INTERVAL);
        if is_due {
            *pruned_at = Some(now);
        }
        is_due
    }

    fn leases(&self) -> MutexGuard<'_, NameCache<Seen>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
