//! Seeded random orders of events. Every tick checks the invariants and the number of slots.
//!
//! `FENCE_TEST_EVENTS=1000000 cargo test -p fence-runtime --lib scheduler` runs more of them.

use super::{
    world::{CONTINUOUS, LISTS, Row, World},
    *,
};

/// Plays histories with the seeds 0, 1, 2 and so on. A failure's output ends with its seed.
fn for_each_seed(mode: Mode, play: fn(&mut World)) {
    let wanted = std::env::var("FENCE_TEST_EVENTS").map_or(10_000, |it| it.parse().unwrap());
    let mut events = 0;
    for seed in 0.. {
        println!("seed {seed}, after {events} events");
        let mut world = World::new(seed, mode);
        play(&mut world);
        events += world.events;
        if events >= wanted {
            return;
        }
    }
}

#[test]
fn no_key_starves_in_any_order_of_events() {
    for_each_seed(Mode::Service, |world| {
        list_all(world);
        for _ in 0..world.rng.usize(..600) {
            match world.rng.u8(..12) {
                0 => reload(world),
                1 => change_requests(world),
                2 => disturb(world),
                3 => move_clocks(world),
                _ => _ = world.advance(),
            }
            if world.rng.u8(..4) > 0 {
                world.tick();
            }
        }
        world.has_faults = false;
        world.paused.clear();
        world.held_elsewhere.clear();
        list_all(world);
        run_until(world, |world| world.owing(i64::MAX).is_empty());
    });
}

#[test]
fn a_pass_ends_with_all_due_work_run_or_blocked() {
    for_each_seed(Mode::Pass, |world| {
        list_all(world);
        for _ in 0..world.rng.u8(..12) {
            change_requests(world);
        }
        let is_calm = world.rng.bool();
        world.has_faults = !is_calm;
        run_until(world, |world| {
            if !is_calm && world.rng.u8(..30) == 0 {
                disturb(world);
            }
            world.core.is_finished()
        });
        for key in world.owing(0) {
            let state = world.core.state(&key);
            assert!(!is_calm && matches!(state, Some(State::Blocked(..))), "{key:?}: {state:?}");
        }
    });
}

/// Every job always has more work, so a job runs only if the others let it.
#[test]
fn no_job_starves_under_constant_load() {
    for_each_seed(Mode::Service, |world| {
        const BACKLOG: usize = 300;
        world.has_faults = false;
        world.jobs.truncate(12);
        // A continuous job keeps its lease, so it needs one of its own.
        if let Some(continuous) = world.jobs.get_mut(CONTINUOUS) {
            continuous.id = job("own", &continuous.id.name);
        }
        for job in &mut world.jobs {
            job.owed = (-(BACKLOG as i64)..0).collect();
        }
        list_all(world);
        run_until(world, |world| {
            assert!(world.jobs.iter().all(|job| !job.owed.is_empty()), "a job starves");
            world.jobs.iter().all(|job| job.owed.len() <= BACKLOG - 3)
        });
    });
}

/// Time passes only while nothing is in flight, and only until the core's next timer. So a key
/// that nothing will wake stays as it is.
fn run_until(world: &mut World, mut is_over: impl FnMut(&mut World) -> bool) {
    for _ in 0..50_000 {
        if is_over(world) {
            return;
        }
        world.tick();
        if !world.advance() {
            world.pass(world.core.next_timer().expect("the next poll").max(0) + SECOND / 100);
        }
    }
    let stuck = world.owing(i64::MAX).into_iter().map(|key| (world.core.state(&key), key));
    panic!("it does not end: {:?}", Vec::from_iter(stuck));
}

fn list_all(world: &mut World) {
    for index in 0..world.jobs.len() {
        if world.jobs[index].list.is_none() {
            list(world, index);
        }
    }
}

/// Adds a job to a list, or edits it.
fn list(world: &mut World, index: usize) {
    let job = &mut world.jobs[index];
    let new_list = if index == CONTINUOUS { LISTS } else { world.rng.usize(..LISTS) };
    let list = *job.list.get_or_insert(new_list);
    let changed = vec![job.id.clone()];
    world.send(Event::Listed { list, changed, left: Vec::new() });
}

fn reload(world: &mut World) {
    let index = world.rng.usize(..world.jobs.len());
    let job = &mut world.jobs[index];
    if let Some(list) = job.list.take_if(|_| world.rng.bool()) {
        let left = vec![job.id.clone()];
        world.send(Event::Listed { list, changed: Vec::new(), left });
    } else {
        job.owed.insert(world.now.database + world.rng.i64(-5..5) * SECOND);
        list(world, index);
    }
}

/// An operator makes or repeats requests, or another replica ends one.
fn change_requests(world: &mut World) {
    let rng = &mut world.rng;
    let index = rng.usize(..world.jobs.len());
    let job = &world.jobs[if index == CONTINUOUS { 0 } else { index }].id;
    let kind = if rng.bool() { "retry" } else { "a" };
    let count = if rng.u16(..400) == 0 { 230 } else { rng.usize(1..3) };
    for number in 0..count {
        let id = format!("{kind}-{}-{number:03}", job.name);
        if count == 1 && world.requests.remove(&id).is_some() {
            return;
        }
        let pending = pending(&id, job, rng.i64(..1 << 60));
        world.requests.insert(id, Row { pending, due_at: world.now.database });
    }
}

/// Pauses or resumes a job, or lets another process take or release its lease.
fn disturb(world: &mut World) {
    let job = &world.jobs[world.rng.usize(..world.jobs.len())].id;
    match world.rng.u8(..6) {
        0 => _ = world.paused.insert(job.name.to_string()),
        1 => _ = world.held_elsewhere.insert(job.lease.clone()),
        2 | 3 => _ = world.paused.remove(&*job.name),
        _ => _ = world.held_elsewhere.remove(&job.lease),
    }
}

fn move_clocks(world: &mut World) {
    let time = world.rng.i64(0..6 * SECOND);
    match world.rng.u8(..6) {
        0 => world.now.database -= time,
        1 => world.now.database += time,
        _ => world.pass(time),
    }
}
