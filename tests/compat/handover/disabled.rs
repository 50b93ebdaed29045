//! Reverts to the last release, which has no option `enabled`, while jobs are disabled.

use crate::{
    protocol::{Command, End},
    rolling::{assert_completed, unfinished},
    world::{DAY, HOUR, RELEASE, TREE, World, daily, job, march, rows},
};

const LEASES: [&str; 2] = ["idle", "owing"];

/// The release reads what the working tree has stored, and then runs both jobs again.
pub fn revert(world: &mut World) {
    world.jobs = Vec::from_iter(LEASES.map(|lease| job(lease, daily())));
    let mut new = world.start(TREE);
    world.work_off(&mut new);
    world.pass(DAY);
    world.edit(&["owing"], |job| job.end = End::Fails);
    world.work_off(&mut new);
    world.edit(&LEASES, |job| (job.is_enabled, job.end) = (false, End::Succeeds));
    world.work_off(&mut new);
    world.pass(2 * DAY);
    world.work_off(&mut new);

    let mut old = world.start(RELEASE);
    let status = rows(old.call(Command::Status));
    let is_retired = Vec::from_iter(status.iter().map(|lease| &lease["jobs"][0]["retired"]));
    assert_eq!(is_retired, [true, true]);
    let owed = unfinished(&mut old);
    assert!(owed.len() == 1 && owed[0].starts_with(&format!("owing {}", march(18))), "{owed:?}");
    drop(new);

    for time in [HOUR, DAY] {
        world.work_off(&mut old);
        world.pass(time);
    }
    world.work_off(&mut old);
    for lease in LEASES {
        assert_completed(world, lease, &march(21), RELEASE, RELEASE);
    }
    assert_completed(world, "owing", &march(18), TREE, RELEASE);
    world.assert_nothing_repeats();
}
