//! One order of events for each rule of the core.

use super::*;

struct Driver {
    core: Core,
    now: Now,
    /// The batch whose plans the core waits for.
    planning: Vec<Key>,
    started: Vec<Key>,
}

impl Driver {
    /// Each job is registered, and sleeps until the database's clock shows one second.
    fn new(concurrency: usize, lists: &[&[JobId]]) -> Self {
        let core = Core::new(Config {
            mode: Mode::Service,
            concurrency,
            lists: lists.len(),
            continuous: Vec::new(),
            poll_interval: 3600 * SECOND,
            seed: 0,
        });
        let mut this = Self { core, now: Now::default(), planning: vec![], started: vec![] };
        for (list, jobs) in lists.iter().enumerate() {
            this.send(Event::Listed { list, changed: jobs.to_vec(), left: Vec::new() });
        }
        this.poll(Vec::new());
        this.plan_all(Outcome::Sleep(SECOND));
        this
    }

    fn send(&mut self, event: Event) {
        self.core.handle(self.now, event);
        self.tick();
    }

    fn tick(&mut self) {
        for command in self.core.tick(self.now) {
            match command {
                Command::Plan(batch) => self.planning.extend(batch.into_iter().map(|it| it.key)),
                Command::Start { key, .. } => self.started.push(key),
                Command::Poll(_) | Command::Discard(_) | Command::Retire(_) => {}
            }
        }
        self.core.assert_invariants();
    }

    fn set_clock(&mut self, time: i64) {
        self.now.database = time;
        self.tick();
    }

    fn poll(&mut self, requests: Vec<Pending>) {
        self.send(Event::Polled { paused: PausedNames::new(), requests, free: Vec::new() });
    }

    /// Responds to the current batch, and returns its size.
    fn plan(&mut self, outcome: Outcome) -> usize {
        let outcomes = Vec::from_iter(self.planning.drain(..).map(|key| (key, outcome.clone())));
        let size = outcomes.len();
        self.send(Event::Planned(outcomes));
        size
    }

    fn plan_all(&mut self, outcome: Outcome) {
        while !self.planning.is_empty() {
            self.plan(outcome.clone());
        }
    }

    /// Ends the oldest run, and returns its key.
    fn end_run(&mut self, outcome: Outcome) -> Key {
        let key = self.started.remove(0);
        self.send(Event::Acquired(key.clone()));
        self.send(Event::Ended(key.clone(), outcome));
        key
    }

    /// The job names of the next runs, if every key always has more work.
    fn next_runs(&mut self, count: usize) -> String {
        String::from_iter((0..count).map(|_| {
            self.plan_all(Outcome::Start);
            self.end_run(Outcome::PlanNext).job().name.to_string()
        }))
    }
}

fn tenants(name: &str, count: usize) -> Vec<JobId> {
    (0..count).map(|tenant| job(&format!("{name}{tenant}"), name)).collect()
}

#[test]
fn a_ready_job_runs_although_the_clock_goes_back() {
    let mut driver = Driver::new(1, &[&tenants("a", 200)]);
    driver.set_clock(SECOND);
    driver.set_clock(0);
    for _ in 0..200 {
        driver.plan_all(Outcome::Start);
        driver.end_run(Outcome::Done);
    }
    assert!(driver.core.is_finished());
}

#[test]
fn due_jobs_are_planned_in_full_batches() {
    let mut driver = Driver::new(1, &[&tenants("a", 150)]);
    driver.set_clock(SECOND);
    assert_eq!([(); 3].map(|()| driver.plan(Outcome::Done)), [64, 64, 22]);
}

#[test]
fn a_long_list_takes_turns_with_a_short_one() {
    let mut driver = Driver::new(1, &[&tenants("a", 500), &tenants("b", 2)]);
    driver.set_clock(SECOND);
    assert!(driver.next_runs(9).contains("abababab"));
}

#[test]
fn every_job_of_a_busy_list_runs_once_in_each_round() {
    let jobs = ["a", "b", "c", "d", "e"].map(|name| job(name, name));
    let mut driver = Driver::new(2, &[&jobs]);
    driver.set_clock(SECOND);
    let round = driver.next_runs(5);
    assert!(jobs.iter().all(|job| round.contains(&*job.name)), "{round}");
    assert_eq!(driver.next_runs(10), round.repeat(2));
}

#[test]
fn a_job_takes_turns_with_the_many_retries_of_its_lease() {
    let jobs = [job("lease", "a"), job("lease", "r")];
    let mut driver = Driver::new(4, &[&jobs]);
    driver.poll((0..150).map(|n| pending(&format!("retry-{n:03}"), &jobs[1], 1)).collect());
    driver.set_clock(SECOND);
    assert!(driver.next_runs(6).contains('a'));
}

#[test]
fn a_job_without_a_slot_does_not_block_its_lease() {
    let jobs = tenants("a", 2);
    let mut driver = Driver::new(2, &[&jobs, &[]]);
    driver.set_clock(SECOND);
    driver.plan_all(Outcome::Start);
    let waiting = jobs.iter().find(|job| **job != driver.started[0].job()).unwrap();
    let other = job(waiting.lease.as_str(), "b");
    driver.send(Event::Listed { list: 1, changed: vec![other.clone()], left: Vec::new() });
    driver.plan_all(Outcome::Start);
    assert_eq!(driver.started[1..], [Key::Job(other)]);
}

#[test]
fn a_plan_from_before_an_edit_starts_nothing() {
    let jobs = tenants("a", 1);
    let mut driver = Driver::new(1, &[&jobs]);
    driver.set_clock(SECOND);
    driver.send(Event::Changed(jobs));
    driver.plan(Outcome::Start);
    assert_eq!((driver.started.len(), driver.planning.len()), (0, 1));
}

#[test]
fn only_a_new_generation_starts_beside_a_run_of_its_lease() {
    for (outcome, runs) in [(Outcome::Start, 1), (Outcome::TakeOver, 2)] {
        let mut driver = Driver::new(2, &[&[job("lease", "old")]]);
        driver.set_clock(SECOND);
        driver.plan(Outcome::Start);
        driver.send(Event::Listed { list: 0, changed: vec![job("lease", "new")], left: vec![] });
        assert_eq!(driver.plan(outcome), 1);
        assert_eq!(driver.started.len(), runs);
    }
}

#[test]
fn one_job_checks_a_held_lease_for_all_that_wait() {
    let jobs = Vec::from_iter((0..50).map(|n| job("lease", &n.to_string())));
    let mut driver = Driver::new(4, &[&jobs]);
    driver.set_clock(SECOND);
    assert_eq!(driver.plan(Outcome::Blocked(Obstacle::HeldElsewhere)), 1);
    assert_eq!(driver.core.begin_poll().watched, [jobs[0].lease.clone()]);
    driver.poll(Vec::new());
    assert_eq!(driver.planning, []);
    let free = vec![jobs[0].lease.clone()];
    driver.send(Event::Polled { paused: PausedNames::new(), requests: Vec::new(), free });
    assert_eq!(driver.planning.len(), 1);
}

#[test]
fn a_job_that_cannot_watch_its_lease_is_planned_after_the_expiry() {
    let mut driver = Driver::new(4, &[&tenants("a", 101)]);
    driver.set_clock(SECOND);
    let held = Outcome::Held(Obstacle::RunningElsewhere, 37 * SECOND);
    driver.plan_all(held.clone());
    assert_eq!(driver.core.begin_poll().watched.len(), 100);
    let mut planned_at = Vec::new();
    for second in 2..=41 {
        driver.now.local += SECOND;
        driver.set_clock(second * SECOND);
        planned_at.extend((driver.plan(held.clone()) == 1).then_some(second));
    }
    // Its delays grow in steps of 5 s, but the last one is cut short.
    assert_eq!(planned_at.len(), 4, "{planned_at:?}");
    assert!(planned_at[3] >= 37, "{planned_at:?}");
}

#[test]
fn a_postponed_request_wakes_only_when_its_row_changes() {
    let jobs = tenants("a", 1);
    let mut driver = Driver::new(1, &[&jobs]);
    for (version, plans) in [(1, 1), (1, 0), (2, 1)] {
        driver.poll(vec![pending("retry-1", &jobs[0], version)]);
        assert_eq!(driver.plan(Outcome::Sleep(100 * SECOND)), plans);
    }
}

#[test]
fn one_query_checks_all_retries_of_a_paused_lease() {
    let jobs = tenants("a", 1);
    let mut driver = Driver::new(4, &[&jobs]);
    driver.poll((0..150).map(|n| pending(&format!("retry-{n:03}"), &jobs[0], 1)).collect());
    assert_eq!(driver.plan(Outcome::Blocked(Obstacle::Paused)), 1);
    assert_eq!(driver.planning, []);
}

#[test]
fn a_trigger_is_planned_when_a_poll_finds_its_lease_free() {
    let jobs = tenants("a", 1);
    let mut driver = Driver::new(4, &[&jobs]);
    let requests = vec![pending("a", &jobs[0], 1)];
    driver.set_clock(SECOND);
    driver.poll(requests.clone());
    driver.plan_all(Outcome::Blocked(Obstacle::HeldElsewhere));
    for _ in 0..5 {
        assert!(driver.core.next_timer() <= Some(5 * SECOND));
        assert_eq!(driver.core.begin_poll().watched, [jobs[0].lease.clone()]);
        driver.now.local += 5 * SECOND;
        driver.poll(requests.clone());
        assert_eq!(driver.planning.len(), 0);
    }
    let free = vec![jobs[0].lease.clone()];
    driver.send(Event::Polled { paused: PausedNames::new(), requests, free });
    assert_eq!(driver.planning.len(), 1);
}

/// The first list has the only slot that it may hold whenever the shared lease becomes free.
#[test]
fn a_job_of_a_busy_list_is_not_overtaken_for_ever() {
    let mut busy = tenants("a", 3);
    let mut driver = Driver::new(2, &[&busy, &[job("shared", "b")]]);
    driver.set_clock(SECOND);
    driver.plan_all(Outcome::Start);
    busy = vec![job("shared", "x")];
    driver.send(Event::Listed { list: 0, changed: busy, left: Vec::new() });
    assert!(driver.next_runs(20).contains('x'));
}

/// A plan that stores a registration counts as outdated, and only the next one can start the job.
#[test]
fn a_key_gets_two_plans_in_a_row_after_each_wait() {
    let mut driver = Driver::new(1, &[&tenants("a", 1)]);
    driver.set_clock(SECOND);
    driver.plan_all(Outcome::Outdated);
    for _ in 0..3 {
        driver.now.local += 60 * SECOND;
        let free = driver.core.begin_poll().watched;
        driver.send(Event::Polled { paused: PausedNames::new(), requests: Vec::new(), free });
        assert_eq!([(); 3].map(|()| driver.plan(Outcome::Outdated)), [1, 1, 0]);
    }
}
