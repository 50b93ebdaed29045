//! Format 6 writes a random history, and the working tree imports it and continues.

use fastrand::Rng;

use crate::{
    protocol::{Action, Command, End, Job, Kind},
    service::Service,
    world::{DAY, HOUR, MINUTE, World, job, rows, text},
};

const TENANTS: usize = 8;
const MOST_ROUNDS: usize = 25;

struct History<'a> {
    world: &'a mut World,
    rng: Rng,
    old: Service,
    /// The jobs that have left their list.
    absent: Vec<Job>,
}

fn schedule(rng: &mut Rng) -> Kind {
    match rng.u8(..4) {
        0 => Kind::Cron("30 2 * * *".into()),
        1 => Kind::Cron("15 */8 * * *".into()),
        2 => Kind::EveryHours(10),
        _ => Kind::EveryHours(24),
    }
}

pub fn hand_over(world: &mut World, seed: u64) {
    let mut rng = Rng::with_seed(seed);
    for tenant in 0..TENANTS {
        let job = Job {
            name: format!("bill-{tenant}"),
            catch_up: rng.u32(..4),
            max_attempts: rng.u32(1..4),
            has_step: rng.bool(),
            ..job(&format!("t{tenant}"), schedule(&mut rng))
        };
        if tenant == 0 {
            let (name, kind) = ("report".into(), Kind::Cron("5 12 * * *".into()));
            world.jobs.push(Job { name, kind, catch_up: 0, has_step: false, ..job.clone() });
        }
        world.jobs.push(job);
    }
    let mut history = History { old: world.start(6), world, rng, absent: Vec::new() };
    history.world.work(&mut history.old);
    for _ in 0..history.rng.usize(5..=MOST_ROUNDS) {
        history.play_round();
    }
    let History { world, absent, .. } = history;
    world.assert_nothing_repeats();
    let mut new = world.upgrade();
    // The lease of a crashed run expires.
    world.pass(HOUR);
    world.jobs.extend(absent);
    world.assert_recovers(&mut new);
}

impl History<'_> {
    fn play_round(&mut self) {
        self.wait();
        self.choose_ends();
        self.world.work(&mut self.old);
        for _ in 0..self.rng.usize(..6) {
            self.change();
        }
        if self.rng.u8(..4) == 0 {
            self.wait();
        }
    }

    fn wait(&mut self) {
        let waits = [MINUTE, 10 * MINUTE, 40 * MINUTE, 7 * HOUR, 7 * HOUR, DAY, 2 * DAY];
        self.world.pass(self.rng.choice(waits).unwrap());
    }

    fn choose_ends(&mut self) {
        for job in &mut self.world.jobs {
            job.end = match self.rng.u8(..30) {
                0 => End::Holds,
                1..10 => End::Fails,
                _ => End::Succeeds,
            };
        }
    }

    /// An action of an operator, which may be rejected, or a change for the next round.
    fn change(&mut self) {
        let Self { world, rng, old, absent } = self;
        let at = rng.usize(..world.jobs.len());
        let Job { mut lease, name, kind, .. } = world.jobs[at].clone();
        let is_bill = name != "report" && !matches!(kind, Kind::Once(_));
        // Format 6 can bill twice if one job is both edited and renamed.
        let is_renamed = lease.ends_with(['1', '2', '3']);
        let action = match rng.u8(..16) {
            0 => Action::Pause,
            1 | 2 => Action::Resume,
            3 => Action::Trigger { job: Some(name) },
            4 => {
                let keys = format!(
                    "SELECT work_key FROM effects WHERE lease = '{lease}' AND job = '{name}'
                       AND period_end > 0 ORDER BY period_end"
                );
                let Some(mut row) = rng.choice(world.sql(&keys)) else { return };
                Action::Rerun { job: Some(name), key: row.remove(0) }
            }
            choice @ 5..9 => {
                let Some(row) = rng.choice(rows(old.call(Command::Unfinished))) else { return };
                let key = text(&row["work_key"]);
                lease = text(&row["lease"]);
                if choice < 7 { Action::Retry { key } } else { Action::Dismiss { key } }
            }
            9 if world.jobs.len() > 4 => {
                absent.push(world.jobs.remove(at));
                if rng.bool() {
                    return;
                }
                Action::Retire
            }
            10 => return world.jobs.extend(absent.pop()),
            11 => {
                let lease = format!("once-{}", world.now());
                let (max_attempts, has_step) = (rng.u32(1..4), rng.bool());
                let once = job(&lease, Kind::Once("payout".into()));
                world.jobs.push(Job { name: "pay".into(), max_attempts, has_step, ..once });
                return world.pass(1);
            }
            12..15 if is_bill && is_renamed => {
                let other = name.strip_suffix("-new").map_or(format!("{name}-new"), str::to_owned);
                world.jobs[at].name = other;
                old.call(Command::Start { migrate: true });
                world.work(old);
                match rng.u8(..3) {
                    0 => return,
                    1 => return drop(old.try_call(&Command::RetireName(name))),
                    _ => Action::RetireJob(name),
                }
            }
            12..15 if is_bill => return world.jobs[at].kind = schedule(rng),
            _ => return drop(old.call(Command::Start { migrate: true })),
        };
        _ = world.try_act(old, &lease, action);
    }
}
