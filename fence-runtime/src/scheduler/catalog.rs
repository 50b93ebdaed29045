//! The jobs in a scheduler's lists: how to make each, and what has changed at a reload.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    num::NonZeroI64,
    sync::Arc,
};

use tracing::{error, warn};

use super::{
    TARGET,
    core::JobId,
    finished::{Ending, FinishedItems, Listing},
    source::{Factory, Invalid, List, Listed, NAMELESS, Timing},
};
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
        order::Order,
    },
    lease::state::{lease_registry::SeenLeases, name_cache::Pinned, shared::FenceState},
    work::plan::{amend::Amendment, memory::Memory, request::RunRequest, rows::WorkKind},
};

/// How many invalid jobs one reload logs.
const ERRORS_LOGGED: usize = 10;

/// Counts the times at which a scheduler has begun to load lists, from 1.
pub(super) type Round = u64;

pub(super) struct Catalog<'a> {
    pub(super) items: HashMap<JobId, Item<'a>>,
    pub(super) finished: FinishedItems,
    /// For each list, the jobs that it has had and that are neither scheduled nor retired.
    missing: Vec<HashSet<JobId>>,
    /// For each list, the round in which it last loaded, or 0.
    loaded_in: Vec<Round>,
    /// The jobs to plan again when a list has loaded.
    pub(super) awaiting_lists: HashSet<JobId>,
    /// The names of the jobs that have had `once` items.
    once_names: BTreeSet<Arc<str>>,
    /// What is still to be stored about jobs that do not run.
    pub(super) amendments: HashMap<JobId, Amendment>,
}

pub(super) struct Item<'a> {
    pub(super) factory: Factory<'a>,
    list: usize,
    /// Its place in that list.
    position: usize,
    added_in: Round,
    timing: Timing,
    /// When it was first planned with these settings.
    pub(super) listed_at: Option<NonZeroI64>,
    /// As of its latest plan.
    pub(super) is_disabled: bool,
    /// Set only during a reload, once the new list is known to have the job.
    is_reloaded: bool,
    /// Its status says that it waits for a slot.
    pub(super) is_delayed: bool,
    /// Lets the next plan do without a read.
    pub(super) memory: Option<Memory>,
    _pinned: Pinned,
}

#[derive(Default)]
pub(super) struct Reloaded {
    /// New and edited jobs.
    pub(super) changed: Vec<JobId>,
    /// Jobs that are gone or have become invalid.
    pub(super) left: Vec<JobId>,
    /// Jobs that a later list has had so far. Each is among the changed ones.
    pub(super) moved: Vec<JobId>,
    /// Jobs that are listed twice. A copy may have claimed their lease.
    pub(super) copied: HashSet<JobId>,
    pub(super) invalid: usize,
    /// More jobs are retired than the list still has, as after a fault in its query.
    pub(super) has_lost_most: bool,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(lists: usize) -> Self {
        Self {
            items: HashMap::new(),
            finished: FinishedItems::default(),
            missing: vec![HashSet::new(); lists],
            loaded_in: vec![0; lists],
            awaiting_lists: HashSet::new(),
            once_names: BTreeSet::new(),
            amendments: HashMap::new(),
        }
    }

    /// The lists that have not loaded since the job was added, and may lack a job of its lease.
    pub(super) fn older_lists(&self, id: &JobId) -> Vec<usize> {
        let added_in = self.items.get(id).map_or(0, |item| item.added_in);
        (0..self.loaded_in.len()).filter(|list| self.loaded_in[*list] < added_in).collect()
    }

    /// Gives a request for `once` work the name that its item has here. A unit of work is its lease
    /// and its key, and its row may have the name of another release.
    pub(super) fn adopt(&self, request: &mut RunRequest) {
        if request.kind != WorkKind::Once || self.items.contains_key(&JobId::of_request(request)) {
            return;
        }
        let has_item = |name: &&Arc<str>| {
            let key = Some(request.work_key.clone());
            self.items.contains_key(&JobId::new(request.lease.clone(), (*name).clone(), key))
        };
        if let Some(name) = self.once_names.iter().find(has_item) {
            request.job = name.clone();
        }
    }

    /// Replaces the jobs of a list.
    pub(super) fn reload(
        &mut self,
        list: usize,
        round: Round,
        jobs: List<'a>,
        seen: &SeenLeases,
    ) -> Reloaded {
        self.loaded_in[list] = round;
        let listed = jobs.len();
        let mut reloaded = Reloaded::default();
        let mut invalid = Vec::new();
        for (position, job) in jobs.into_iter().enumerate() {
            if let Ok(Listed { id, .. }) = &job
                && let Some(item) = self.items.get(id)
                && (item.list != list || item.is_reloaded)
            {
                reloaded.copied.insert(id.clone());
                if item.list > list {
                    self.items.remove(id);
                    reloaded.moved.push(id.clone());
                }
            }
            // Otherwise a new job on its lease would look like this one under another name.
            if let Err((Some((id, _)), _)) = &job {
                seen.note_job(&id.lease, &id.name, list);
            }
            match job.and_then(|job| self.add(list, position, job, seen)) {
                Ok(changed) => reloaded.changed.extend(changed),
                Err(error) => invalid.push(error),
            }
        }
        let has_left = |_: &JobId, item: &mut Item<'a>| {
            item.list == list && !std::mem::take(&mut item.is_reloaded)
        };
        reloaded.left = self.items.extract_if(has_left).map(|(id, _)| id).collect();
        self.finished.note_reload(list, &reloaded.left);
        reloaded.invalid = invalid.len();
        let with_rows = reloaded.left.iter().filter(|id| id.has_schedule_row());
        self.missing[list].extend(with_rows.cloned());

        let retired = self.amend_missing(list, invalid);
        reloaded.has_lost_most = retired > listed.max(1);
        if reloaded.has_lost_most {
            warn!(
                target: TARGET, list = list + 1, left = retired, listed,
                "most jobs have left their list and are retired: check the list's query"
            );
        }
        reloaded
    }

    /// Returns the job if it is new or edited.
    fn add(
        &mut self,
        list: usize,
        position: usize,
        Listed { id, timing, factory }: Listed<'a>,
        seen: &SeenLeases,
    ) -> Result<Option<JobId>, Invalid> {
        let Some(item) = self.items.get_mut(&id) else {
            let item = Item {
                factory,
                list,
                position,
                added_in: self.loaded_in[list],
                timing,
                listed_at: None,
                is_disabled: false,
                is_reloaded: true,
                is_delayed: false,
                memory: None,
                _pinned: seen.pin(&id.lease),
            };
            if id.has_schedule_row() {
                seen.note_job(&id.lease, &id.name, list);
            } else {
                self.once_names.insert(id.name.clone());
            }
            self.amendments.remove(&id);
            self.items.insert(id.clone(), item);
            return Ok(Some(id));
        };
        if item.list != list || item.is_reloaded {
            return Err(listed_twice(&id));
        }
        item.factory = factory;
        item.position = position;
        item.is_reloaded = true;
        if std::mem::replace(&mut item.timing, timing).hash == item.timing.hash {
            return Ok(None);
        }
        item.listed_at = None;
        Ok(Some(id))
    }

    /// Lets new and edited jobs claim their leases. If two jobs of a lease clash, all claim it
    /// again in the order in which they were added. Returns those that fail then.
    pub(super) fn claim(
        &self,
        changed: &[JobId],
        copied: &HashSet<JobId>,
        shared: &FenceState,
    ) -> Vec<JobId> {
        let fails = |id: &&JobId| !self.items[*id].factory.claim(shared);
        let contested: HashSet<_> = changed.iter().filter(fails).map(|id| &id.lease).collect();
        if contested.is_empty() {
            return Vec::new();
        }
        let mut rivals =
            Vec::from_iter(self.items.keys().filter(|id| contested.contains(&id.lease)));
        rivals.order_by_key(|id| (&id.lease, self.items[*id].list, self.items[*id].position));
        let mut failed = Vec::new();
        // A job without a rival here has clashed with one elsewhere, which keeps its claims.
        let has_rival = |jobs: &&[&JobId]| jobs.len() > 1 || copied.contains(jobs[0]);
        for jobs in rivals.chunk_by(|a, b| a.lease == b.lease).filter(has_rival) {
            shared.seen.forget_claims(&jobs[0].lease);
            failed.extend(jobs.iter().copied().filter(fails).cloned());
        }
        failed
    }

    /// Rejects the invalid jobs, and retires the other missing ones. Returns how many it retires.
    fn amend_missing(&mut self, list: usize, invalid: Vec<Invalid>) -> usize {
        for (_, error) in invalid.iter().take(ERRORS_LOGGED) {
            error!(
                target: TARGET, lease = error.lease(), invalid = invalid.len(),
                "job not scheduled: {error}"
            );
        }
        // A panic hides which job it is of, so any missing job may still be listed.
        let has_panic = invalid.iter().any(|(id, _)| id.is_none());
        let rejections = invalid.into_iter().filter_map(|invalid| rejection(list, invalid));
        let rejected: HashMap<JobId, Amendment> =
            rejections.filter(|(id, _)| !self.items.contains_key(id)).collect();

        let missing = &mut self.missing[list];
        missing.retain(|id| !self.items.contains_key(id));
        let left =
            Vec::from_iter(missing.extract_if(|id| !has_panic && !rejected.contains_key(id)));
        let retired = left.len();
        missing.extend(rejected.keys().cloned());
        self.amendments.extend(left.into_iter().map(|id| (id, Amendment::Leave)));
        self.amendments.extend(rejected);
        retired
    }

    /// Retires a job that has left its list once more, unless it is only invalid.
    pub(super) fn retry_retirement(&mut self, id: JobId) {
        let is_invalid = self.missing.iter().any(|missing| missing.contains(&id));
        if id.has_schedule_row() && !is_invalid && !self.items.contains_key(&id) {
            self.amendments.entry(id).or_insert(Amendment::Leave);
        }
    }

    /// Remembers how a `once` item has ended, or without an `ending` that it is open.
    pub(super) fn note_ending(&mut self, id: &JobId, ending: Option<Ending>, listing: Listing) {
        if id.has_schedule_row() {
            return;
        }
        match self.items.get(id).zip(ending) {
            Some((item, ending)) => self.finished.insert(id.clone(), item.list, ending, listing),
            None => self.finished.remove(id),
        }
    }

    /// Stores why a due job has not started.
    pub(super) fn delay(&mut self, id: JobId, why: &str) {
        let Some(item) = self.items.get_mut(&id) else { return };
        item.is_delayed = true;
        // Storing the reason changes the version of the job's row.
        item.memory = None;
        if id.has_schedule_row() {
            self.amendments.entry(id).or_insert_with(|| Amendment::Delay(why.to_owned()));
        }
    }

    /// Clears the delay or rejection of a job that has run or has nothing to do.
    pub(super) fn clear_reports(&mut self, id: &JobId) {
        if let Some(item) = self.items.get_mut(id) {
            item.is_delayed = false;
            self.amendments.remove(id);
        }
    }
}

/// The status shows the error of a job that has no name under the number of its list.
fn rejection(list: usize, (job, error): Invalid) -> Option<(JobId, Amendment)> {
    let nameless = LeaseName::new(NAMELESS).ok()?;
    let of_list = || (JobId::of_schedule(&nameless, &format!("list {}", list + 1)), false);
    let (id, is_required) = job.unwrap_or_else(of_list);
    Some((id, Amendment::Reject { error: error.to_string(), is_required }))
}

fn listed_twice(id: &JobId) -> Invalid {
    let message = format!(
        "the job `{}` is listed twice for this lease, and only the first runs. Give each item its \
         own lease, as in \"tenant:{{tenant}}\", or its own `once` key, or each job its own `name`",
        id.name
    );
    let second = JobId::of_schedule(&id.lease, &format!("{} (listed twice)", id.name));
    (Some((second, false)), Error::new(ErrorKind::Config, message).of_lease(&id.lease))
}
