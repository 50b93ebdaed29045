//! Adds, wakes and removes keys. Every change of state goes through [`Core::set_state_at`], which
//! also frees the slot and hands the turn on, so no caller can forget either.

use super::{
    Command, Core, Key, State,
    queues::{Lane, Lanes, Position, Queue},
    state::{Entry, Mark, Recheck},
};

/// Where the keys of a state wait.
enum Place<'c> {
    Lanes(&'c mut Lanes),
    Timers(&'c mut Queue),
}

impl Core {
    /// Adds a key that does nothing until it is woken. If a removed key is still in flight, it
    /// stays after all.
    pub(super) fn add(&mut self, key: Key, list: usize, rank: u64) {
        let entry = self.entries.entry(key).or_insert(Entry {
            state: State::Done,
            position: Position { time: 0, rank },
            list,
            mark: None,
            is_new: false,
            misses: 0,
            delays: 0,
        });
        if entry.mark == Some(Mark::Removed) {
            entry.mark = Some(Mark::Woken);
            entry.list = list;
        }
    }

    /// Makes sure that the key gets a plan which reads the database after this call.
    pub(super) fn wake(&mut self, key: &Key) {
        let has_turn = self.has_turn(key);
        let Some(entry) = self.entries.get_mut(key) else { return };
        let awake = if entry.is_new {
            State::New
        } else if has_turn {
            State::Called
        } else {
            State::Ready
        };
        match entry.state {
            State::Planning | State::Acquiring | State::Running => {
                entry.mark.get_or_insert(Mark::Woken);
            }
            State::New | State::Called => {}
            State::Ready | State::Queued if !entry.is_new => {}
            State::Ready | State::Queued | State::Planned => self.set_state(key, awake),
            State::Sleeping | State::Blocked(..) | State::Done => {
                self.set_state_at(key, awake, self.now.local);
            }
        }
    }

    /// Removes the key, or marks it if it is in flight.
    pub(super) fn remove(&mut self, key: &Key) {
        self.requests.remove(key);
        let Some(entry) = self.entries.get_mut(key) else { return };
        if entry.state.is_in_flight() {
            entry.mark = Some(Mark::Removed);
        } else {
            self.set_state(key, State::Done);
            self.entries.remove(key);
        }
    }

    /// The key keeps its position, so it stays ahead of the keys that woke after it.
    pub(super) fn set_state(&mut self, key: &Key, state: State) {
        if let Some(entry) = self.entries.get(key) {
            self.set_state_at(key, state, entry.position.time);
        }
    }

    /// `time` is that of the key's new [`Position`].
    pub(super) fn set_state_at(&mut self, key: &Key, state: State, time: i64) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let lane = Lane::of(key, entry.list);
        let position = Position { time, ..entry.position };
        let old_position = std::mem::replace(&mut entry.position, position);
        let old_state = std::mem::replace(&mut entry.state, state);

        match self.place_of(key, old_state) {
            Some(Place::Lanes(lanes)) => lanes.remove(&lane, old_position),
            Some(Place::Timers(timers)) => drop(timers.remove(&old_position)),
            None => {}
        }
        match self.place_of(key, state) {
            Some(Place::Lanes(lanes)) => lanes.insert(lane.clone(), position, key.clone()),
            Some(Place::Timers(timers)) => drop(timers.insert(position, key.clone())),
            None => {}
        }

        let had_plan = matches!(old_state, State::Planning | State::Planned);
        if had_plan && !matches!(state, State::Planned | State::Acquiring) {
            self.commands.push(Command::Discard(key.clone()));
        }
        if state.has_slot() && !old_state.has_slot() {
            self.slots.take(key, lane, self.now.local);
        } else if old_state.has_slot() && !state.has_slot() {
            self.slots.free(key);
        }
        if state == State::Planned && self.leads_queue(key) {
            self.contested.insert(key.lease().clone());
        }
        if !state.keeps_turn() && self.has_turn(key) {
            self.hand_on_turn(key.lease());
        }
    }

    fn place_of(&mut self, key: &Key, state: State) -> Option<Place<'_>> {
        Some(match state {
            State::New => Place::Lanes(&mut self.new),
            State::Ready => Place::Lanes(&mut self.ready),
            State::Queued => Place::Lanes(&mut self.turns.get_mut(key.lease())?.queued),
            State::Called => Place::Lanes(&mut self.called),
            State::Planned => Place::Lanes(&mut self.planned),
            State::Sleeping | State::Blocked(_, Recheck::AtDueTime) => {
                Place::Timers(&mut self.alarms)
            }
            State::Blocked(_, Recheck::AfterDelay) => Place::Timers(&mut self.delays),
            State::Blocked(_, Recheck::WhenFree) => Place::Timers(&mut self.watching),
            State::Planning | State::Acquiring | State::Running => return None,
            State::Blocked(_, Recheck::Never) | State::Done => return None,
        })
    }
}
