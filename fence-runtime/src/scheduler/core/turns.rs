//! Lets the keys of one lease take turns. A lease has a [`Turn`] only while a key is using it.

use super::{Core, Key, State, queues::Lanes};
use crate::base::model::lease::LeaseName;

pub(super) struct Turn {
    pub(super) owner: Key,
    pub(super) queued: Lanes,
    /// How many delays its owners have waited for another process since the last run here.
    pub(super) delays: u8,
    /// The local time at which an owner first gave way because its lane had no slot.
    yielded_at: Option<i64>,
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
        let new =
            || Turn { owner: key.clone(), queued: Lanes::default(), delays: 0, yielded_at: None };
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
        self.contested.insert(key.lease().clone());
        if matches!(self.state(owner), Some(State::Blocked(..))) {
            self.wake(owner);
        }
    }

    /// Calls the next queued key. The lanes of the queued keys alternate.
    pub(super) fn hand_on_turn(&mut self, lease: &LeaseName) {
        let Some(turn) = self.turns.get_mut(lease) else { return };
        if let Some(next) = turn.queued.serve(|_| true) {
            turn.owner = next.clone();
            self.set_state(&next, State::Called);
        } else {
            self.turns.remove(lease);
        }
    }

    /// Finds the planned keys that have no slot, and keep a key that has one from its lease.
    pub(super) fn unblock_leases(&mut self) {
        for lease in std::mem::take(&mut self.contested) {
            let Some(turn) = self.turns.get(&lease) else { continue };
            if self.state(&turn.owner) != Some(State::Planned) {
                continue;
            }
            if turn.queued.lanes().any(|lane| self.slots.has_room(lane)) {
                self.unblock(turn.owner.clone());
            } else {
                self.contested.insert(lease);
            }
        }
    }

    /// The owner gives way, or a list whose jobs hang would stop the other jobs on its leases. If
    /// its lane has started other keys since it gave way, that lane does not hang. The owner then
    /// takes the slot that is kept for other lanes, or it could be overtaken for ever.
    fn unblock(&mut self, owner: Key) {
        let latest_start = self.lane(&owner).map_or(0, |lane| self.slots.latest_start(&lane));
        let Some(turn) = self.turns.get_mut(owner.lease()) else { return };
        let yielded_at = *turn.yielded_at.get_or_insert(self.now.local);
        if latest_start > yielded_at && !self.slots.is_full() {
            turn.yielded_at = None;
            self.start(owner);
        } else if self.entries.get(&owner).is_some_and(|entry| entry.is_new) {
            // A new generation keeps its plan, because it starts without the turn.
            self.hand_on_turn(owner.lease());
        } else {
            self.set_state(&owner, State::Queued);
        }
    }
}
