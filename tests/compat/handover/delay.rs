//! Deploys and reverts while a period waits for its `delay`.

use crate::{
    rolling::{assert_completed, unfinished},
    world::{DAY, HOUR, RELEASE, TREE, World, daily, job, march},
};

/// Each release runs a period that the other has left waiting, and neither runs it early.
pub fn share(world: &mut World) {
    world.jobs = vec![job("delayed", daily())];
    world.edit(&["delayed"], |job| job.delay_hours = 5);
    let mut current = world.start(RELEASE);
    // By then, the delay of the 17th is over.
    world.pass(2 * HOUR);
    world.work_off(&mut current);
    for (day, next) in [(18, TREE), (19, RELEASE)] {
        world.pass(DAY - HOUR);
        world.work_off(&mut current);
        current = world.start(next);
        world.work_off(&mut current);
        assert_waiting(world, day);
        world.pass(HOUR);
        world.work_off(&mut current);
        assert_completed(world, "delayed", &march(day), next, next);
    }
    assert_eq!(unfinished(&mut current), Vec::<String>::new());
    world.assert_nothing_repeats();
}

#[track_caller]
fn assert_waiting(world: &mut World, day: u8) {
    let untried = format!(
        "fenced_job_work WHERE lease_name = 'delayed' AND work_key = '{}'
         AND state = 'waiting' AND attempts = 0",
        march(day)
    );
    assert_eq!(world.count(&untried), 1);
}
