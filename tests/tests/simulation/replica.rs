//! The scheduler of a replica in a history, and its job.

use std::{
    future::{pending, ready},
    sync::atomic::Ordering::SeqCst,
    time::{Duration, SystemTime},
};

use fence_runtime::{Stepped, Work};
use fence_tests::jobs::{Job, job};

use crate::{
    checker::{Facts, Run},
    clock::Settable,
    history::{End, REPLICAS, Schedule, Setup, TENANTS},
    world::{World, seconds},
};

const BACKOFF: Duration = Duration::from_secs(300);

/// What the jobs and lists of all replicas read and write.
pub struct Stage {
    pub setup: Setup,
    pub name: String,
    pub schedules: [Schedule; REPLICAS],
    pub lists: [[bool; TENANTS]; REPLICAS],
    pub starts: [Option<SystemTime>; TENANTS],
    pub names: [&'static str; TENANTS],
    pub next_name: &'static str,
    pub end: End,
    pub is_paused: bool,
    pub facts: Facts,
}

impl<D: Settable> World<D> {
    pub fn start(&self, replica: usize) -> Stepped<'static, D::Db> {
        let (stage, listing) = (self.stage.clone(), self.stage.clone());
        let (now, hangs, generation) = (self.now.clone(), self.hangs.clone(), self.generation);
        // As from a table, a replica learns of an edit at its next reload.
        let list = move || {
            let stage = listing.lock().unwrap();
            let Stage { lists, schedules, starts, .. } = stage.as_ref().unwrap();
            let tenants = (0..TENANTS).filter(|tenant| lists[replica][*tenant]);
            ready(anyhow::Ok(Vec::from_iter(
                tenants.map(|it| (it, schedules[replica], starts[it])),
            )))
        };
        let bill = move |(tenant, schedule, starts): (usize, Schedule, Option<SystemTime>)| {
            let read = |it: &Stage| (it.setup, it.name.clone(), it.names[tenant]);
            let (setup, name, job_name) = stage.lock().unwrap().as_ref().map(read).unwrap();
            let (stage, now, hangs) = (stage.clone(), now.clone(), hangs.clone());
            let job: Job<'static, D::Db, (), anyhow::Error> =
                job(format!("{name}:{tenant}"), move |ctx| {
                    Box::pin(async move {
                        let period =
                            ctx.period().ok().map(|it| (seconds(it.previous()), seconds(it.at())));
                        let (key, attempt) =
                            (ctx.work_key().unwrap().to_owned(), ctx.attempt().unwrap());
                        let end =
                            stage.lock().unwrap().as_mut().map(|Stage { end, facts, .. }| {
                                facts.runs.push(Run {
                                    tenant,
                                    key,
                                    period,
                                    attempt,
                                    at: now.load(SeqCst),
                                    end: *end,
                                });
                                *end
                            });
                        match end.unwrap() {
                            End::Succeeds if tenant == 0 => ctx.complete(async |_| Ok(())).await,
                            End::Succeeds => Ok(()),
                            End::Fails => anyhow::bail!("the bank is closed"),
                            _ => {
                                hangs.notify_one();
                                pending().await
                            }
                        }
                    })
                });
            let work = schedule.work().catch_up(setup.catch_up).max_attempts(setup.max_attempts);
            let work = setup.required.into_iter().fold(work.starts(starts), Work::required);
            let job = job.work(work.name(job_name).backoff(BACKOFF, BACKOFF));
            if setup.has_generations { job.generation(generation) } else { job }
        };
        let scheduler = self.fence_of(replica).scheduler().concurrency(1).each(list, bill);
        scheduler
            .poll_interval(Duration::from_millis(200))
            .reload_interval(Duration::ZERO)
            .stepped()
    }
}
