//! Decides what a scheduler does next. It does no I/O and reads no clock: the
//! [event loop](super::event_loop) reports [`Event`]s, and carries out the [`Command`]s.
//!
//! Each job and each request of an operator is a [`Key`], which is in exactly one [`State`]:
//!
//! ```text
//!  listed or edited ─▶ New ────────────────────┐
//!                                              ▼      has work       slot
//!  polled request ──▶ Ready ── lease free ─▶ Planning ─▶ Planned ─▶ Acquiring ─▶ Running
//!                      ▲ │                    ▲   │                     │           │
//!                      │ └─▶ Queued ─▶ Called ┘   └──────────┬──────────┴───────────┘
//!                      │   lease in use here                 ▼ outcome
//!                      ├─── more work, or an outdated plan ──┤
//!                      ├─── due time ──────────── Sleeping ◀─┤
//!                      ├─ delay, resume, release ─ Blocked ◀─┤
//!                      └─── request has ended ─────── Done ◀─┘
//! ```
//!
//! 1. A timer only wakes a key. A key that is awake is never compared with a clock again, so a
//!    clock that goes back cannot make due work wait.
//! 2. Of the keys of one lease, one has the [turn](turns), and the others queue. A plan therefore
//!    never sees a run of this scheduler. Only a registration and a new generation do not queue.
//! 3. An event for a key whose query or run is in flight only [marks](state::Mark) it.
//!    [`Core::settle`] reads that mark.
//! 4. Jobs and requests start by the same path.
//! 5. `run_due` is the same machine in another [`Mode`].
//!
//! The invariant: a ready key, a free lease and a free slot always produce a command.

use std::collections::{BTreeSet, HashMap, HashSet};

pub(super) use self::{
    key::{JobId, Key},
    messages::{Command, Event, Now, Outcome, ToPlan},
    state::{Obstacle, State},
};
use self::{
    polls::Polls,
    queues::{Lanes, Queue},
    requests::Requests,
    slots::Slots,
    state::Entry,
    turns::Turn,
};
use crate::base::model::lease::LeaseName;

mod dispatch;
#[cfg(any(test, feature = "testing"))]
mod invariants;
mod key;
mod messages;
mod outcomes;
mod polls;
mod queues;
mod requests;
mod slots;
mod state;
#[cfg(test)]
mod tests;
mod transitions;
mod turns;

/// The most keys in one query.
pub(super) const BATCH: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Runs until the shutdown, and checks blocked keys again and again.
    Service,
    /// `run_due`: reads the requests once, and waits only for a lease, for a limited time.
    Pass,
}

pub(super) struct Config {
    pub(super) mode: Mode,
    pub(super) concurrency: usize,
    pub(super) lists: usize,
    /// The indexes of the lists that have a continuous job.
    pub(super) continuous: Vec<usize>,
    /// In microseconds.
    pub(super) poll_interval: i64,
    /// Gives each replica its own order of the jobs that are due together.
    pub(super) seed: u64,
}

pub(super) struct Core {
    mode: Mode,
    now: Now,
    entries: HashMap<Key, Entry>,

    // The waiting keys by their state. Only `set_state` moves a key between these queues.
    new: Lanes,
    ready: Lanes,
    called: Lanes,
    planned: Lanes,
    /// The keys that wake at a time of the database's clock.
    alarms: Queue,
    /// The keys that wake after a delay.
    delays: Queue,
    /// The keys that wake when a poll finds their lease free.
    watching: Queue,

    turns: HashMap<LeaseName, Turn>,
    /// Includes each lease whose owner waits for a slot while other keys are queued.
    contested: BTreeSet<LeaseName>,
    slots: Slots,
    requests: Requests,
    polls: Polls,
    is_planning: bool,
    commands: Vec<Command>,
    rng: fastrand::Rng,
}

impl Core {
    pub(super) fn new(config: Config) -> Self {
        Self {
            mode: config.mode,
            now: Now::default(),
            entries: HashMap::new(),
            new: Lanes::default(),
            ready: Lanes::default(),
            called: Lanes::default(),
            planned: Lanes::default(),
            alarms: Queue::new(),
            delays: Queue::new(),
            watching: Queue::new(),
            turns: HashMap::new(),
            contested: BTreeSet::new(),
            slots: Slots::new(config.concurrency, config.lists, config.continuous),
            requests: Requests::default(),
            polls: Polls::new(config.poll_interval),
            is_planning: false,
            commands: Vec::new(),
            rng: fastrand::Rng::with_seed(config.seed),
        }
    }

    /// Call [`tick`](Self::tick) afterwards. Events that are handled before one tick share a batch.
    pub(super) fn handle(&mut self, now: Now, event: Event) {
        self.set_time(now);
        match event {
            Event::Listed { list, changed, left } => self.listed(list, changed, left),
            Event::Changed(jobs) => self.changed(jobs),
            Event::Polled { paused, requests, free } => self.polled(paused, requests, &free),
            Event::PollFailed => self.poll_failed(),
            Event::Planned(outcomes) => {
                self.is_planning = false;
                for (key, outcome) in outcomes {
                    self.settle(&key, outcome);
                }
            }
            Event::Acquired(key) => {
                self.take_turn(&key);
                self.set_state(&key, State::Running);
            }
            Event::Ended(key, outcome) => self.settle(&key, outcome),
        }
    }

    /// Fires the timers, and returns all that there is to do.
    pub(super) fn tick(&mut self, now: Now) -> Vec<Command> {
        self.set_time(now);
        if self.is_online() {
            self.fire_timers();
            self.start_planned();
            self.plan_next_batch();
        }
        self.poll_if_due();
        std::mem::take(&mut self.commands)
    }

    /// The microseconds from the latest tick until the next timer.
    pub(super) fn next_timer(&self) -> Option<i64> {
        let first = |queue: &Queue| queue.keys().next().map(|position| position.time);
        let alarm = first(&self.alarms).map(|time| time.saturating_sub(self.now.database));
        let delay = first(&self.delays).map(|time| time - self.now.local);
        let poll = self.polls.next.map(|time| time - self.now.local);
        let of_keys = [alarm, delay].into_iter().flatten().filter(|_| self.is_online());
        of_keys.chain(poll).min()
    }

    /// Whether a pass has ended: it knows all requests, no key is awake, and its waits are over.
    pub(super) fn is_finished(&self) -> bool {
        let is_waiting = [&self.new, &self.ready, &self.planned].iter().any(|it| !it.is_empty());
        let is_active = self.is_planning || !self.turns.is_empty() || !self.slots.is_empty();
        self.is_online() && self.requests.are_all_read() && !is_waiting && !is_active
    }

    pub(super) fn states(&self) -> impl Iterator<Item = (&Key, State)> {
        self.entries.iter().map(|(key, entry)| (key, entry.state))
    }

    /// Whether the key has been blocked at its previous plan too.
    pub(super) fn was_blocked(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.delays > 0)
    }

    pub(super) fn is_new(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.is_new)
    }

    /// Whether the key has changed or was removed since its query began.
    pub(super) fn is_marked(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.mark.is_some())
    }

    /// False if the key is running or removed, or has found out that it has nothing to start now.
    pub(super) fn is_trying_to_start(&self, key: &Key) -> bool {
        match self.state(key) {
            None | Some(State::Running | State::Sleeping | State::Done) => false,
            Some(State::Blocked(obstacle, _)) => obstacle == Obstacle::Rejected,
            Some(_) => true,
        }
    }

    /// Whether a plan or an acquire is in flight.
    pub(super) fn has_query(&self) -> bool {
        let is_acquiring = |key: &Key| self.state(key) == Some(State::Acquiring);
        self.is_planning || self.slots.keys().any(is_acquiring)
    }

    fn state(&self, key: &Key) -> Option<State> {
        self.entries.get(key).map(|entry| entry.state)
    }

    /// No two calls get the same local time, because that time orders the queues.
    fn set_time(&mut self, now: Now) {
        self.now = Now { local: now.local.max(self.now.local + 1), ..now };
    }

    fn listed(&mut self, list: usize, changed: Vec<JobId>, left: Vec<JobId>) {
        for request in self.requests.of_jobs(&left) {
            self.remove(&request);
        }
        for job in left {
            self.remove(&Key::Job(job));
        }
        for job in &changed {
            let rank = self.rng.u64(..);
            self.add(Key::Job(job.clone()), list, rank);
        }
        if !changed.is_empty() && self.requests.has_unknown_jobs {
            self.poll_soon();
        }
        self.changed(changed);
    }

    fn changed(&mut self, jobs: Vec<JobId>) {
        for request in self.requests.of_jobs(&jobs) {
            self.wake(&request);
        }
        for key in jobs.into_iter().map(Key::Job) {
            if let Some(entry) = self.entries.get_mut(&key) {
                entry.is_new = true;
                self.wake(&key);
            }
        }
    }
}

/// The job names that are paused. The empty name stands for all jobs.
pub(super) type PausedNames = HashSet<String>;
