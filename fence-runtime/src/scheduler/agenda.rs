//! The jobs of a scheduler, and when each must be planned next. An idle job costs no query.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use tracing::error;

use super::{
    TARGET,
    source::{Factory, List, Listed},
};
use crate::{
    backend::Backend,
    error::{Error, ErrorKind},
    model::lease::LeaseName,
    state::{lease_registry::SeenLeases, name_cache::Pinned},
};

/// The lease and the job's name.
pub(super) type JobId = Arc<(LeaseName, Arc<str>)>;

/// The due time of a job that is new or edited. It is planned even if every slot is busy, so that
/// it is registered before its first occurrence.
pub(super) const NEW: i64 = i64::MIN;
/// How many invalid jobs one reload logs.
const ERRORS_LOGGED: usize = 10;

pub(super) struct Agenda<'a, DB: Backend> {
    entries: HashMap<JobId, Entry<'a, DB>>,
    /// One for each list, so that a long list cannot starve the others. Ordered by time, then by a
    /// random number, so that replicas start with different jobs.
    queues: Vec<BTreeSet<(i64, u32, JobId)>>,
    /// For each list, the jobs that are missing from it and may only be invalid.
    missing: Vec<HashSet<JobId>>,
    /// Invalid jobs that are still to be registered, with their errors.
    pub(super) invalid: Vec<(JobId, String)>,
    turn: usize,
    reloads: u64,
}

struct Entry<'a, DB: Backend> {
    factory: Factory<'a, DB>,
    source: usize,
    settings: u64,
    reload: u64,
    rank: u32,
    /// `None` while it is being planned or run.
    due: Option<i64>,
    /// It was edited in that time.
    is_edited: bool,
    /// How often in a row it was due but could not start.
    misses: u8,
    _pinned: Pinned,
}

impl<'a, DB: Backend> Agenda<'a, DB> {
    pub(super) fn new(sources: usize) -> Self {
        Self {
            entries: HashMap::new(),
            queues: vec![BTreeSet::new(); sources],
            missing: vec![HashSet::new(); sources],
            invalid: Vec::new(),
            turn: 0,
            reloads: 0,
        }
    }

    /// Replaces the jobs of a list, and returns those that have left it. A job that became invalid
    /// has not left: it must show as overdue.
    pub(super) fn reload(
        &mut self,
        source: usize,
        list: List<'a, DB>,
        seen: &SeenLeases,
    ) -> Vec<JobId> {
        self.reloads += 1;
        let mut errors = Vec::new();
        for job in list {
            match job {
                Ok(job) => errors.extend(self.add(source, job, seen).err()),
                Err((id, error)) => {
                    if let Some(id) = id
                        && self.missing[source].insert(id.clone())
                    {
                        self.invalid.push((id, error.to_string()));
                    }
                    errors.push(error);
                }
            }
        }
        for error in errors.iter().take(ERRORS_LOGGED) {
            error!(
                target: TARGET, lease = error.lease(), invalid = errors.len(),
                "job not scheduled: {error}"
            );
        }
        let invalid: HashSet<Option<&str>> = errors.iter().map(Error::lease).collect();
        let missing = &mut self.missing[source];
        missing.retain(|id| !self.entries.contains_key(id));
        for (id, entry) in
            self.entries.extract_if(|_, it| it.source == source && it.reload != self.reloads)
        {
            if let Some(due) = entry.due {
                self.queues[source].remove(&(due, entry.rank, id.clone()));
            }
            missing.insert(id);
        }
        missing
            .extract_if(|id| !invalid.contains(&Some(id.0.as_str())) && !invalid.contains(&None))
            .collect()
    }

    fn add(
        &mut self,
        source: usize,
        Listed { id, settings, factory }: Listed<'a, DB>,
        seen: &SeenLeases,
    ) -> Result<(), Error> {
        let reload = self.reloads;
        let Some(entry) = self.entries.get_mut(&id) else {
            let rank = fastrand::u32(..);
            let entry = Entry {
                factory,
                source,
                settings,
                reload,
                rank,
                due: None,
                is_edited: false,
                misses: 0,
                _pinned: seen.pin(&id.0),
            };
            self.entries.insert(id.clone(), entry);
            self.set_due(id, NEW);
            return Ok(());
        };
        if entry.source != source || entry.reload == reload {
            let message = format!(
                "the job `{}` is listed twice for this lease, and only the first runs. Give each \
                 item its own lease, as in \"tenant:{{tenant}}\", or each job its own `name`",
                id.1
            );
            return Err(Error::new(ErrorKind::Config, message).of_lease(&id.0));
        }
        entry.is_edited |= entry.settings != settings;
        (entry.factory, entry.settings, entry.reload) = (factory, settings, reload);
        if entry.is_edited && entry.due.is_some() {
            self.set_due(id, NEW);
        }
        Ok(())
    }

    /// Sets when to plan a job again, unless it has left its list.
    pub(super) fn set_due(&mut self, id: JobId, due: i64) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let due = if std::mem::take(&mut entry.is_edited) { NEW } else { due };
        if let Some(before) = entry.due.replace(due) {
            self.queues[entry.source].remove(&(before, entry.rank, id.clone()));
        }
        self.queues[entry.source].insert((due, entry.rank, id));
    }

    /// As [`set_due`](Self::set_due), for a job that has run or has nothing to do.
    pub(super) fn rest(&mut self, id: JobId, due: i64) {
        self.entries.entry(id.clone()).and_modify(|entry| entry.misses = 0);
        self.set_due(id, due);
    }

    /// Counts that a due job could not start, and returns the count.
    pub(super) fn miss(&mut self, id: &JobId) -> u8 {
        let Some(entry) = self.entries.get_mut(id) else { return 0 };
        entry.misses = entry.misses.saturating_add(1);
        entry.misses
    }

    pub(super) fn misses(&self, id: &JobId) -> u8 {
        self.entries.get(id).map_or(0, |entry| entry.misses)
    }

    /// `None` if the job has left its list, or was edited since it was taken.
    pub(super) fn factory(&self, id: &JobId) -> Option<&Factory<'a, DB>> {
        self.entries.get(id).filter(|entry| !entry.is_edited).map(|entry| &entry.factory)
    }

    /// Plans a waiting job again, because its state has changed.
    pub(super) fn wake(&mut self, id: JobId) {
        if self.entries.get(&id).is_some_and(|entry| entry.due.is_some()) {
            self.set_due(id, NEW);
        }
    }

    /// Plans every job again.
    pub(super) fn reset(&mut self) {
        self.entries.values_mut().for_each(|entry| entry.is_edited = true);
        let waiting: Vec<JobId> = self.queues.iter().flatten().map(|it| it.2.clone()).collect();
        waiting.into_iter().for_each(|id| self.set_due(id, NEW));
    }

    pub(super) fn first_due(&self) -> Option<i64> {
        self.queues.iter().filter_map(|queue| Some(queue.first()?.0)).min()
    }

    /// Takes a job that is due, with its due time. The lists take turns.
    pub(super) fn take(&mut self, now: i64) -> Option<(JobId, i64, Factory<'a, DB>)> {
        let mut order = (1..=self.queues.len()).map(|step| (self.turn + step) % self.queues.len());
        self.turn = order.find(|&at| self.queues[at].first().is_some_and(|it| it.0 <= now))?;
        let (due, _, id) = self.queues[self.turn].pop_first()?;
        let entry = self.entries.get_mut(&id)?;
        entry.due = None;
        Some((id, due, entry.factory.clone()))
    }

    /// Lets the list after this job's go first.
    pub(super) fn started(&mut self, id: &JobId) {
        self.turn = self.entries.get(id).map_or(self.turn, |entry| entry.source);
    }
}
