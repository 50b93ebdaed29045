//! The last release and the working tree end each other's fenced pools.

use crate::{
    protocol::{Command, End, Job, Kind},
    world::{HOUR, RELEASE, TREE, World, job},
};

/// A run stalls between two writes of its pool, and the other release takes its lease over.
pub fn take_over(world: &mut World) {
    for (stale, successor) in [(RELEASE, TREE), (TREE, RELEASE)] {
        let lease = format!("pool-of-{stale}");
        let job = Job { has_pool: true, has_step: false, ..job(&lease, Kind::Once("sync".into())) };
        let mut stalled = world.start(stale);
        stalled.call(Command::List(vec![Job { end: End::Holds, ..job.clone() }]));
        assert_eq!(stalled.call(Command::Work), "holding");

        world.pass(HOUR);
        world.jobs = vec![job];
        let mut service = world.start(successor);
        world.work_off(&mut service);
        assert!(service.log().contains("ended the database sessions"), "{}", service.log());
        assert_eq!(stalled.call(Command::Release), "idle");

        let mut writes_of = |format: u8| {
            let sql = format!(
                "SELECT step FROM effects WHERE lease = '{lease}' AND format = {format}
                 ORDER BY step"
            );
            world.sql(&sql).concat()
        };
        assert_eq!(writes_of(stale), ["early"]);
        assert_eq!(writes_of(successor), ["done", "early", "late"]);
    }
}
