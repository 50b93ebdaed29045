//! A rolling deploy: the last release and the working tree schedule the same jobs, and then that
//! release continues alone. Each lease is named after what happens to it.
//!
//! `first` creates the tables, and `second` joins it. Each release has both roles, in two runs.

use crate::{
    protocol::{Action, Command, End, Job, Kind},
    service::Service,
    world::{DAY, HOUR, MINUTE, TREE, World, daily, job, march, rows, text},
};

const DAILY: [&str; 12] = [
    "steady",
    "in-flight",
    "failed",
    "crashed",
    "retried",
    "dismissed",
    "cancelled",
    "reopened",
    "left-over",
    "revoked",
    "paused",
    "edited",
];
const ONCE: [&str; 4] = ["once-failed", "once-retried", "once-dismissed", "once-cancelled"];
const ONCE_KEY: &str = "payout";

/// In the order of the list of unfinished work.
const GIVEN_UP: [&str; 8] = [
    "cancelled",
    "dismissed",
    "left-over",
    "once-cancelled",
    "once-dismissed",
    "once-retried",
    "reopened",
    "retried",
];

/// One of the two formats is `TREE`.
pub fn deploy(world: &mut World, first_format: u8, second_format: u8) {
    world.jobs = Vec::from_iter(DAILY.map(|lease| job(lease, daily())));
    world.jobs.push(job("twice-daily", Kind::EveryHours(12)));
    let mut first = world.start(first_format);
    world.work_off(&mut first);
    let since = world.now();
    world.pass(DAY);
    world.work_off(&mut first);

    let mut second = world.spawn(second_format);
    let phases =
        [join, migrate_beside_a_run, fail, resolve_given_up, cancel_a_run, edit_a_schedule, race];
    for phase in phases {
        phase(world, &mut first, &mut second);
        assert_consistent(world, since, &mut first, &mut second);
    }

    if second_format == TREE {
        revert(world, since, first, second);
    } else {
        revert(world, since, second, first);
    }
}

/// On the 19th, `second` joins `first`. Only the new release needs a migration for that.
fn join(world: &mut World, first: &mut Service, second: &mut Service) {
    second.call(Command::Start { migrate: second.format == TREE });
    world.pass(DAY);
    world.work_off(second);
    world.work_off(first);
    assert_completed(world, "steady", &march(18), first.format, first.format);
    assert_completed(world, "steady", &march(19), second.format, second.format);
}

/// On the 20th, `second` migrates while the scheduler of `first` is in the middle of a run.
fn migrate_beside_a_run(world: &mut World, first: &mut Service, second: &mut Service) {
    world.pass(DAY);
    hold(world, first, "in-flight");
    if second.format == TREE {
        // Makes the latest migration run again.
        world.sql("DELETE FROM fenced_job_migrations WHERE version > 10");
    }
    *second = world.start(second.format);
    world.work_off(second);
    assert_only_debited(world, "in-flight", &march(20), first.format);

    assert_eq!(first.call(Command::Release), "idle");
    world.work_off(first);
    assert_completed(world, "in-flight", &march(20), first.format, first.format);
    let new = if first.format == TREE { first } else { second };
    assert_migrated(world, new);
}

/// On the 21st, runs of `first` end after their step. `second` continues some, and the others fail
/// on both releases until they are given up.
fn fail(world: &mut World, first: &mut Service, second: &mut Service) {
    world.pass(DAY);
    crash(world, first.format);
    world.jobs.extend(ONCE.map(|lease| job(lease, Kind::Once(ONCE_KEY.into()))));
    world.edit(&GIVEN_UP, |job| job.end = End::Fails);
    world.edit(&["failed", "once-failed"], |job| job.end = End::Fails);
    world.work_off(first);

    // The lease of the crashed run expires, and each backoff ends.
    world.pass(HOUR);
    world.edit(&["failed", "once-failed"], |job| job.end = End::Succeeds);
    world.work_off(second);
    for lease in ["failed", "crashed", "once-failed"] {
        assert_completed(world, lease, &failed_key(lease), first.format, second.format);
        let second_attempt = format!("effects WHERE lease = '{lease}' AND attempt = 2");
        assert_eq!(world.count(&second_attempt), 1, "{lease}: the releases share the attempts");
    }

    world.pass(10 * MINUTE);
    world.work_off(first);
    let expected = GIVEN_UP.map(|lease| format!("{lease} {} given_up", failed_key(lease)));
    assert_eq!(unfinished(first), expected);
    world.edit(&GIVEN_UP, |job| job.end = End::Succeeds);
}

/// An operator uses the `Admin` of `first`, and the scheduler of `second` follows.
fn resolve_given_up(world: &mut World, first: &mut Service, second: &mut Service) {
    let retried = ["retried", "once-retried"];
    let dismissed = ["dismissed", "once-dismissed", "reopened"];
    let cancelled = ["cancelled", "once-cancelled"];
    for lease in retried {
        world.act(first, lease, Action::Retry { key: failed_key(lease) });
    }
    for lease in dismissed {
        world.act(first, lease, Action::Dismiss { key: failed_key(lease) });
    }
    for lease in cancelled {
        world.act(first, lease, Action::Cancel { key: failed_key(lease) });
    }
    assert_same_unfinished(first, second);
    world.work_off(second);
    world.work_off(first);
    for lease in retried {
        assert_completed(world, lease, &failed_key(lease), first.format, second.format);
    }
    for lease in dismissed.into_iter().chain(cancelled) {
        assert_only_debited(world, lease, &failed_key(lease), first.format);
    }

    // The other release undoes a dismissal.
    world.act(second, "reopened", Action::Retry { key: march(21) });
    world.dismissed.retain(|(lease, ..)| lease != "reopened");
    world.work_off(first);
    assert_completed(world, "reopened", &march(21), first.format, first.format);
    assert_eq!(unfinished(second), [format!("left-over {} given_up", march(21))]);
}

/// On the 22nd, `first` cancels a run of `second`.
fn cancel_a_run(world: &mut World, first: &mut Service, second: &mut Service) {
    world.pass(DAY);
    hold(world, second, "revoked");
    world.act(first, "revoked", Action::Cancel { key: march(22) });
    assert_eq!(second.call(Command::Release), "idle");
    world.pass(HOUR);
    world.work_off(first);
    world.work_off(second);
    assert_only_debited(world, "revoked", &march(22), second.format);
}

/// From the 23rd to the 26th, `second` has another schedule for one job than `first`. Meanwhile a
/// pause lasts so long that a period is missed.
fn edit_a_schedule(world: &mut World, first: &mut Service, second: &mut Service) {
    world.act(first, "paused", Action::Pause);
    world.pass(DAY);
    world.edit(&["edited"], |job| job.end = End::Fails);
    world.work_off(first);
    world.edit(&["edited"], |job| job.end = End::Succeeds);

    for _ in 0..6 {
        world.pass(6 * HOUR);
        world.edit(&["edited"], |job| job.kind = Kind::EveryHours(10));
        world.work(second);
        world.pass(6 * HOUR);
        world.edit(&["edited"], |job| job.kind = daily());
        world.work(first);
    }
    // The occurrence that was open at the edit has kept its key and its step.
    assert_completed(world, "edited", &march(23), first.format, second.format);
    let of_new_schedule = "effects WHERE lease = 'edited' AND work_key NOT LIKE '%T04:00:00'";
    assert!(world.count(of_new_schedule) > 0, "the edited schedule has not run");

    world.edit(&["edited"], |job| job.kind = Kind::EveryHours(10));
    world.act(second, "paused", Action::Resume);
    world.pass(HOUR);
    world.work_off(second);
    world.work_off(first);
    let expected =
        [format!("left-over {} given_up", march(21)), format!("paused {} missed", march(23))];
    assert_eq!(unfinished(first), expected);
}

/// On the 27th, both schedulers compete for the same periods. Either may win each.
fn race(world: &mut World, first: &mut Service, second: &mut Service) {
    world.pass(DAY);
    first.call(Command::List(world.jobs.clone()));
    second.call(Command::List(world.jobs.clone()));
    first.send(&Command::Work);
    second.send(&Command::Work);
    assert_eq!(first.receive().unwrap(), "idle");
    assert_eq!(second.receive().unwrap(), "idle");
    world.pass(HOUR);
    world.work_off(first);
    world.work_off(second);
}

/// From the 28th, the old release finishes what the new one has left. The schema stays migrated.
fn revert(world: &mut World, since: i64, mut old: Service, mut new: Service) {
    let old_format = old.format;
    world.pass(DAY);
    crash(world, TREE);
    world.edit(&["failed"], |job| job.end = End::Fails);
    world.work_off(&mut new);
    world.edit(&["failed"], |job| job.end = End::Succeeds);
    world.act(&mut new, "left-over", Action::Retry { key: march(21) });
    drop(new);

    // This process never schedules. It only reads, as the new `fence` command would.
    let mut reader = world.spawn(TREE);
    reader.call(Command::Start { migrate: false });
    world.pass(HOUR);
    world.work_off(&mut old);
    assert_completed(world, "failed", &march(28), TREE, old_format);
    assert_completed(world, "crashed", &march(28), TREE, old_format);
    assert_eq!(unfinished(&mut old), [format!("paused {} missed", march(23))]);
    assert_consistent(world, since, &mut old, &mut reader);

    // The old release restarts with `.migrate()`, and with the schedule from before the edit.
    drop(old);
    let mut old = world.start(old_format);
    assert_migrated(world, &mut reader);
    world.edit(&["edited"], |job| job.kind = daily());
    world.act(&mut old, "paused", Action::Retry { key: march(23) });
    for _ in 0..2 {
        world.work_off(&mut old);
        world.pass(DAY);
    }
    world.work_off(&mut old);
    assert_completed(world, "paused", &march(23), old_format, old_format);
    assert_completed(world, "edited", &march(30), old_format, old_format);
    assert_eq!(unfinished(&mut old), Vec::<String>::new());
    assert_consistent(world, since, &mut old, &mut reader);
    let closed = "effects WHERE lease IN ('once-dismissed', 'once-cancelled') AND step = 'done'";
    assert_eq!(world.count(closed), 0, "closed work has run after a restart");
}

/// The key of the work that fails on the 21st.
fn failed_key(lease: &str) -> String {
    if ONCE.contains(&lease) { ONCE_KEY.into() } else { march(21) }
}

/// Works until the run on `lease` has committed its step. `Command::Release` lets it continue.
fn hold(world: &mut World, service: &mut Service, lease: &str) {
    world.edit(&[lease], |job| job.end = End::Holds);
    service.call(Command::List(world.jobs.clone()));
    assert_eq!(service.call(Command::Work), "holding");
    world.edit(&[lease], |job| job.end = End::Succeeds);
}

/// Starts another replica, and kills it after the step of its run on `crashed`.
fn crash(world: &World, format: u8) {
    let mut service = world.start(format);
    service.call(Command::List(vec![Job { end: End::Holds, ..job("crashed", daily()) }]));
    assert_eq!(service.call(Command::Work), "holding");
}

/// The lease, key and cause of each listed unit.
pub fn unfinished(service: &mut Service) -> Vec<String> {
    let mut lines = Vec::new();
    for row in rows(service.call(Command::Unfinished)) {
        lines.push(["lease", "work_key", "cause"].map(|field| text(&row[field])).join(" "));
    }
    lines
}

/// Each commit of a unit of work, with the format that has made it.
fn commits(world: &mut World, lease: &str, key: &str) -> Vec<String> {
    let found = world.sql(&format!(
        "SELECT step, format FROM effects WHERE lease = '{lease}' AND work_key = '{key}'
         ORDER BY step"
    ));
    Vec::from_iter(found.iter().map(|row| row.join(" by ")))
}

#[track_caller]
pub fn assert_completed(world: &mut World, lease: &str, key: &str, debited_by: u8, done_by: u8) {
    let expected = [format!("debit by {debited_by}"), format!("done by {done_by}")];
    assert_eq!(commits(world, lease, key), expected, "{lease} {key}");
}

#[track_caller]
fn assert_only_debited(world: &mut World, lease: &str, key: &str, format: u8) {
    assert_eq!(commits(world, lease, key), [format!("debit by {format}")], "{lease} {key}");
}

#[track_caller]
fn assert_migrated(world: &mut World, new: &mut Service) {
    let applied = world.count("fenced_job_migrations WHERE success");
    assert_eq!(new.call(Command::Migrations), applied, "the number of migrations");
}

/// Compares the fields that the old release has. The new one may add others.
#[track_caller]
fn assert_same_unfinished(one: &mut Service, other: &mut Service) {
    if one.format == TREE {
        return assert_same_unfinished(other, one);
    }
    let old_rows = rows(one.call(Command::Unfinished));
    let new_rows = rows(other.call(Command::Unfinished));
    assert_eq!(old_rows.len(), new_rows.len(), "old: {old_rows:?}, new: {new_rows:?}");
    for (old, new) in old_rows.iter().zip(&new_rows) {
        for (field, value) in old.as_object().unwrap() {
            assert_eq!(*value, new[field], "`{field}` differs. Old: {old}, new: {new}");
        }
    }
}

#[track_caller]
fn assert_consistent(world: &mut World, since: i64, one: &mut Service, other: &mut Service) {
    world.assert_nothing_repeats();
    assert_same_unfinished(one, other);
    world.assert_periods_tile(since, one);
}
