//! Counts the keys that are acquiring or running, and limits them to the concurrency.

use std::collections::HashMap;

use super::{Key, queues::Lane};

pub(super) struct Slots {
    total: usize,
    /// The lists of continuous jobs, which need no slot.
    exempt: Vec<usize>,
    held_by_list: Vec<usize>,
    held_by_requests: usize,
    holders: HashMap<Key, Slot>,
}

struct Slot {
    lane: Lane,
    since: i64,
}

impl Slots {
    pub(super) fn new(total: usize, lists: usize, exempt: Vec<usize>) -> Self {
        let held_by_list = vec![0; lists];
        Self { total, exempt, held_by_list, held_by_requests: 0, holders: HashMap::new() }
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

    /// The lanes of requests share one count.
    pub(super) fn held_by(&self, lane: &Lane) -> usize {
        match lane {
            Lane::List(list) => self.held_by_list[*list],
            Lane::Triggers | Lane::Retries(_) => self.held_by_requests,
        }
    }

    /// Only a scheduler's single list may hold all of several slots. Otherwise jobs that hang in
    /// one list would stop the others.
    pub(super) fn has_room(&self, lane: &Lane) -> bool {
        let has_one_list = self.held_by_list.len() - self.exempt.len() == 1;
        let may_hold_all = self.total == 1 || (has_one_list && matches!(lane, Lane::List(_)));
        let limit = if may_hold_all { self.total } else { self.total - 1 };
        self.is_exempt(lane) || (!self.is_full() && self.held_by(lane) < limit)
    }

    pub(super) fn take(&mut self, key: &Key, lane: Lane, now: i64) {
        if !self.is_exempt(&lane) {
            *self.count_of(&lane) += 1;
            self.holders.insert(key.clone(), Slot { lane, since: now });
        }
    }

    pub(super) fn free(&mut self, key: &Key) {
        if let Some(slot) = self.holders.remove(key) {
            *self.count_of(&slot.lane) -= 1;
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.holders.keys()
    }

    /// Each holder, with the local time at which it got its slot.
    pub(super) fn holders(&self) -> impl Iterator<Item = (&Key, i64)> {
        self.holders.iter().map(|(key, slot)| (key, slot.since))
    }

    fn count_of(&mut self, lane: &Lane) -> &mut usize {
        match lane {
            Lane::List(list) => &mut self.held_by_list[*list],
            Lane::Triggers | Lane::Retries(_) => &mut self.held_by_requests,
        }
    }
}
