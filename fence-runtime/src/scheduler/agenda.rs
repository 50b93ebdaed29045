//! The jobs of a scheduler, and when each must be planned next. An idle job costs no query.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    num::NonZeroI64,
    sync::Arc,
};

use tracing::{error, info, warn};

use super::{
    TARGET,
    source::{Factory, Invalid, List, Listed, NAMELESS},
};
use crate::{
    backend::Backend,
    error::{Error, ErrorKind},
    limits::LONGEST_NOTE,
    model::{lease::LeaseName, pauses::Pauses},
    plan::{amend::Amendment, on_track::OnTrack},
    state::{lease_registry::SeenLeases, name_cache::Pinned},
    text::excerpt,
};

/// The lease, the job's name, and the key of `once` work.
pub(super) type JobId = Arc<(LeaseName, Arc<str>, Option<Arc<str>>)>;

/// For a job that has a schedule row.
pub(super) fn schedule_id(lease: &LeaseName, job: &str) -> JobId {
    Arc::new((lease.clone(), job.into(), None))
}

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
    /// The jobs that are being planned or run, each with the answer of [`Self::was_released`].
    taken: HashMap<JobId, bool>,
    /// For each list, the jobs that it has had and that are neither scheduled nor retired.
    missing: Vec<HashSet<JobId>>,
    /// What is still to be stored about jobs that do not run.
    pub(super) amendments: HashMap<JobId, Amendment>,
    /// For each paused name, the jobs that have work to start when it is resumed.
    parked: HashMap<String, HashSet<JobId>>,
    pauses: Pauses,
    turn: usize,
    reloads: u64,
}

struct Entry<'a, DB: Backend> {
    factory: Factory<'a, DB>,
    source: usize,
    settings: u64,
    /// When it was first planned with these settings.
    listed_at: Option<NonZeroI64>,
    reload: u64,
    rank: u32,
    /// `None` while it is being planned or run.
    due: Option<i64>,
    /// A plan from that time is outdated.
    is_edited: bool,
    /// A request has ended since it was taken, so its plan may have read an outdated state.
    is_outdated: bool,
    /// Its status says that it waits for a slot.
    is_delayed: bool,
    /// How often in a row it was due but could not start.
    misses: u8,
    /// How many of those misses were followed by a delay. The others were retried at once.
    waits: u8,
    /// Serves one plan, at the time that the run has set.
    on_track: Option<OnTrack>,
    _pinned: Pinned,
}

/// A job that is due.
pub(super) struct Taken<'a, DB: Backend> {
    pub(super) id: JobId,
    pub(super) list: usize,
    pub(super) due: i64,
    pub(super) listed_at: i64,
    pub(super) on_track: Option<OnTrack>,
    pub(super) factory: Factory<'a, DB>,
}

impl<'a, DB: Backend> Agenda<'a, DB> {
    pub(super) fn new(sources: usize) -> Self {
        Self {
            entries: HashMap::new(),
            queues: vec![BTreeSet::new(); sources],
            taken: HashMap::new(),
            missing: vec![HashSet::new(); sources],
            amendments: HashMap::new(),
            parked: HashMap::new(),
            pauses: Pauses::default(),
            turn: 0,
            reloads: 0,
        }
    }

    /// Replaces the jobs of a list. A job that became invalid has not left it. Returns how many
    /// are invalid.
    pub(super) fn reload(&mut self, source: usize, list: List<'a, DB>, seen: &SeenLeases) -> usize {
        self.reloads += 1;
        let (mut errors, listed) = (Vec::new(), list.len());
        for job in list {
            errors.extend(job.and_then(|job| self.add(source, job, seen)).err());
        }
        for (_, error) in errors.iter().take(ERRORS_LOGGED) {
            error!(
                target: TARGET, lease = error.lease(), invalid = errors.len(),
                "job not scheduled: {error}"
            );
        }
        let missing = &mut self.missing[source];
        for (id, entry) in
            self.entries.extract_if(|_, it| it.source == source && it.reload != self.reloads)
        {
            if let Some(due) = entry.due {
                self.queues[source].remove(&(due, entry.rank, id.clone()));
            }
            self.parked.values_mut().for_each(|jobs| _ = jobs.remove(&id));
            // `once` work leaves its list when it is finished, and has no schedule to retire.
            missing.extend(id.2.is_none().then_some(id));
        }
        let invalid_count = errors.len();
        // A panic hides which job it is of, so any missing job may still be listed.
        let has_panic = errors.iter().any(|(id, _)| id.is_none());
        let of_list = LeaseName::new(NAMELESS).ok();
        let of_list = of_list.map(|lease| schedule_id(&lease, &format!("list {}", source + 1)));
        let invalid: HashMap<JobId, Amendment> = (errors.into_iter())
            .filter_map(|(job, error)| {
                let (id, is_required) = job.or_else(|| Some((of_list.clone()?, false)))?;
                Some((id, Amendment::Reject { error: error.to_string(), is_required }))
            })
            .filter(|(id, _)| !self.entries.contains_key(id))
            .collect();
        missing.retain(|id| !self.entries.contains_key(id));
        let left = Vec::from_iter(missing.extract_if(|id| !has_panic && !invalid.contains_key(id)));
        if left.len() > listed.max(1) {
            warn!(
                target: TARGET, list = source + 1, left = left.len(), listed,
                "most jobs have left their list and are retired: check the list's query"
            );
        }
        missing.extend(invalid.keys().cloned());
        self.amendments.extend(left.into_iter().map(|id| (id, Amendment::Leave)));
        self.amendments.extend(invalid);
        invalid_count
    }

    fn add(
        &mut self,
        source: usize,
        Listed { id, settings, factory }: Listed<'a, DB>,
        seen: &SeenLeases,
    ) -> Result<(), Invalid> {
        let reload = self.reloads;
        let Some(entry) = self.entries.get_mut(&id) else {
            let entry = Entry {
                factory,
                source,
                settings,
                listed_at: None,
                reload,
                rank: fastrand::u32(..),
                due: None,
                is_edited: false,
                is_outdated: false,
                is_delayed: false,
                misses: 0,
                waits: 0,
                on_track: None,
                _pinned: seen.pin(&id.0),
            };
            if id.2.is_none() {
                seen.note_job(&id.0, &id.1);
            }
            self.amendments.remove(&id);
            self.entries.insert(id.clone(), entry);
            self.set_due(id, NEW);
            return Ok(());
        };
        if entry.source != source || entry.reload == reload {
            let message = format!(
                "the job `{}` is listed twice for this lease, and only the first runs. Give each \
                 item its own lease, as in \"tenant:{{tenant}}\", or its own `once` key, or each \
                 job its own `name`",
                id.1
            );
            let second = schedule_id(&id.0, &format!("{} (listed twice)", id.1));
            let error = Error::new(ErrorKind::Config, message).of_lease(&id.0);
            return Err((Some((second, false)), error));
        }
        (entry.factory, entry.reload) = (factory, reload);
        if std::mem::replace(&mut entry.settings, settings) != settings {
            entry.listed_at = None;
            self.replan(id);
        }
        Ok(())
    }

    /// Sets when to plan a job again. If it has left its list, it is retired again: the plan or the
    /// run that has just ended may have revived it.
    pub(super) fn set_due(&mut self, id: JobId, due: i64) {
        self.taken.remove(&id);
        let Some(entry) = self.entries.get_mut(&id) else {
            if id.2.is_none() && !self.missing.iter().any(|missing| missing.contains(&id)) {
                self.amendments.entry(id).or_insert(Amendment::Leave);
            }
            return;
        };
        let due = if std::mem::take(&mut entry.is_edited) { NEW } else { due };
        if let Some(before) = entry.due.replace(due) {
            self.queues[entry.source].remove(&(before, entry.rank, id.clone()));
        }
        self.queues[entry.source].insert((due, entry.rank, id));
    }

    /// As [`set_due`](Self::set_due), for a job that has run or has nothing to do.
    pub(super) fn rest(&mut self, id: JobId, mut due: i64) {
        if let Some(entry) = self.entries.get_mut(&id) {
            (entry.misses, entry.waits, entry.is_delayed) = (0, 0, false);
            due = if entry.is_outdated { NEW } else { due };
            self.amendments.remove(&id);
        }
        self.set_due(id, due);
    }

    /// Lets the next plan of a job that has succeeded on time do without a read.
    pub(super) fn remember(&mut self, id: &JobId, on_track: Option<OnTrack>) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.on_track = on_track;
        }
    }

    /// Counts that a due job could not start, and returns the count.
    pub(super) fn miss(&mut self, id: &JobId) -> u8 {
        let Some(entry) = self.entries.get_mut(id) else { return 0 };
        entry.misses = entry.misses.saturating_add(1);
        entry.misses
    }

    /// Counts a miss after which the job waits, and returns the number of its waits in a row.
    pub(super) fn count_wait(&mut self, id: &JobId) -> u8 {
        self.miss(id);
        let Some(entry) = self.entries.get_mut(id) else { return 0 };
        entry.waits = entry.waits.saturating_add(1);
        entry.waits
    }

    /// Notes the end of a run or a request. A plan or an acquire may have seen it hold the lease.
    pub(super) fn note_release(&mut self, lease: &LeaseName) {
        self.taken.iter_mut().for_each(|(id, is_released)| *is_released |= id.0 == *lease);
    }

    /// Whether a run or a request has ended on the job's lease since the job was taken.
    pub(super) fn was_released(&self, id: &JobId) -> bool {
        self.taken.get(id) == Some(&true)
    }

    pub(super) fn misses(&self, id: &JobId) -> u8 {
        self.entries.get(id).map_or(0, |entry| entry.misses)
    }

    pub(super) fn list_of(&self, id: &JobId) -> Option<usize> {
        self.entries.get(id).map(|entry| entry.source)
    }

    pub(super) fn contains(&self, id: &JobId) -> bool {
        self.entries.contains_key(id)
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

    /// The same; if it is being planned or run, as soon as that ends.
    pub(super) fn outdate(&mut self, id: JobId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_outdated = true;
            self.wake(id);
        }
    }

    /// As [`outdate`](Self::outdate), and a plan that is under way starts nothing.
    pub(super) fn replan(&mut self, id: JobId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.is_edited = true;
            self.wake(id);
        }
    }

    /// Plans every job again, because the clock has gone back.
    pub(super) fn reset(&mut self) {
        self.entries.values_mut().for_each(|entry| entry.listed_at = None);
        let all: Vec<JobId> = self.entries.keys().cloned().collect();
        all.into_iter().for_each(|id| self.replan(id));
    }

    pub(super) fn is_paused(&self, id: &JobId) -> bool {
        self.pauses.of(&id.1).is_some()
    }

    /// The job's name if it is paused, or the empty name if everything is.
    pub(super) fn paused_name(&self, id: &JobId) -> Option<String> {
        [&*id.1, ""].into_iter().find(|name| self.pauses.of_own(name).is_some()).map(str::to_owned)
    }

    /// Plans a paused job again when this name is resumed. Until then it is planned only at
    /// `until`, to list what it misses. Returns whether the latest poll has seen that pause.
    pub(super) fn park(&mut self, id: JobId, name: String, until: i64) -> bool {
        let is_known = self.pauses.of_own(&name).is_some();
        self.parked.entry(name).or_default().insert(id.clone());
        self.rest(id, until);
        is_known
    }

    /// Logs each change once, however many leases a job has.
    pub(super) fn set_pauses(&mut self, pauses: Pauses, now: i64) {
        let before = std::mem::replace(&mut self.pauses, pauses);
        let name = |job: &str| if job.is_empty() { "(all)".into() } else { excerpt(job, 100) };
        for (job, reason) in self.pauses.iter().filter(|it| before.of_own(it.0).is_none()) {
            let reason = excerpt(reason, LONGEST_NOTE);
            info!(target: TARGET, job = name(job), reason, "not starting a paused job");
        }
        for (job, _) in before.iter().filter(|it| self.pauses.of_own(it.0).is_none()) {
            info!(target: TARGET, job = name(job), "starting a resumed job again");
        }
        let resumed = self.parked.extract_if(|name, _| self.pauses.of_own(name).is_none());
        for id in Vec::from_iter(resumed.flat_map(|(_, jobs)| jobs)) {
            match self.entries.get(&id).map(|entry| entry.due) {
                Some(Some(due)) => self.set_due(id, due.min(now)),
                _ => self.outdate(id),
            }
        }
    }

    /// Whether a job is due, or was due and is about to try again.
    pub(super) fn has_pending(&self, now: i64) -> bool {
        let is_pending = |due, misses| due <= now || (misses > 0 && due < i64::MAX);
        self.entries.values().any(|it| it.due.is_none_or(|due| is_pending(due, it.misses)))
    }

    /// Keeps the jobs due that were due at `before`, after the clock's estimate has gone back.
    pub(super) fn keep_due(&mut self, before: i64, now: i64) {
        let due = self.queues.iter().flat_map(|it| it.iter().take_while(|it| it.0 <= before));
        for id in Vec::from_iter(due.filter(|it| it.0 > now).map(|it| it.2.clone())) {
            self.set_due(id, now);
        }
    }

    /// The earliest due time of each list.
    pub(super) fn first_due(&self) -> impl Iterator<Item = Option<i64>> {
        self.queues.iter().map(|queue| Some(queue.first()?.0))
    }

    /// Takes a job that is new, or due in a list that `has_room`. The lists take turns.
    pub(super) fn take(&mut self, now: i64, has_room: &[bool]) -> Option<Taken<'a, DB>> {
        let mut order = (1..=self.queues.len()).map(|step| (self.turn + step) % self.queues.len());
        self.turn = order.find(|&at| {
            self.queues[at].first().is_some_and(|it| it.0 == NEW || (has_room[at] && it.0 <= now))
        })?;
        let (due, _, id) = self.queues[self.turn].pop_first()?;
        let entry = self.entries.get_mut(&id)?;
        (entry.due, entry.is_outdated) = (None, false);
        self.taken.insert(id.clone(), false);
        let listed_at = entry.listed_at.map_or(now, NonZeroI64::get);
        entry.listed_at = NonZeroI64::new(listed_at);
        let on_track = entry.on_track.take().filter(|_| due != NEW);
        Some(Taken {
            id,
            list: self.turn,
            due,
            listed_at,
            on_track,
            factory: entry.factory.clone(),
        })
    }

    /// The jobs of a list that have been due since before this time.
    pub(super) fn due_before(&self, list: usize, time: i64) -> impl Iterator<Item = &JobId> {
        let due = self.queues[list].iter().take_while(move |it| it.0 < time);
        due.filter(|it| it.0 != NEW).map(|it| &it.2)
    }

    pub(super) fn is_delayed(&self, id: &JobId) -> bool {
        self.entries.get(id).is_none_or(|entry| entry.is_delayed)
    }

    /// Stores why a due job has not started.
    pub(super) fn delay(&mut self, id: JobId, why: &str) {
        if let Some(entry) = self.entries.get_mut(&id) {
            // Storing the reason changes the version of the job's row.
            (entry.is_delayed, entry.on_track) = (true, None);
            if id.2.is_none() {
                self.amendments.entry(id).or_insert_with(|| Amendment::Delay(why.to_owned()));
            }
        }
    }
}
