//! A map by lease name that evicts the least recently used names.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use crate::base::model::lease::LeaseName;

/// How many evictable names survive an eviction. The next one follows after as many new names.
pub(super) const NAMES_KEPT: usize = 20_000;

/// Keeps a name from being evicted.
#[must_use]
pub(crate) struct Pinned {
    _count: Arc<()>,
}

#[derive(Default)]
pub(super) struct NameCache<T> {
    slots: HashMap<LeaseName, Slot<T>>,
    uses: u64,
    added_since_eviction: usize,
}

#[derive(Default)]
struct Slot<T> {
    value: T,
    last_use: u64,
    pins: Weak<()>,
    /// A program has a fixed number of literal names, so they are never evicted.
    is_literal: bool,
}

impl<T> Slot<T> {
    fn is_evictable(&self) -> bool {
        !self.is_literal && self.pins.strong_count() == 0
    }
}

impl<T: Default> NameCache<T> {
    pub(super) fn get(&self, name: &LeaseName) -> Option<&T> {
        self.slots.get(name).map(|slot| &slot.value)
    }

    pub(super) fn entry(&mut self, name: &LeaseName) -> &mut T {
        &mut self.slot(name).value
    }

    pub(super) fn pin(&mut self, name: &LeaseName) -> Pinned {
        let slot = self.slot(name);
        let count = slot.pins.upgrade().unwrap_or_default();
        slot.pins = Arc::downgrade(&count);
        Pinned { _count: count }
    }

    /// Unlike `HashMap::entry`, this copies only a new name.
    fn slot(&mut self, name: &LeaseName) -> &mut Slot<T> {
        if !self.slots.contains_key(name) {
            if self.added_since_eviction == NAMES_KEPT {
                self.evict();
            }
            self.added_since_eviction += 1;
            self.slots.insert(name.clone(), Slot::default());
        }
        self.uses += 1;
        let slot = self.slots.get_mut(name).expect("it was inserted");
        slot.last_use = self.uses;
        slot.is_literal |= name.is_literal();
        slot
    }

    fn evict(&mut self) {
        self.added_since_eviction = 0;
        let evictable = self.slots.values().filter(|slot| slot.is_evictable());
        let mut uses: Vec<u64> = evictable.map(|slot| slot.last_use).collect();
        if let Some(excess) = uses.len().checked_sub(NAMES_KEPT) {
            let oldest_kept = *uses.select_nth_unstable(excess).1;
            self.slots.retain(|_, slot| slot.last_use >= oldest_kept || !slot.is_evictable());
            self.slots.shrink_to(self.slots.len() + NAMES_KEPT);
        }
    }
}
