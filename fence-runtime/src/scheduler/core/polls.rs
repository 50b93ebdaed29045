//! When to poll, and what a poll's result means for blocked keys.

use super::{Command, Core, Key, Mode, Obstacle, PausedNames, State, state::Recheck};
use crate::{
    base::{model::lease::LeaseName, order::Order},
    work::{plan::request::Pending, sql::requests::Poll},
};

/// In microseconds: the longest time between polls during an outage, a pause or a watch.
const LONGEST_SHORT_INTERVAL: i64 = 5_000_000;
/// In microseconds: the delay of a poll that is needed before the next regular one.
const EARLY_POLL_DELAY: i64 = 20_000;
/// How many leases one poll checks.
const MOST_WATCHED: usize = 200;

pub(super) struct Polls {
    interval: i64,
    /// The local time of the next poll. `None` while one is in flight.
    pub(super) next: Option<i64>,
    /// False from a failed query until the next successful poll.
    is_online: bool,
    paused: PausedNames,
    /// A plan has found a pause that the latest poll lacks. It may have ended again by now.
    has_unconfirmed_pause: bool,
}

impl Polls {
    pub(super) fn new(interval: i64) -> Self {
        let paused = PausedNames::new();
        Self { interval, next: Some(0), is_online: false, paused, has_unconfirmed_pause: false }
    }

    /// The interval during an outage, a pause or a watch, and the step of a blocked key's delay.
    pub(super) fn short_interval(&self) -> i64 {
        self.interval.min(LONGEST_SHORT_INTERVAL)
    }
}

impl Core {
    pub(crate) fn is_online(&self) -> bool {
        self.polls.is_online
    }

    pub(crate) fn poll_soon(&mut self) {
        self.poll_within(EARLY_POLL_DELAY);
    }

    /// Begins a poll outside a tick. None may be in flight.
    pub(crate) fn begin_poll(&mut self) -> Poll {
        self.polls.next = None;
        let watched = self.watching.values().map(|key| key.lease().clone()).collect();
        Poll { cursor: self.requests.cursor(), watched }
    }

    pub(super) fn poll_if_due(&mut self) {
        if self.polls.next.is_some_and(|time| time <= self.now.local) {
            let poll = self.begin_poll();
            self.commands.push(Command::Poll(poll));
        }
    }

    pub(super) fn polled(
        &mut self,
        paused: PausedNames,
        requests: Vec<Pending>,
        free: &[LeaseName],
    ) {
        let polls = &mut self.polls;
        let awaits_change = !paused.is_empty() || !self.watching.is_empty();
        let interval = if awaits_change { polls.short_interval() } else { polls.interval };
        polls.next = Some(self.now.local + interval);
        polls.is_online = true;
        if std::mem::take(&mut polls.has_unconfirmed_pause) || polls.paused != paused {
            polls.paused = paused;
            self.pauses_changed();
        }
        self.receive(requests);
        let waiting = self.watching.values().filter(|key| free.contains(key.lease()));
        for key in Vec::from_iter(waiting.cloned()) {
            self.wake(&key);
        }
    }

    /// Half of the places are kept for urgent keys. A pass counts its delays instead.
    pub(super) fn can_watch(&self, is_urgent: bool) -> bool {
        let places = if is_urgent { MOST_WATCHED } else { MOST_WATCHED / 2 };
        self.mode == Mode::Service && self.watching.len() < places
    }

    /// Lets the polls check the key's lease, which costs much less than a plan after each delay.
    pub(super) fn watch(&mut self, key: &Key, obstacle: Obstacle) {
        self.set_state_at(key, State::Blocked(obstacle, Recheck::WhenFree), self.now.local);
        self.poll_within(self.polls.short_interval());
    }

    pub(super) fn poll_failed(&mut self) {
        self.polls.next = Some(self.now.local + self.polls.interval);
        self.go_offline();
    }

    pub(super) fn go_offline(&mut self) {
        self.polls.is_online = false;
        self.poll_within(LONGEST_SHORT_INTERVAL);
    }

    pub(super) fn confirm_pause(&mut self, name: &str) {
        if !self.polls.paused.contains(name) {
            self.polls.has_unconfirmed_pause = true;
            self.poll_soon();
        }
    }

    /// Wakes the paused keys, and the waiting keys that would give up a plan or a turn if they were
    /// paused. Only a plan knows all names of a job, so the paused names are not compared here.
    fn pauses_changed(&mut self) {
        let is_affected = |state: State| {
            matches!(state, State::Blocked(Obstacle::Paused, _))
                || (state.keeps_turn() && !state.is_in_flight())
        };
        let affected = self.entries.iter().filter(|(_, entry)| is_affected(entry.state));
        let mut affected = Vec::from_iter(affected.map(|(key, it)| (it.position, key.clone())));
        // The order of a hash map would make a seeded test differ from run to run.
        affected.order_by_key(|(position, _)| *position);
        for (_, key) in affected {
            self.wake(&key);
        }
    }

    pub(super) fn poll_within(&mut self, delay: i64) {
        if let Some(next) = &mut self.polls.next {
            *next = (*next).min(self.now.local + delay);
        }
    }
}
