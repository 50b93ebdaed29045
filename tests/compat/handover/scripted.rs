//! An old release writes every kind of state, and keeps running while the new one takes over.
//! Each lease is named after its state.

use serde_json::Value;

use crate::{
    protocol::{Action, Command, End, Job, Kind},
    service::Service,
    world::{DAY, HOUR, MINUTE, TREE, World, daily, eventually, job, march, rows, text},
};

const LEASES: [&str; 16] = [
    "steady",
    "edited",
    "unedited",
    "failing",
    "given-up",
    "dismissed",
    "retried",
    "rerun",
    "triggered",
    "retired",
    "returned",
    "left",
    "rejected",
    "renamed",
    "renamed-back",
    "crashed",
];

impl World {
    fn deploy(&mut self, service: &mut Service) {
        service.call(Command::Start { migrate: true });
        self.work(service);
    }

    /// Waits for the scheduler in the background to bill today's period.
    #[track_caller]
    fn await_served(&mut self, service: &mut Service) {
        let (format, since) = (service.format, self.now() - DAY);
        let today = format!(
            "effects WHERE lease = 'served' AND step = 'done' AND format = {format}
               AND period_end > {since}"
        );
        eventually("`served` is billed", || {
            // A scheduler's delays are by the database's clock.
            self.pass(1);
            service.set_clock();
            self.count(&today) > 0
        });
        let idle = "fenced_job_leases WHERE lease_name = 'served' AND ended_at >= acquired_at";
        eventually("`served` is released", || self.count(idle) > 0);
    }

    fn serve(&mut self, format: u8) -> Service {
        let mut service = self.start(format);
        service.call(Command::List(vec![job("served", daily()), job("relay", Kind::Continuous)]));
        service.call(Command::Serve);
        service
    }

    #[track_caller]
    fn await_relay(&mut self, format: u8) {
        let relay = format!(
            "fenced_job_leases WHERE lease_name = 'relay' AND progress = 'format {format}'"
        );
        eventually("the continuous job runs", || self.count(&relay) > 0);
    }
}

/// From 17 to 23 March.
fn write_states(world: &mut World, old: &mut Service) {
    let is_6 = old.format == 6;
    world.jobs = Vec::from_iter(LEASES.map(|lease| job(lease, daily())));
    let report = Job {
        name: "report".into(),
        catch_up: 0,
        has_step: false,
        ..job("steady", Kind::EveryHours(12))
    };
    world.jobs.extend([report, job("range", Kind::EveryHours(1))]);
    world.work(old);
    world.act(old, "range", Action::Pause);
    let direct = job("direct", daily());
    old.call(Command::Run(direct.clone()));
    world.pass(DAY);
    world.work(old);
    assert_eq!(old.call(Command::Run(direct)), "ok");

    // The 19th is given up.
    let once = ["once-given-up", "once-dismissed", "once-retried"];
    let given_up = [&["given-up", "dismissed", "retried"][..], &once].concat();
    world.jobs.extend(once.map(|lease| job(lease, Kind::Once("payout".into()))));
    world.edit(&given_up, |job| job.end = End::Fails);
    for wait in [DAY, 10 * MINUTE, 10 * MINUTE] {
        world.pass(wait);
        world.work(old);
    }
    world.edit(&given_up, |job| job.end = End::Succeeds);
    world.jobs.retain(|job| !["left", "retired", "returned"].contains(&&*job.lease));
    world.work(old);
    world.act(old, "retired", Action::Retire);
    world.act(old, "returned", Action::Retire);
    world.edit(&["edited", "unedited"], |job| job.kind = Kind::EveryHours(10));
    // In format 5, a new name is a new job.
    let renamed: &[&str] = if is_6 { &["renamed", "renamed-back"] } else { &[] };
    world.edit(renamed, |job| job.name = format!("{}-2", job.lease));
    world.deploy(old);
    world.pass(DAY);
    world.work(old);

    for lease in renamed {
        world.act(old, lease, Action::RetireJob("bill".into()));
    }
    world.edit(&["renamed-back"], |job| job.kind = Kind::EveryHours(10));
    world.edit(&["unedited"], |job| job.kind = daily());
    world.edit(&["rejected"], |job| job.kind = Kind::Cron("0 25 * * *".into()));
    world.deploy(old);
    world.pass(DAY);
    world.jobs.push(job("returned", daily()));
    world.work(old);
    world.edit(&["renamed-back"], |job| (job.name, job.kind) = ("bill".into(), daily()));
    world.deploy(old);
    world.pass(DAY);
    world.work(old);

    world.pass(DAY);
    world.act(old, "range", Action::Resume);
    world.jobs.push(job("once-failing", Kind::Once("payout".into())));
    world.edit(&["failing", "once-failing"], |job| job.end = End::Fails);
    let mut crashing = world.start(old.format);
    crashing.call(Command::List(vec![Job { end: End::Holds, ..job("crashed", daily()) }]));
    assert_eq!(crashing.call(Command::Work), "holding");
    drop(crashing);
    world.work(old);
    world.edit(&["failing", "once-failing"], |job| job.end = End::Succeeds);

    world.act(old, "rerun", Action::Rerun { job: None, key: march(22) });
    world.act(old, "triggered", Action::Trigger { job: None });
    if is_6 {
        world.act(old, "dismissed", Action::Dismiss { key: march(19) });
        world.act(old, "retried", Action::Retry { key: march(19) });
        world.act(old, "once-dismissed", Action::Dismiss { key: "payout".into() });
        world.act(old, "once-retried", Action::Retry { key: "payout".into() });
        for line in ["alias", "rollback", "direct", "former", "left", "retired", "span", "steps"] {
            let rows = format!("fenced_job_state WHERE checkpoint LIKE '%\n{line}%'");
            assert!(world.count(&rows) > 0, "no checkpoint has `{line}`");
        }
    } else {
        // Format 5 keeps no list of the periods that it has passed over.
        world.retired.extend(["given-up", "dismissed", "retried", "range"].map(String::from));
    }
}

pub fn hand_over(world: &mut World, format: u8) {
    let mut old = world.start(format);
    write_states(world, &mut old);

    // Two more old replicas: a scheduler that is never restarted, and a run in flight.
    let [mut serving, mut holding] = [world.serve(format), world.start(format)];
    let in_flight = job("in-flight", Kind::EveryHours(24));
    holding.call(Command::List(vec![Job { end: End::Holds, ..in_flight.clone() }]));
    assert_eq!(holding.call(Command::Work), "holding");
    world.jobs.push(in_flight);
    eventually("`served` is known", || {
        world.count("fenced_job_state WHERE lease_name = 'served'") > 0
    });
    if format == 6 {
        world.await_relay(format);
    }

    let (before, mut new) = (world.old_reports(), world.spawn(TREE));
    new.send(&Command::Start { migrate: true });
    old.call(Command::Start { migrate: true });
    new.receive().unwrap();
    world.assert_reports(before, &mut new);

    assert_old_replicas_stop(world, &mut old, &mut serving, &mut holding);
    assert_new_replica_continues(world, &mut new, format);
    serving.call(Command::Stop);

    world.edit(&["rejected"], |job| job.kind = daily());
    world.jobs.extend(["left", "served", "direct"].map(|lease| job(lease, daily())));
    world.assert_recovers(&mut new);
}

fn assert_old_replicas_stop(
    world: &mut World,
    old: &mut Service,
    serving: &mut Service,
    holding: &mut Service,
) {
    holding.call(Command::Release);
    let (effects, logged) = (world.count("effects"), serving.log().len());
    world.pass(DAY);
    serving.set_clock();
    eventually("the old scheduler fails", || serving.log()[logged..].contains("revision"));
    old.call(Command::Start { migrate: true });
    for job in [
        job("steady", daily()),
        job("new", daily()),
        job("once-failing", Kind::Once("payout".into())),
    ] {
        let reply = text(&old.call(Command::Run(job)));
        assert!(reply.contains("revision"), "{reply}");
    }
    assert_eq!(world.count("effects"), effects);
}

/// On the 24th.
fn assert_new_replica_continues(world: &mut World, new: &mut Service, format: u8) {
    world.work_off(new);
    let mut serving = world.serve(TREE);
    world.await_served(&mut serving);
    world.await_relay(TREE);
    serving.call(Command::Stop);
    world.assert_nothing_repeats();

    let done = world.sql(&format!(
        "SELECT lease, work_key, attempt FROM effects
         WHERE format = {TREE} AND step = 'done' AND period_end < {}
           AND lease NOT IN ('range', 'edited', 'triggered', 'in-flight') AND job <> 'report'",
        world.now() - 12 * HOUR
    ));
    let mut done = Vec::from_iter(done.iter().map(|row| row.join(" ")));
    done.sort();
    let mut expected = vec![
        format!("crashed {} 2", march(23)),
        format!("failing {} 2", march(23)),
        "once-failing payout 2".into(),
        "once-retried payout 3".into(),
        format!("rerun {} 1", march(22)),
        format!("retried {} 3", march(19)),
    ];
    expected.retain(|line| format == 6 || !line.contains("retried"));
    assert_eq!(done, expected);
    // The job has `catch_up`, so it is required, and its pending extra run is closed.
    assert_eq!(world.count("effects WHERE lease = 'triggered' AND work_key LIKE 'request/%'"), 0);
    let pending = "fenced_job_work WHERE lease_name = 'triggered' AND request_id IS NOT NULL";
    assert_eq!(world.count(pending), 0);

    if format == 6 {
        let listed = rows(new.call(Command::Unfinished));
        let line = |row: &Value| ["lease", "job", "cause"].map(|it| text(&row[it])).join(" ");
        let mut listed = Vec::from_iter(listed.iter().map(line));
        listed.dedup();
        // `report` is required and has no `catch_up`, and two of its periods have passed in a day.
        let expected = [
            "given-up bill given_up",
            "once-given-up bill given_up",
            "range bill missed",
            "steady report missed",
        ];
        assert_eq!(listed, expected);
    }
}
