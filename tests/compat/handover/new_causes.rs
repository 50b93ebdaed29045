//! After a return to release 0.3.3, that release meets the causes `conflict` and `while_retired`,
//! which it does not know. It must keep both listed, and start neither by itself.

use crate::{
    protocol::{Action, Command, Job, Kind},
    rolling::unfinished,
    service::Service,
    world::{DAY, TREE, World, daily, job, march, rows},
};

/// The format of release 0.3.3.
const OLD: u8 = 7;

pub fn revert(world: &mut World) {
    let bill = job("shared", daily());
    let export = Job { name: "export".into(), ..job("shared", Kind::Cron("0 4 18 * *".into())) };
    let moved = job("moved", daily());
    let jobs = [bill, export, moved];
    run_each(world, TREE, &jobs);

    // On the 18th, `bill` takes the key of `export`, and the job on `moved` is away.
    world.pass(DAY);
    let mut new = world.start(TREE);
    world.act(&mut new, "moved", Action::Retire);
    run_each(world, TREE, &jobs);
    let conflict = format!("{}/conflict-2", march(18));
    let listed = |absent, skipped| {
        [format!("moved {} {absent}", march(18)), format!("shared {conflict} {skipped}")]
    };
    assert_eq!(unfinished(&mut new), listed("while_retired", "conflict"));

    let mut old = world.start(OLD);
    world.act(&mut old, "shared", Action::Retry { key: conflict.clone() });
    world.pass(DAY);
    run_each(world, OLD, &jobs);
    assert_eq!(unfinished(&mut old), listed("given_up", "given_up"));
    assert_eq!(unfinished(&mut new), listed("while_retired", "conflict"));
    assert_eq!(healths(&mut old), ["given_up", "given_up"]);
    let done = "SELECT lease, job, work_key FROM effects WHERE step = 'done' ORDER BY 1, 3";
    let done = Vec::from_iter(world.sql(done).iter().map(|row| row.join(" ")));
    let expected = [("moved", 19), ("shared", 18), ("shared", 19)];
    assert_eq!(done, expected.map(|(lease, day)| format!("{lease} bill {}", march(day))));

    world.act(&mut old, "shared", Action::Dismiss { key: conflict.clone() });
    world.act(&mut old, "moved", Action::Dismiss { key: march(18) });
    assert_eq!(healths(&mut old), ["ok", "ok"]);
    assert_eq!(healths(&mut new), ["ok", "ok"]);
}

/// Each job has a process of its own, as in separate services.
fn run_each(world: &mut World, format: u8, jobs: &[Job]) {
    for job in jobs {
        world.jobs = vec![job.clone()];
        let mut service = world.start(format);
        world.work_off(&mut service);
    }
}

fn healths(service: &mut Service) -> Vec<serde_json::Value> {
    Vec::from_iter(rows(service.call(Command::Status)).iter().map(|it| it["health"].clone()))
}
