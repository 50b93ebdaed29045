//! What must hold after every tick. The core's tests and the database simulation check it.

use super::{Core, Key, State, queues::Lanes, state::Recheck};

impl Core {
    /// # Panics
    /// If a key could start and nothing is on the way to start it, or the queues are inconsistent.
    pub(crate) fn assert_invariants(&self) {
        self.assert_queues_match_states();
        for turn in self.turns.values() {
            let state = self.state(&turn.owner);
            assert!(state.is_some_and(State::keeps_turn), "{:?} is {state:?}", turn.owner);
        }
        assert!(self.slots.keys().count() <= self.slots.total());
        assert!(self.slots.keys().all(|key| self.state(key).is_some_and(State::has_slot)));
        if self.is_online() {
            for (key, state) in self.states() {
                assert!(self.has_reason_to_wait(key, state), "{key:?} is stuck as {state:?}");
            }
        }
    }

    fn has_reason_to_wait(&self, key: &Key, state: State) -> bool {
        let has_slot = self.lane(key).is_some_and(|lane| self.slots.has_room(&lane));
        let owner = self.turns.get(key.lease()).and_then(|turn| self.state(&turn.owner));
        let is_lease_in_use = owner.is_some_and(|state| state != State::Planned);
        match state {
            State::New | State::Called | State::Planning => self.is_planning,
            State::Ready => self.is_planning || !has_slot,
            State::Queued => self.is_planning || !has_slot || is_lease_in_use,
            State::Planned => !has_slot,
            State::Blocked(..) => state.keeps_turn() == self.has_turn(key),
            State::Acquiring | State::Running | State::Sleeping | State::Done => true,
        }
    }

    fn assert_queues_match_states(&self) {
        let mut waiting = 0;
        let mut check = |lanes: &Lanes, state: State| {
            for key in lanes.iter().flat_map(|(_, queue)| queue.values()) {
                assert_eq!(self.state(key), Some(state), "{key:?}");
                waiting += 1;
            }
        };
        check(&self.new, State::New);
        check(&self.ready, State::Ready);
        check(&self.called, State::Called);
        check(&self.planned, State::Planned);
        for turn in self.turns.values() {
            check(&turn.queued, State::Queued);
        }
        let has_no_queue = |state: State| {
            state.is_in_flight() || matches!(state, State::Done | State::Blocked(_, Recheck::Never))
        };
        let expected = self.states().filter(|(_, state)| !has_no_queue(*state)).count();
        assert_eq!(waiting + self.alarms.len() + self.delays.len() + self.watching.len(), expected);
    }
}
