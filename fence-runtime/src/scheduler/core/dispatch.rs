//! The work of a tick: wakes the keys whose time has come, fills the slots, and plans a batch.

use super::{
    BATCH, Command, Core, Key, State, ToPlan,
    outcomes::MOST_MISSES,
    queues::{Lane, Queue},
};

/// The first key of a queue of timers, if its time has come.
fn expired(timers: &Queue, now: i64) -> Option<Key> {
    let (position, key) = timers.first_key_value()?;
    (position.time <= now).then(|| key.clone())
}

impl Core {
    pub(super) fn fire_timers(&mut self) {
        while let Some(key) = expired(&self.alarms, self.now.database) {
            self.wake(&key);
        }
        while let Some(key) = expired(&self.delays, self.now.local) {
            if let Some(turn) = self.turns.get_mut(key.lease()).filter(|turn| turn.owner == key) {
                turn.delays = turn.delays.saturating_add(1);
            } else if let Some(entry) = self.entries.get_mut(&key) {
                entry.delays = entry.delays.saturating_add(1);
            }
            self.wake(&key);
        }
    }

    pub(super) fn start_planned(&mut self) {
        while let Some(key) = self.next_to_start() {
            self.start(key);
        }
    }

    pub(super) fn start(&mut self, key: Key) {
        self.set_state(&key, State::Acquiring);
        let may_batch = self.entries.get(&key).is_some_and(|entry| entry.misses < MOST_MISSES);
        self.commands.push(Command::Start { key, may_batch });
    }

    /// A free slot goes to the lane that holds the fewest. Triggers go before retries.
    fn next_to_start(&mut self) -> Option<Key> {
        let has_trigger = self.planned.len_of(&Lane::Triggers) > 0;
        let lanes = self.planned.lanes().filter(|lane| self.slots.has_room(lane));
        let lanes = lanes.filter(|lane| !(has_trigger && matches!(lane, Lane::Retries(_))));
        let chosen = lanes.min_by_key(|lane| self.slots.held_by(lane))?.clone();
        self.planned.serve(|lane| *lane == chosen)
    }

    /// One batch is planned at a time. The keys that wake meanwhile form the next one.
    pub(super) fn plan_next_batch(&mut self) {
        if self.is_planning {
            return;
        }
        let mut batch = Vec::new();
        // Each of the three queues gets a share first, so that none can starve the others.
        for share in [BATCH / 4, BATCH] {
            self.fill(&mut batch, share, Self::next_new);
            self.fill(&mut batch, share, Self::next_ready);
            self.unblock_leases();
            self.fill(&mut batch, share, Self::next_called);
        }
        if !batch.is_empty() {
            self.is_planning = true;
            self.commands.push(Command::Plan(batch));
        }
    }

    fn fill(&mut self, batch: &mut Vec<ToPlan>, share: usize, next: fn(&mut Self) -> Option<Key>) {
        let limit = BATCH.min(batch.len() + share);
        while batch.len() < limit
            && let Some(key) = next(self)
        {
            self.set_state(&key, State::Planning);
            let is_new = self.entries.get(&key).is_some_and(|entry| entry.is_new);
            batch.push(ToPlan { key, is_new });
        }
    }

    /// A new job is planned whether or not it gets the turn.
    fn next_new(&mut self) -> Option<Key> {
        let key = self.new.serve(|_| true)?;
        self.turn_for(&key);
        Some(key)
    }

    /// A lane is planned only a little ahead of its slots, because a plan that waits gets outdated.
    fn next_ready(&mut self) -> Option<Key> {
        let ahead = self.slots.total().saturating_mul(2).min(BATCH);
        loop {
            let key = self.ready.serve(|lane| self.planned.len_of(lane) < ahead)?;
            let owner = self.turn_for(&key).owner.clone();
            if owner == key {
                return Some(key);
            }
            self.queue_behind(&key, &owner);
        }
    }

    fn next_called(&mut self) -> Option<Key> {
        self.called.serve(|_| true)
    }

    /// Whether a planned key is waiting for a slot.
    pub(crate) fn has_planned_key(&self) -> bool {
        !self.planned.is_empty()
    }

    /// The keys that woke before this local time, and whose lane has no free slot.
    pub(crate) fn waiting_for_slot(&self, before: i64) -> impl Iterator<Item = &Key> {
        let lanes = self.planned.iter().chain(self.ready.iter());
        let full = lanes.filter(|(lane, _)| !self.slots.has_room(lane));
        full.flat_map(move |(_, queue)| {
            queue.iter().take_while(move |(position, _)| position.time < before).map(|(_, key)| key)
        })
    }

    /// Each key that has a slot, with the local time at which it got it.
    pub(crate) fn slot_holders(&self) -> impl Iterator<Item = (&Key, i64)> {
        self.slots.holders()
    }

    pub(crate) fn concurrency(&self) -> usize {
        self.slots.total()
    }
}
