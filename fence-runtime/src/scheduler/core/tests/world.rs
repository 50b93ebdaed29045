//! The surroundings of a core in the random tests: work that becomes due, other processes, and an
//! event loop whose responses arrive late, out of order or not at all.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::*;
use crate::work::sql::requests::{Poll, REQUESTS_READ};

/// The ordinary lists. One more has the job [`CONTINUOUS`].
pub(super) const LISTS: usize = 3;
pub(super) const CONTINUOUS: usize = 5;

pub(super) struct Job {
    pub(super) id: JobId,
    pub(super) list: Option<usize>,
    /// The due times of the occurrences that have not run.
    pub(super) owed: BTreeSet<i64>,
    pub(super) has_generation: bool,
}

pub(super) struct Row {
    pub(super) pending: Pending,
    pub(super) due_at: i64,
}

/// A command is first carried out, and its response is delivered at another time.
enum InFlight {
    Poll(Poll),
    Plan(Vec<ToPlan>),
    Acquire(Key),
    Run(Key),
    Response(Event),
}

pub(super) struct World {
    pub(super) core: Core,
    pub(super) rng: Rng,
    pub(super) now: Now,
    pub(super) jobs: Vec<Job>,
    pub(super) requests: BTreeMap<String, Row>,
    pub(super) paused: PausedNames,
    pub(super) held_elsewhere: HashSet<LeaseName>,
    /// Queries fail, plans get outdated, and requests are postponed.
    pub(super) has_faults: bool,
    pub(super) events: u64,
    in_flight: Vec<InFlight>,
    /// The plans that an event loop would keep, each with whether it is a takeover.
    plans: HashMap<Key, bool>,
    /// The keys from their start until their end is delivered.
    started: HashSet<Key>,
    /// The leases on which a takeover has started. Only those may have had two runs at once.
    taken_over: HashSet<LeaseName>,
}

impl World {
    pub(super) fn new(seed: u64, mode: Mode) -> Self {
        let mut rng = Rng::with_seed(seed);
        let core = Core::new(Config {
            mode,
            concurrency: rng.usize(1..6),
            lists: LISTS + 1,
            continuous: Vec::from_iter((mode == Mode::Service).then_some(LISTS)),
            poll_interval: rng.choice([SECOND / 2, 60 * SECOND]).unwrap(),
            seed,
        });
        let count = if rng.u8(..40) == 0 { 300 } else { rng.usize(1..12) };
        let leases = rng.usize(1..=count);
        let jobs = Vec::from_iter((0..count).map(|number| Job {
            id: job(&rng.usize(..leases).to_string(), &number.to_string()),
            list: None,
            owed: (0..rng.u8(..4)).map(|_| rng.i64(-20..60) * SECOND).collect(),
            has_generation: rng.u8(..10) == 0,
        }));
        Self {
            core,
            rng,
            now: Now::default(),
            jobs,
            requests: BTreeMap::new(),
            paused: PausedNames::new(),
            held_elsewhere: HashSet::new(),
            has_faults: true,
            events: 0,
            in_flight: Vec::new(),
            plans: HashMap::new(),
            started: HashSet::new(),
            taken_over: HashSet::new(),
        }
    }

    pub(super) fn send(&mut self, event: Event) {
        self.events += 1;
        self.core.handle(self.now, event);
    }

    pub(super) fn pass(&mut self, time: i64) {
        self.now.local += time;
        self.now.database += time;
    }

    pub(super) fn tick(&mut self) {
        for command in self.core.tick(self.now) {
            match command {
                Command::Poll(poll) => self.in_flight.push(InFlight::Poll(poll)),
                Command::Plan(batch) => {
                    assert!(batch.len() <= BATCH);
                    assert!(batch.iter().all(|it| self.job(&it.key).list.is_some()));
                    self.in_flight.push(InFlight::Plan(batch));
                }
                Command::Start { key, .. } => self.start(key),
                Command::Discard(key) => drop(self.plans.remove(&key)),
                Command::Retire(_) => {}
            }
        }
        self.core.assert_invariants();
        assert!(self.plans.keys().all(|key| self.core.state(key) == Some(State::Planned)));
    }

    fn start(&mut self, key: Key) {
        if self.plans.remove(&key).expect("only a planned key starts") {
            self.taken_over.insert(key.lease().clone());
        }
        let is_alone = self.started.iter().all(|other| other.lease() != key.lease());
        assert!(is_alone || self.taken_over.contains(key.lease()), "two runs on {}", key.lease());
        assert!(self.job(&key).list.is_some(), "{key:?} has left its list");
        assert!(self.started.insert(key.clone()), "{key:?} runs twice");
        let with_slot = self.started.iter().filter(|it| *it.job().name != CONTINUOUS.to_string());
        assert!(with_slot.count() <= self.core.concurrency());
        self.in_flight.push(InFlight::Acquire(key));
    }

    /// Advances one command, chosen at random. Returns false if there is none.
    pub(super) fn advance(&mut self) -> bool {
        let Some(index) = self.rng.choice(0..self.in_flight.len()) else { return false };
        let is_lost = self.is_unlucky();
        let response = match self.in_flight.swap_remove(index) {
            InFlight::Response(event) => {
                self.deliver(event);
                return true;
            }
            InFlight::Poll(_) if is_lost => Event::PollFailed,
            InFlight::Poll(poll) => self.poll(poll),
            InFlight::Plan(batch) => {
                let mut outcome =
                    |it: &ToPlan| if is_lost { Outcome::Failed } else { self.plan(it) };
                Event::Planned(batch.iter().map(|it| (it.key.clone(), outcome(it))).collect())
            }
            InFlight::Acquire(key) if is_lost => Event::Ended(key, Outcome::Failed),
            InFlight::Acquire(key) => self.acquire(key),
            InFlight::Run(key) => Event::Ended(key.clone(), self.run(&key)),
        };
        self.in_flight.push(InFlight::Response(response));
        true
    }

    fn deliver(&mut self, event: Event) {
        match &event {
            Event::Planned(outcomes) => {
                for (key, outcome) in outcomes {
                    if matches!(outcome, Outcome::Start | Outcome::TakeOver) {
                        self.plans.insert(key.clone(), *outcome == Outcome::TakeOver);
                    }
                }
            }
            Event::Acquired(key) => self.in_flight.push(InFlight::Run(key.clone())),
            Event::Ended(key, _) => assert!(self.started.remove(key)),
            _ => {}
        }
        self.send(event);
    }

    fn poll(&self, Poll { cursor, mut watched }: Poll) -> Event {
        let page = |is_retry: bool, after: Option<String>| {
            let all = self.requests.values().map(|row| &row.pending);
            let of_kind = all.filter(move |it| it.request.is_retry() == is_retry);
            of_kind.filter(move |it| Some(&it.request.id) > after.as_ref()).take(REQUESTS_READ)
        };
        let requests = page(false, cursor.others.clone()).chain(page(true, cursor.retries.clone()));
        let requests = requests.cloned().collect();
        watched.retain(|lease| !self.held_elsewhere.contains(lease));
        Event::Polled { paused: self.paused.clone(), requests, free: watched }
    }

    fn plan(&mut self, ToPlan { key, is_new }: &ToPlan) -> Outcome {
        if self.is_unlucky() {
            let obstacles = [Obstacle::Rejected, Obstacle::Superseded, Obstacle::RunningElsewhere];
            let obstacle = obstacles.get(self.rng.usize(..5));
            return obstacle.map_or(Outcome::Outdated, |it| Outcome::Blocked(*it));
        }
        if *is_new && self.job(key).has_generation {
            return Outcome::TakeOver;
        }
        let name = key.job().name.to_string();
        let is_held_here = self.started.iter().any(|it| it != key && it.lease() == key.lease());
        match self.due_at(key) {
            None => Outcome::Done,
            Some(time) if time > self.now.database => Outcome::Sleep(time),
            _ if self.paused.contains(&name) => Outcome::JobPaused { name, next_due: None },
            _ if is_held_here || self.held_elsewhere.contains(key.lease()) => {
                Outcome::Blocked(Obstacle::HeldElsewhere)
            }
            _ => Outcome::Start,
        }
    }

    fn acquire(&mut self, key: Key) -> Event {
        let is_due = self.due_at(&key).is_some_and(|time| time <= self.now.database);
        if !is_due || self.is_unlucky() {
            Event::Ended(key, Outcome::Outdated)
        } else if self.paused.contains(&*key.job().name) {
            Event::Ended(key, Outcome::Blocked(Obstacle::Paused))
        } else if self.held_elsewhere.contains(key.lease()) {
            Event::Ended(key, Outcome::Blocked(Obstacle::HeldElsewhere))
        } else {
            Event::Acquired(key)
        }
    }

    fn run(&mut self, key: &Key) -> Outcome {
        let now = self.now.database;
        let Some(request) = key.request() else {
            self.job(key).owed.pop_first();
            let next_due = self.due_at(key).filter(|time| *time > now);
            return next_due.map_or(Outcome::PlanNext, Outcome::Sleep);
        };
        if self.is_unlucky()
            && let Some(row) = self.requests.get_mut(&request.id)
        {
            row.due_at = now + 30 * SECOND;
            row.pending.version += 1;
            return Outcome::PlanNext;
        }
        self.requests.remove(&request.id);
        Outcome::Done
    }

    fn due_at(&mut self, key: &Key) -> Option<i64> {
        match key.request() {
            Some(request) => Some(self.requests.get(&request.id)?.due_at),
            None => self.job(key).owed.first().copied(),
        }
    }

    /// The keys that have work which is due by this time.
    pub(super) fn owing(&self, time: i64) -> Vec<Key> {
        let jobs = self.jobs.iter().filter(|job| job.owed.first().is_some_and(|at| *at <= time));
        let requests = self.requests.values().filter(|row| row.due_at <= time);
        let requests = requests.map(|row| Key::Request(row.pending.request.clone().into()));
        jobs.map(|job| Key::Job(job.id.clone())).chain(requests).collect()
    }

    fn job(&mut self, key: &Key) -> &mut Job {
        &mut self.jobs[key.job().name.parse::<usize>().unwrap()]
    }

    fn is_unlucky(&mut self) -> bool {
        self.has_faults && self.rng.u8(..12) == 0
    }
}
