//! Deploys and reverts while a period waits for its `delay`.

use crate::{
    protocol::Command,
    rolling::{assert_completed, unfinished},
    world::{DAY, HOUR, RELEASE_0_5, RELEASE_0_6, TREE, World, daily, job, march},
};

/// A job of release 0.5.0 gets the option, first without migration 10 and then with it.
pub fn add_and_revert(world: &mut World) {
    world.jobs = vec![job("delayed", daily()), job("steady", daily())];
    let mut old = world.start(RELEASE_0_5);
    world.work_off(&mut old);
    let since = world.now();
    world.pass(DAY);
    world.work_off(&mut old);
    drop(old);

    // It is the 19th, three and a half hours after the end of a period.
    world.pass(DAY);
    world.edit(&["delayed"], |job| job.delay_hours = 5);
    let mut new = world.spawn(TREE);
    new.call(Command::Start { migrate: false });
    world.work_off(&mut new);
    assert_completed(world, "steady", &march(19), TREE, TREE);
    assert!(new.log().contains("apply migration 10"), "{}", new.log());

    // Another process migrates, and the replica recovers without a restart.
    drop(world.start(TREE));
    world.pass(HOUR);
    world.work_off(&mut new);
    assert_waiting(world, 19);
    world.pass(HOUR);
    world.work_off(&mut new);
    assert_completed(world, "delayed", &march(19), TREE, TREE);

    world.pass(DAY - HOUR);
    world.work_off(&mut new);
    assert_waiting(world, 20);
    drop(new);
    let mut old = world.start(RELEASE_0_5);
    world.work_off(&mut old);
    assert_completed(world, "delayed", &march(20), RELEASE_0_5, RELEASE_0_5);
    assert_eq!(unfinished(&mut old), Vec::<String>::new());
    world.assert_nothing_repeats();
    world.assert_periods_tile(since, &mut old);
}

/// Each release runs a period that the other has left waiting, and neither runs it early.
pub fn share(world: &mut World) {
    world.jobs = vec![job("delayed", daily())];
    world.edit(&["delayed"], |job| job.delay_hours = 5);
    let mut current = world.start(RELEASE_0_6);
    // By then, the delay of the 17th is over.
    world.pass(2 * HOUR);
    world.work_off(&mut current);
    for (day, next) in [(18, TREE), (19, RELEASE_0_6)] {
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
