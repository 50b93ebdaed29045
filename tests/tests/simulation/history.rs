//! What can happen to two replicas that bill two tenants.

use fastrand::Rng;

pub const REPLICAS: usize = 2;
pub const TENANTS: usize = 2;
/// The job's names, in the order of its releases.
pub const NAMES: [&str; 3] = ["bill", "invoice", "charge"];
/// As `Setup::max_attempts`, it leaves that option out.
pub const UNLIMITED: u32 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Schedule {
    /// An expression and a zone.
    Cron(&'static str, &'static str),
    /// A period and an offset, in hours.
    Every(u32, u32),
}

/// What stays the same throughout a history.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub schedule: Schedule,
    pub catch_up: u32,
    pub max_attempts: u32,
    pub required: Option<bool>,
    pub has_history: bool,
    pub has_generations: bool,
    /// Each run first passes the step `debit`.
    pub has_steps: bool,
    /// Above 1 only in a history without runs that hang, which are handled one at a time.
    pub concurrency: usize,
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum End {
    Succeeds,
    Fails,
    Crashes,
    ShutsDown,
    /// The other replica is deployed with a higher generation.
    IsSuperseded,
    GivesUp,
    Postpones,
    /// An operator pauses everything while it runs, and resumes it afterwards.
    IsPaused,
    IsCancelled,
}

/// The first number is a replica or a tenant.
#[derive(Clone, Copy, Debug)]
pub enum Op {
    /// Minutes pass, in which no replica acts.
    Wait(u32),
    /// A replica does all that is due.
    Work(usize, End),
    /// A replica restarts, calls `run_due` and stops. None of its runs hangs.
    RunDue(usize, End),
    /// A replica restarts with this schedule.
    Deploy(usize, Schedule),
    /// A replica's list has this schedule from its next reload.
    Edit(usize, Schedule),
    /// A replica's list has a `delay` of this many minutes from its next reload.
    Delay(usize, u32),
    /// Whether a replica lists a tenant.
    List(usize, usize, bool),
    /// Every replica lists a tenant, with `starts` set to now.
    Return(usize),
    Pause(usize, bool),
    /// Of the job on all its leases: by this name if they all know it, or else by the first.
    PauseJob(&'static str),
    ResumeJob,
    /// Of all that is listed, or of the nth row's first key if that is much.
    Retry(usize),
    /// Of all required work that is failing.
    RetryFailing,
    /// Of a tenant's work, or with 2 of all.
    DismissAll(usize),
    Trigger(usize),
    /// Of the key that was the nth latest to be run or listed.
    Rerun(usize, usize),
    /// As `Rerun`, and deletes its step records.
    RerunAfresh(usize, usize),
    /// A retry with the key of the nth latest dismissal.
    Continue(usize),
    /// Of whichever key matches the hour that began this many hours ago.
    RerunHour(usize, u32),
    /// Of the nth row that is listed.
    Dismiss(usize, usize),
    /// Of the nth unit of a tenant that is waiting or running.
    Cancel(usize, usize),
    Retire(usize),
    Prune,
    /// A replica restarts with this name. With a `Deploy`, its schedule changes too.
    Rename(usize, &'static str),
    /// `fence retire --job NAME`, whether or not a replica still has that name.
    RetireName(&'static str),
    /// `fence retire --prefix`, for all tenants.
    RetireAll,
    /// Every replica restarts with `required = false`, or with its first options again.
    Optional(bool),
    /// A second service runs its own job on the same leases, with some of the same work keys.
    Export(End),
}

impl Op {
    pub fn is_rename(&self) -> bool {
        matches!(self, Self::Rename(_, name) if *name != NAMES[0])
    }

    /// The same event for a job that keeps its first name.
    pub fn without_rename(&self) -> Self {
        match *self {
            Self::Rename(replica, _) => Self::Rename(replica, NAMES[0]),
            Self::PauseJob(_) => Self::PauseJob(NAMES[0]),
            Self::RetireName(_) => Self::Wait(0),
            other => other,
        }
    }
}

impl Setup {
    pub fn is_required(self) -> bool {
        self.required.unwrap_or(self.catch_up > 0)
    }
}

fn schedule(rng: &mut Rng) -> Schedule {
    let expressions = [
        "0 2 * * *",
        "0 3 * * *",
        "30 2 * * *",
        "0 15 * * *",
        "0 2,14 * * *",
        "0 */4 * * *",
        "0 2 * * MON",
    ];
    let zones = ["UTC", "UTC", "Europe/Berlin", "America/New_York", "Asia/Tokyo"];
    match rng.u8(..8) {
        0 => Schedule::Every(24, rng.u32(..24)),
        1 => Schedule::Every(rng.choice([6, 12, 48]).unwrap(), rng.u32(..6)),
        2 if rng.bool() => Schedule::Cron("0 * * * *", rng.choice(zones).unwrap()),
        _ => Schedule::Cron(rng.choice(expressions).unwrap(), rng.choice(zones).unwrap()),
    }
}

pub fn random(rng: &mut Rng) -> (Setup, Vec<Op>) {
    // Few schedules, so that edits are often rollbacks.
    let schedules = [(); 3].map(|()| schedule(rng));
    let has_renames = rng.bool();
    // The comparison of effects ends at the first run that hangs.
    let has_hangs = if has_renames { rng.u8(..3) == 0 } else { rng.u8(..4) > 0 };
    let setup = Setup {
        schedule: schedules[0],
        catch_up: rng.choice([0, 0, 1, 3]).unwrap(),
        max_attempts: rng.choice([1, 2, 9]).unwrap(),
        required: rng.choice([None, None, Some(true), Some(true), Some(false)]).unwrap(),
        has_history: rng.bool(),
        has_generations: rng.u8(..4) == 0,
        has_steps: rng.u8(..3) == 0,
        concurrency: if has_hangs { 1 } else { rng.usize(2..=4) },
    };
    let has_second_service = !has_renames && rng.bool();
    let mut ops = Vec::new();
    for _ in 0..rng.u8(4..14) {
        if has_renames && rng.u8(..5) < 2 {
            ops.extend(release(rng, schedules));
        }
        if setup.has_steps && rng.u8(..3) == 0 {
            ops.extend(dismissal(rng));
        } else {
            ops.extend(event(rng, schedules));
        }
        ops.extend(change(rng, setup));
        let minutes = rng.choice([0, 10, 70, 300, 780, 1440, 1440, 1440, 3000, 12_000]).unwrap();
        ops.extend((minutes > 0).then_some(Op::Wait(minutes)));
        if has_second_service && rng.bool() {
            ops.push(Op::Export(rng.choice([End::Succeeds, End::Fails]).unwrap()));
        }
        let end = match rng.u8(..17) {
            0..4 => End::Fails,
            4 if has_hangs => End::Crashes,
            5 if has_hangs => End::ShutsDown,
            6 if has_hangs && setup.has_generations => End::IsSuperseded,
            7..9 if setup.has_steps => End::Fails,
            9 => End::GivesUp,
            10..12 => End::Postpones,
            12 if has_hangs => End::IsPaused,
            13 if has_hangs => End::IsCancelled,
            _ => End::Succeeds,
        };
        let returns = matches!(end, End::Succeeds | End::Fails | End::GivesUp | End::Postpones);
        let work = if returns && rng.u8(..4) == 0 { Op::RunDue } else { Op::Work };
        ops.extend((rng.u8(..5) > 0).then(|| work(rng.usize(..REPLICAS), end)));
    }
    (setup, ops)
}

/// A random history of a delayed job. Some delays are longer than most periods.
pub fn random_with_delays(rng: &mut Rng) -> (Setup, Vec<Op>) {
    let delays = [5, 180, 180, 1440, 2000, 6480];
    let (setup, undelayed) = random(rng);
    let first = rng.choice(delays).unwrap();
    let mut ops = Vec::from_iter((0..REPLICAS).map(|replica| Op::Delay(replica, first)));
    for op in undelayed {
        ops.push(op);
        let minutes = if rng.u8(..4) == 0 { 0 } else { rng.choice(delays).unwrap() };
        match rng.u8(..25) {
            0 => ops.push(Op::Delay(rng.usize(..REPLICAS), minutes)),
            1 => ops.extend((0..REPLICAS).map(|replica| Op::Delay(replica, minutes))),
            _ => {}
        }
    }
    (setup, ops)
}

/// A random history of a required job, with stretches in which the same thing happens every few
/// hours. Most have long periods, so that no later one reports the work.
pub fn random_with_stalls(rng: &mut Rng) -> (Setup, Vec<Op>) {
    let (random_setup, events) =
        if rng.u8(..4) == 0 { random_with_delays(rng) } else { random(rng) };
    let weekly = Schedule::Cron("0 2 * * MON", "UTC");
    let setup = Setup {
        schedule: rng.choice([weekly, weekly, random_setup.schedule]).unwrap(),
        max_attempts: rng.choice([2, 9, UNLIMITED, UNLIMITED]).unwrap(),
        required: Some(true),
        concurrency: 1,
        ..random_setup
    };
    let mut ops = vec![Op::Wait(2 * 1440)];
    for op in events.into_iter().filter(|op| !op.is_rename()) {
        if matches!(op, Op::Work(..)) && rng.u8(..3) == 0 {
            ops.extend(stall(rng));
        }
        ops.push(op);
    }
    (setup, ops)
}

fn stall(rng: &mut Rng) -> Vec<Op> {
    let tenant = rng.usize(..TENANTS);
    let ends = [End::Postpones, End::ShutsDown, End::Crashes, End::Fails, End::IsPaused];
    let work = Op::Work(rng.usize(..REPLICAS), rng.choice(ends).unwrap());
    let actions = [Op::Wait(0), Op::RetryFailing, Op::Trigger(tenant), Op::Pause(tenant, true)];
    let round = [Op::Wait(rng.u32(400..700)), work, rng.choice(actions).unwrap()];
    [round.repeat(4), vec![Op::Pause(tenant, false)]].concat()
}

fn event(rng: &mut Rng, schedules: [Schedule; 3]) -> Option<Op> {
    let (replica, tenant) = (rng.usize(..REPLICAS), rng.usize(..TENANTS));
    Some(match rng.u8(..28) {
        0..3 => Op::Deploy(replica, rng.choice(schedules).unwrap()),
        3..5 => Op::Edit(replica, rng.choice(schedules).unwrap()),
        5..7 => Op::List(replica, tenant, rng.u8(..3) == 0),
        7 => Op::Return(tenant),
        8 => Op::Pause(tenant, rng.bool()),
        9..11 => Op::Trigger(tenant),
        11..13 => Op::Rerun(tenant, rng.usize(..4)),
        13 => Op::RerunHour(tenant, rng.u32(..48)),
        14 => Op::Dismiss(tenant, rng.usize(..3)),
        15 => Op::Retire(tenant),
        16 => Op::Prune,
        17 => Op::PauseJob(rng.choice(NAMES).unwrap()),
        18..21 => Op::Retry(rng.usize(..3)),
        21 => Op::DismissAll(rng.usize(..=TENANTS)),
        22 => Op::ResumeJob,
        23..25 => Op::Cancel(tenant, rng.usize(..2)),
        _ => return None,
    })
}

/// A change that must not lose a required period.
fn change(rng: &mut Rng, setup: Setup) -> Option<Op> {
    Some(match rng.u8(..20) {
        0..3 if setup.is_required() => Op::Optional(rng.u8(..3) > 0),
        3 => Op::RetireName(NAMES[0]),
        4 if rng.bool() => Op::RetireAll,
        _ => return None,
    })
}

/// Release n has the nth name and the nth schedule, so an earlier one rolls both back.
fn release(rng: &mut Rng, schedules: [Schedule; 3]) -> Vec<Op> {
    let (nth, has_edit) = (rng.usize(..NAMES.len()), rng.bool());
    let mut ops = Vec::new();
    if rng.u8(..4) == 0 {
        let tenant = rng.usize(..TENANTS);
        ops.extend((0..REPLICAS).map(|replica| Op::List(replica, tenant, false)));
    }
    let (first, is_canary) = (rng.usize(..REPLICAS), rng.u8(..3) == 0);
    for replica in (0..REPLICAS).filter(|it| !is_canary || *it == first) {
        ops.push(Op::Rename(replica, NAMES[nth]));
        ops.extend(has_edit.then_some(Op::Deploy(replica, schedules[nth])));
    }
    // Before or after the release has run.
    ops.extend(rng.bool().then_some(Op::Work(first, End::Succeeds)));
    let other = NAMES[(nth + rng.usize(1..NAMES.len())) % NAMES.len()];
    ops.extend((rng.u8(..3) == 0).then_some(Op::RetireName(other)));
    ops
}

/// A dismissal, and an attempt to start its work again.
fn dismissal(rng: &mut Rng) -> [Op; 2] {
    let (tenant, nth) = (rng.usize(..TENANTS), rng.usize(..3));
    let again = [
        Op::Rerun(tenant, nth),
        Op::RerunAfresh(tenant, nth),
        Op::Continue(nth),
        Op::Trigger(tenant),
    ];
    [Op::DismissAll(TENANTS), rng.choice(again).unwrap()]
}
