//! What can happen to two replicas that bill two tenants.

use fastrand::Rng;

pub const REPLICAS: usize = 2;
pub const TENANTS: usize = 2;
pub const NAMES: [&str; 3] = ["bill", "invoice", "charge"];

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
}

/// The first number is a replica or a tenant.
#[derive(Clone, Copy, Debug)]
pub enum Op {
    /// Minutes pass, in which no replica acts.
    Wait(u32),
    /// A replica does all that is due.
    Work(usize, End),
    /// A replica restarts with this schedule.
    Deploy(usize, Schedule),
    /// A replica's list has this schedule from its next reload.
    Edit(usize, Schedule),
    /// Whether a replica lists a tenant.
    List(usize, usize, bool),
    /// Every replica lists a tenant, with `starts` set to now.
    Return(usize),
    Pause(usize, bool),
    /// Of the job on all its leases.
    PauseJob(bool),
    /// Of all that is listed, or of the nth row's first key if that is much.
    Retry(usize),
    /// Of a tenant's work, or with 2 of all.
    DismissAll(usize),
    Trigger(usize),
    /// Of the key that was the nth latest to be run or listed.
    Rerun(usize, usize),
    /// Of whichever key matches the hour that began this many hours ago.
    RerunHour(usize, u32),
    /// Of the nth row that is listed.
    Dismiss(usize, usize),
    Retire(usize),
    Prune,
    /// The job has this name from the next deploy that keeps its schedule.
    Rename(&'static str),
    RetireFormerNames,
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
    let setup = Setup {
        schedule: schedules[0],
        catch_up: rng.choice([0, 0, 1, 3]).unwrap(),
        max_attempts: rng.choice([1, 2, 9]).unwrap(),
        required: rng.choice([None, None, Some(true), Some(true), Some(false)]).unwrap(),
        has_history: rng.bool(),
        has_generations: rng.u8(..4) == 0,
    };
    let (mut ops, kinds) = (Vec::new(), if rng.bool() { 25 } else { 37 });
    for _ in 0..rng.u8(4..14) {
        let (replica, tenant) = (rng.usize(..REPLICAS), rng.usize(..TENANTS));
        ops.extend(match rng.u8(..kinds) {
            0..3 | 25..28 => Some(Op::Deploy(replica, rng.choice(schedules).unwrap())),
            3..5 => Some(Op::Edit(replica, rng.choice(schedules).unwrap())),
            5..7 => Some(Op::List(replica, tenant, rng.u8(..3) == 0)),
            7 => Some(Op::Return(tenant)),
            8 => Some(Op::Pause(tenant, rng.bool())),
            9..11 => Some(Op::Trigger(tenant)),
            11..13 => Some(Op::Rerun(tenant, rng.usize(..4))),
            13 => Some(Op::RerunHour(tenant, rng.u32(..48))),
            14 => Some(Op::Dismiss(tenant, rng.usize(..3))),
            15 => Some(Op::Retire(tenant)),
            16 => Some(Op::Prune),
            17 => Some(Op::PauseJob(rng.u8(..3) > 0)),
            18..21 => Some(Op::Retry(rng.usize(..3))),
            21 => Some(Op::DismissAll(rng.usize(..=TENANTS))),
            28..35 => Some(Op::Rename(rng.choice(NAMES).unwrap())),
            35..37 => Some(Op::RetireFormerNames),
            _ => None,
        });
        let minutes = rng.choice([0, 10, 70, 300, 780, 1440, 1440, 1440, 3000, 12_000]).unwrap();
        ops.extend((minutes > 0).then_some(Op::Wait(minutes)));
        let end = match rng.u8(..12) {
            0..4 => End::Fails,
            4 => End::Crashes,
            5 => End::ShutsDown,
            6 if setup.has_generations => End::IsSuperseded,
            _ => End::Succeeds,
        };
        ops.extend((rng.u8(..5) > 0).then(|| Op::Work(rng.usize(..REPLICAS), end)));
    }
    (setup, ops)
}
