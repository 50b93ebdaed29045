//! Who goes next when slots or a lease are scarce.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::agenda::JobId;
use crate::{model::lease::LeaseName, text::excerpt};

/// How many holders of slots a message names.
const HOLDERS_NAMED: usize = 4;

/// A lane is the index of a list. The requests have the lane after the last list.
pub(super) struct Slots {
    total: usize,
    /// For each lane, who has its slots and since when.
    held: Vec<Vec<(JobId, Instant)>>,
    /// The lanes of continuous jobs, which need no slot.
    exempt: Vec<usize>,
    last: usize,
}

impl Slots {
    pub(super) fn new(total: usize, lists: usize, exempt: Vec<usize>) -> Self {
        Self { total, held: vec![Vec::new(); lists + 1], exempt, last: 0 }
    }

    pub(super) fn is_exempt(&self, lane: usize) -> bool {
        self.exempt.contains(&lane)
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn requests(&self) -> usize {
        self.held.len() - 1
    }

    pub(super) fn has_request_on(&self, lease: &LeaseName) -> bool {
        self.held[self.requests()].iter().any(|(id, _)| id.0 == *lease)
    }

    pub(super) fn has_run_on(&self, lease: &LeaseName) -> bool {
        self.held.iter().flatten().any(|(id, _)| id.0 == *lease)
    }

    /// Only the single list of a scheduler may hold all of several slots.
    pub(super) fn has_room(&self, lane: usize) -> bool {
        let is_alone = self.requests() - self.exempt.len() == 1 && lane < self.requests();
        let most = if is_alone { self.total } else { (self.total - 1).max(1) };
        let is_free = self.held.iter().map(Vec::len).sum::<usize>() < self.total;
        self.is_exempt(lane) || (self.held[lane].len() < most && is_free)
    }

    /// Of the lanes that wait, the one with the fewest slots. Equal ones take turns.
    pub(super) fn next(&self, waits: impl Fn(usize) -> bool) -> Option<usize> {
        let lanes = (1..=self.held.len()).map(|step| (self.last + step) % self.held.len());
        lanes.filter(|&it| waits(it) && self.has_room(it)).min_by_key(|&it| self.held[it].len())
    }

    pub(super) fn take(&mut self, lane: usize, id: &JobId) {
        if !self.is_exempt(lane) {
            self.held[lane].push((id.clone(), Instant::now()));
            self.last = lane;
        }
    }

    pub(super) fn free(&mut self, lane: usize, id: &JobId) {
        if let Some(at) = self.held[lane].iter().position(|it| it.0 == *id) {
            self.held[lane].swap_remove(at);
        }
    }

    /// Names the jobs that have had their slots longest.
    pub(super) fn holders(&self) -> String {
        let mut held: Vec<_> = self.held.iter().flatten().collect();
        held.sort_by_key(|it| it.1);
        let named = held.iter().take(HOLDERS_NAMED).map(|(id, since)| {
            format!("{} on {} for {}s", id.1, excerpt(&id.0, 60), since.elapsed().as_secs())
        });
        let all = format!("{} of {} slots are held", held.len(), self.total);
        format!("{all}, by {}", Vec::from_iter(named).join(", "))
    }
}

/// A job, or `None` for the lease's requests.
pub(super) type Contender = Option<JobId>;

/// For each lease that was found held, the contenders in the order in which they came.
#[derive(Default)]
pub(super) struct Queues(HashMap<LeaseName, VecDeque<(Contender, Instant)>>);

impl Queues {
    pub(super) fn first(&self, lease: &LeaseName) -> Option<&Contender> {
        Some(&self.0.get(lease)?.front()?.0)
    }

    pub(super) fn join(&mut self, lease: &LeaseName, who: Contender) {
        let queue = self.0.entry(lease.clone()).or_default();
        match queue.iter_mut().find(|it| it.0 == who) {
            Some(place) => place.1 = Instant::now(),
            None => queue.push_back((who, Instant::now())),
        }
    }

    pub(super) fn leave(&mut self, lease: &LeaseName, who: &Contender) {
        if let Some(queue) = self.0.get_mut(lease) {
            queue.retain(|it| it.0 != *who);
        }
    }

    /// Drops the jobs that have left their list, which would never take their turn.
    pub(super) fn retain_jobs(&mut self, is_listed: impl Fn(&JobId) -> bool) {
        for queue in self.0.values_mut() {
            queue.retain(|it| it.0.as_ref().is_none_or(&is_listed));
        }
    }

    /// The leases for which requests wait.
    pub(super) fn with_requests(&self) -> Vec<LeaseName> {
        let queues = self.0.iter().filter(|(_, queue)| queue.iter().any(|it| it.0.is_none()));
        queues.map(|(lease, _)| lease.clone()).collect()
    }

    /// Drops those that have not come back, such as a request that another replica took.
    pub(super) fn expire(&mut self, after: Duration) {
        self.0.retain(|_, queue| {
            queue.retain(|it| it.1.elapsed() < after);
            !queue.is_empty()
        });
    }
}
