//! Lets the keys of one lease take turns. A lease has a [`Turn`] only while a key is using it.

use super::{Core, Key, State, queues::Lanes};
use crate::model::lease::LeaseName;

pub(super) struct Turn {
    pub(super) owner: Key,
    pub(super) queued: Lanes,
    /// How many delays its owners have waited for another process since the last run here.
    pub(super) delays: u8,
}

impl Core {
    pub(super) fn has_turn(&self, key: &Key) -> bool {
        self.turns.get(key.lease()).is_some_and(|turn| turn.owner == *key)
    }

    /// Whether the key has the turn, and other keys are queued behind it.
    pub(super) fn leads_queue(&self, key: &Key) -> bool {
        let turn = self.turns.get(key.lease());
        turn.is_some_and(|turn| turn.owner == *key && !turn.queued.is_empty())
    }

    /// The turn of the key's lease. The key gets it if no other has it.
    pub(super) fn turn_for(&mut self, key: &Key) -> &mut Turn {
        let new = || Turn { owner: key.clone(), queued: Lanes::default(), delays: 0 };
        self.turns.entry(key.lease().clone()).or_insert_with(new)
    }

    /// Gives the turn to a key that has acquired the lease. Only a new generation lacks it then.
    pub(super) fn take_turn(&mut self, key: &Key) {
        let turn = self.turn_for(key);
        turn.delays = 0;
        let previous = std::mem::replace(&mut turn.owner, key.clone());
        if previous != *key {
            self.wake(&previous);
        }
    }

    /// Queues a key. If the owner is waiting for another process, it checks the lease now, so that
    /// work which has just become due does not wait for the rest of that delay.
    pub(super) fn queue_behind(&mut self, key: &Key, owner: &Key) {
        self.set_state(key, State::Queued);
        if matches!(self.state(owner), Some(State::Blocked(..))) {
            self.wake(owner);
        }
    }

    /// Calls the next queued key, and prefers one whose lane has a free slot.
    pub(super) fn pass_turn(&mut self, lease: &LeaseName) {
        let Some(turn) = self.turns.get_mut(lease) else { return };
        let with_slot = turn.queued.serve(|lane| self.slots.has_room(lane));
        if let Some(next) = with_slot.or_else(|| turn.queued.serve(|_| true)) {
            turn.owner = next.clone();
            self.set_state(&next, State::Called);
        } else {
            self.turns.remove(lease);
        }
    }

    /// A planned key whose lane has no slot gives its turn to a key whose lane has one. Otherwise a
    /// list whose jobs hang would stop the other jobs on all its leases.
    pub(super) fn pass_unusable_turns(&mut self) {
        let is_in_the_way = |key: &&Key| {
            let turn = self.turns.get(key.lease()).filter(|turn| turn.owner == **key);
            turn.is_some_and(|turn| turn.queued.lanes().any(|lane| self.slots.has_room(lane)))
        };
        let planned = self.planned.iter().flat_map(|(_, queue)| queue.values());
        for owner in Vec::from_iter(planned.filter(is_in_the_way).cloned()) {
            self.set_state(&owner, State::Queued);
        }
    }
}
