//! In random histories, a required period that has been due for a day without progress is done or
//! dismissed, fails the check, or has the age for which `examples/alerts.yml` opens a ticket.

use fence_runtime::admin::Selector;
use fence_tests::{conformance, rounds, seeded_rng};

use crate::{
    assert_holds,
    checker::{Facts, Period, ensure, has_time, show},
    clock::Settable,
    history::{self, End, NAMES, Op, Schedule, Setup, TENANTS, UNLIMITED},
    second_service::EXPORT,
    world::World,
};

conformance! { on sqlite, postgres, mysql, mariadb: late_work_is_never_silent }

mod known_causes {
    use super::*;

    conformance! { on sqlite: only_the_age_shows_these_histories }
}

const DAY: i64 = 86_400;

/// What monitoring shows of one tenant after an operation.
#[derive(Clone, Debug)]
pub struct Signals {
    tenant: usize,
    at: i64,
    pages: bool,
    /// In seconds.
    age: i64,
    /// Nothing becomes due while the job is retired.
    is_retired: bool,
    /// A replica has another schedule than the database, which knows none of its periods yet.
    has_unstored_schedule: bool,
    /// The longest `delay` that a replica has, in seconds.
    delay: i64,
    /// How many runs and dismissals there have been.
    runs: usize,
    dismissals: usize,
}

impl<D: Settable> World<D> {
    pub async fn note_signals(&self) {
        for tenant in 0..TENANTS {
            let selector = Selector::all().lease(&self.lease(tenant));
            let page = self.admin().jobs(&selector).await.unwrap();
            let mut jobs = page.jobs.iter().filter(|it| it.leases > 0 && it.job.is_some());
            let job = jobs.find(|it| it.job.as_deref() != Some(EXPORT)).unwrap();
            let age = page.oldest_work_age(job).as_secs().cast_signed();
            let at = self.now();
            let schedule = format!(
                "SELECT schedule FROM fenced_job_schedules \
                 WHERE lease_name = '{}' AND job <> '{EXPORT}'",
                self.lease(tenant)
            );
            let schedule = self.db.text(schedule).await.unwrap();
            self.stage(|stage| {
                stage.facts.signals.push(Signals {
                    tenant,
                    at,
                    pages: job.health.needs_operator(),
                    age,
                    is_retired: job.is_retired(),
                    has_unstored_schedule: stage.schedules.iter().any(|it| it.text() != schedule),
                    delay: i64::from(stage.delays.into_iter().max().unwrap()) * 60,
                    runs: stage.facts.runs.len(),
                    dismissals: stage.facts.dismissed.len(),
                });
            });
        }
    }
}

impl Facts {
    /// The periods that the whole history reveals, and that were late at the time of `signals`.
    fn late_periods(&self, signals: &Signals) -> Vec<Period> {
        let Signals { tenant, at, .. } = *signals;
        let delay = self.signals.iter().map(|it| it.delay).max().unwrap_or(0);
        let earlier = || self.runs[..signals.runs].iter().filter(|it| it.tenant == tenant);
        let is_settled = |period: Period| {
            let mut runs = earlier().filter(|run| run.period == Some(period));
            let mut dismissed = self.dismissed[..signals.dismissals].iter();
            runs.any(|run| run.end == End::Succeeds || (run.has_debited && run.at >= at - DAY))
                || dismissed.any(|it| it.tenant == tenant && contains(it.period, period))
        };
        let run = self.runs.iter().filter(|it| it.tenant == tenant).filter_map(|it| it.period);
        let listed = self.ever_listed.iter().filter(|it| it.tenant == tenant && it.count == 1);
        let has_run = |period: &Period| earlier().any(|run| run.period == Some(*period));
        let periods = run.chain(listed.map(|it| it.period));
        let periods = periods.filter(|it| !signals.has_unstored_schedule || has_run(it));
        let required = periods.filter(|it| it.0 < it.1 && !has_time(&self.optional, tenant, it.0));
        required.filter(|it| it.1 + delay + DAY < at && !is_settled(*it)).collect()
    }

    /// The signals that must report late work, each with the first such period.
    fn signals_of_late_work(&self) -> impl Iterator<Item = (&Signals, Period)> {
        let active = self.signals.iter().filter(|it| !it.is_retired);
        active.filter_map(|signals| Some((signals, self.late_periods(signals).pop()?)))
    }

    pub fn check_signals(&self) -> Result<(), String> {
        for (signals, period) in self.signals_of_late_work() {
            let is_reported = signals.pages || signals.age > DAY;
            ensure!(is_reported, "{} is late, but has only {signals:?}", show(period));
        }
        Ok(())
    }

    fn count_tickets_without_a_page(&self, tenant: usize) -> usize {
        self.signals_of_late_work().filter(|(it, _)| it.tenant == tenant && !it.pages).count()
    }
}

fn contains(outer: Period, inner: Period) -> bool {
    outer.0 <= inner.0 && inner.1 <= outer.1
}

async fn late_work_is_never_silent<D: Settable>(db: D) {
    let mut world = World::new(db).await;
    world.notes_signals = true;
    let mut rng = seeded_rng();
    let mut tickets = 0;
    for _ in 0..rounds().div_ceil(if D::NAME == "sqlite" { 4 } else { 20 }) {
        let (setup, ops) = history::random_with_stalls(&mut rng);
        let facts = assert_holds(&mut world, setup, &ops).await;
        assert!(facts.signals.len() >= ops.len());
        tickets += (0..TENANTS).map(|it| facts.count_tickets_without_a_page(it)).sum::<usize>();
    }
    println!("only the age has shown late work {tickets} times");
}

async fn only_the_age_shows_these_histories<D: Settable>(db: D) {
    let mut world = World::new(db).await;
    world.notes_signals = true;
    let setup = Setup {
        schedule: Schedule::Cron("0 2 * * MON", "UTC"),
        catch_up: 0,
        max_attempts: UNLIMITED,
        required: Some(true),
        has_history: false,
        has_generations: false,
        has_steps: false,
        concurrency: 1,
    };
    let with_steps = Setup { has_steps: true, ..setup };
    let every_eight_hours = |ops: &[Op]| [&[Op::Wait(480)], ops].concat().repeat(5);
    let histories = [
        (setup, every_eight_hours(&[Op::Work(0, End::Postpones)])),
        (setup, every_eight_hours(&[Op::Work(0, End::ShutsDown)])),
        (with_steps, every_eight_hours(&[Op::Work(0, End::ShutsDown)])),
        (with_steps, every_eight_hours(&[Op::Work(0, End::Fails), Op::RetryFailing])),
        (setup, vec![Op::PauseJob(NAMES[0]), Op::Wait(2000)]),
    ];
    for (setup, ops) in histories {
        // The first period is due after two days. With one slot, chance would decide whose run
        // hangs, so the second tenant is paused.
        let ops = [vec![Op::Pause(1, true), Op::Wait(2 * 1440 + 90)], ops].concat();
        let facts = assert_holds(&mut world, setup, &ops).await;
        assert!(facts.count_tickets_without_a_page(0) > 0, "{ops:?}");
    }
}
