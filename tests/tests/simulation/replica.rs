//! The scheduler of a replica in a history, and its job.

use std::{
    future::{pending, ready},
    sync::atomic::Ordering::SeqCst,
    time::{Duration, SystemTime},
};

use fence_runtime::{Scheduler, Work};
use fence_tests::{
    jobs::{Job, job},
    parked::HOUR,
};

use crate::{
    checker::{Facts, POSTPONEMENT, Run},
    clock::Settable,
    history::{End, NAMES, REPLICAS, Schedule, Setup, TENANTS, UNLIMITED},
    world::{World, seconds},
};

const BACKOFF: Duration = Duration::from_secs(300);

/// What the jobs and lists of all replicas read and write.
pub struct Stage {
    pub setup: Setup,
    pub name: String,
    pub schedules: [Schedule; REPLICAS],
    /// In minutes.
    pub delays: [u32; REPLICAS],
    pub lists: [[bool; TENANTS]; REPLICAS],
    pub starts: [Option<SystemTime>; TENANTS],
    pub names: [&'static str; REPLICAS],
    /// Whether each replica's job has the earlier names in `renamed_from`.
    pub declares: [bool; REPLICAS],
    /// The job has `required = false` for now.
    pub is_optional: bool,
    /// The history is played twice, so the health after each operation is noted too.
    pub is_compared: bool,
    pub generation: i64,
    pub end: End,
    pub paused_names: Vec<&'static str>,
    pub facts: Facts,
}

impl Schedule {
    fn work(self) -> Work {
        match self {
            Self::Cron(expression, zone) => Work::cron(expression, zone),
            Self::Every(period, offset) => Work::every(HOUR * period, HOUR * offset),
        }
    }

    /// As the status shows it.
    pub fn text(self) -> String {
        let hours = |it| if it % 24 == 0 { format!("{}d", it / 24) } else { format!("{it}h") };
        match self {
            Self::Cron(expression, zone) => format!("{expression} {zone}"),
            Self::Every(period, 0) => format!("every {}", hours(period)),
            Self::Every(period, offset) => format!("every {} offset {offset}h", hours(period)),
        }
    }
}

impl<D: Settable> World<D> {
    /// The number of leases that know this name.
    pub async fn bound(&self, name: &str) -> usize {
        let count = format!("SELECT count(*) FROM fenced_job_names WHERE job = '{name}'");
        self.db.int(count).await.try_into().unwrap()
    }

    /// A release has `renamed_from` only where the manual requires it: no lease knows its name, and
    /// it changes the schedule.
    pub async fn declare_rename(&self, replica: usize) {
        let (name, schedule) = self.stage(|it| (it.names[replica], it.schedules[replica].text()));
        let edited =
            format!("SELECT count(*) FROM fenced_job_schedules WHERE schedule <> '{schedule}'");
        if name != NAMES[0] && self.bound(name).await == 0 && self.db.int(edited).await > 0 {
            self.stage(|it| it.declares[replica] = true);
        }
    }

    pub fn scheduler(&self, replica: usize) -> Scheduler<'static, D::Db> {
        let (stage, listing) = (self.stage.clone(), self.stage.clone());
        let (now, hangs, generation) = (self.now.clone(), self.hangs.clone(), self.generation);
        // As from a table, a replica learns of an edit at its next reload.
        let list = move || {
            let stage = listing.lock().unwrap();
            let Stage { lists, schedules, starts, delays, .. } = stage.as_ref().unwrap();
            let tenants = (0..TENANTS).filter(|tenant| lists[replica][*tenant]);
            ready(anyhow::Ok(Vec::from_iter(
                tenants.map(|it| (it, schedules[replica], starts[it], delays[replica])),
            )))
        };
        let bill =
            move |(tenant, schedule, starts, delay): (usize, Schedule, Option<SystemTime>, u32)| {
                let delay = Duration::from_mins(delay.into());
                let read = |it: &Stage| {
                    (it.setup, it.name.clone(), it.names[replica], it.declares[replica])
                };
                let (setup, name, job_name, declares) =
                    stage.lock().unwrap().as_ref().map(read).unwrap();
                let is_optional = stage.lock().unwrap().as_ref().unwrap().is_optional;
                let required = if is_optional { Some(false) } else { setup.required };
                let (stage, now, hangs) = (stage.clone(), now.clone(), hangs.clone());
                let job: Job<'static, D::Db, (), anyhow::Error> =
                    job(format!("{name}:{tenant}"), move |ctx| {
                        Box::pin(async move {
                            let period = ctx
                                .period()
                                .ok()
                                .map(|it| (seconds(it.previous()), seconds(it.at())));
                            let (key, attempt) =
                                (ctx.work_key().unwrap().to_owned(), ctx.attempt().unwrap());
                            // A superseded replica may start another run, which will not commit.
                            if stage.lock().unwrap().as_ref().unwrap().generation > generation {
                                pending::<()>().await;
                            }
                            let mut has_debited = false;
                            if setup.has_steps {
                                let debit = ctx.step("debit", async |_| {
                                    has_debited = true;
                                    anyhow::Ok(())
                                });
                                debit.await?;
                            }
                            let at = now.load(SeqCst);
                            let end = stage.lock().unwrap().as_mut().map(|it| {
                                let end = it.end;
                                let run = Run {
                                    tenant,
                                    key,
                                    period,
                                    attempt,
                                    at,
                                    delay,
                                    end,
                                    has_debited,
                                };
                                it.facts.runs.push(run);
                                end
                            });
                            match end.unwrap() {
                                End::Succeeds if tenant == 0 => {
                                    ctx.complete(async |_| Ok(())).await
                                }
                                End::Succeeds => Ok(()),
                                End::Fails => anyhow::bail!("the bank is closed"),
                                End::GivesUp => {
                                    Err(ctx.give_up(anyhow::anyhow!("no such account")))
                                }
                                End::Postpones => Err(ctx.postpone(POSTPONEMENT).into()),
                                End::IsPaused => {
                                    hangs.notify_one();
                                    ctx.stopping().await;
                                    anyhow::bail!("stopped")
                                }
                                _ => {
                                    hangs.notify_one();
                                    pending().await
                                }
                            }
                        })
                    });
                let mut work = schedule.work().catch_up(setup.catch_up);
                if setup.max_attempts != UNLIMITED {
                    work = work.max_attempts(setup.max_attempts);
                }
                let work =
                    required.into_iter().fold(work.starts(starts).delay(delay), Work::required);
                let former = NAMES.into_iter().take_while(|it| declares && *it != job_name);
                let work = former.fold(work, |work, name| work.renamed_from(name));
                let job = job.work(work.name(job_name).backoff(BACKOFF, BACKOFF));
                if setup.has_generations { job.generation(generation) } else { job }
            };
        let concurrency = self.stage(|it| it.setup.concurrency);
        let scheduler =
            self.fence_of(replica).scheduler().concurrency(concurrency).each(list, bill);
        scheduler.poll_interval(Duration::from_millis(200)).reload_interval(Duration::ZERO)
    }
}
