//! Counts the keys that are acquiring or running, and limits them to the concurrency.

use std::collections::HashMap;

use super::{Key, queues::Lane};

pub(super) struct Slots {
    total: usize,
    /// The lists of continuous jobs, which need no slot.
    exempt: Vec<usize>,
    of_lists: Vec<Usage>,
    /// All lanes of requests count as one list.
    of_requests: Usage,
    holders: HashMap<Key, Slot>,
}

#[derive(Clone, Copy, Default)]
struct Usage {
    held: usize,
    latest_start: i64,
}

struct Slot {
    lane: Lane,
    since: i64,
}

impl Slots {
    pub(super) fn new(total: usize, lists: usize, exempt: Vec<usize>) -> Self {
        let of_lists = vec![Usage::default(); lists];
        Self { total, exempt, of_lists, of_requests: Usage::default(), holders: HashMap::new() }
    }

    pub(super) fn total(&self) -> usize {
        self.total
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.holders.len() >= self.total
    }

    pub(super) fn is_exempt(&self, lane: &Lane) -> bool {
        matches!(lane, Lane::List(list) if self.exempt.contains(list))
    }

    pub(super) fn held_by(&self, lane: &Lane) -> usize {
        self.usage(lane).held
    }

    /// The local time at which the lane last got a slot.
    pub(super) fn latest_start(&self, lane: &Lane) -> i64 {
        self.usage(lane).latest_start
    }

    fn usage(&self, lane: &Lane) -> Usage {
        match lane {
            Lane::List(list) => self.of_lists[*list],
            Lane::Triggers | Lane::Retries(_) => self.of_requests,
        }
    }

    /// Only a scheduler's single list may hold all of several slots. Otherwise jobs that hang in
    /// one list would stop the others.
    pub(super) fn has_room(&self, lane: &Lane) -> bool {
        let has_one_list = self.of_lists.len() - self.exempt.len() == 1;
        let may_hold_all = self.total == 1 || (has_one_list && matches!(lane, Lane::List(_)));
        let limit = if may_hold_all { self.total } else { self.total - 1 };
        self.is_exempt(lane) || (!self.is_full() && self.held_by(lane) < limit)
    }

    pub(super) fn take(&mut self, key: &Key, lane: Lane, now: i64) {
        if !self.is_exempt(&lane) {
            let usage = self.usage_mut(&lane);
            usage.held += 1;
            usage.latest_start = now;
            self.holders.insert(key.clone(), Slot { lane, since: now });
        }
    }

    pub(super) fn free(&mut self, key: &Key) {
        if let Some(slot) = self.holders.remove(key) {
            self.usage_mut(&slot.lane).held -= 1;
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.holders.keys()
    }

    /// Each holder, with the local time at which it got its slot.
    pub(super) fn holders(&self) -> impl Iterator<Item = (&Key, i64)> {
        self.holders.iter().map(|(key, slot)| (key, slot.since))
    }

    fn usage_mut(&mut self, lane: &Lane) -> &mut Usage {
        match lane {
            Lane::List(list) => &mut self.of_lists[*list],
            Lane::Triggers | Lane::Retries(_) => &mut self.of_requests,
        }
    }
}
