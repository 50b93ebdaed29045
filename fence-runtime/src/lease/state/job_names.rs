//! Detects jobs on one lease that would mistake each other's stored state for their own.

use std::sync::Arc;

use crate::base::model::{schedule::Schedule, work::Policy};

/// How many replaced definitions of a job are remembered.
const REPLACED_KEPT: usize = 32;
/// The path of a job that a scheduler has listed, and not yet planned.
const ONLY_LISTED: &str = "\n";

/// The jobs of one lease that have a schedule or a retry policy.
#[derive(Default)]
pub(super) struct JobNames(Vec<Named>);

struct Named {
    name: Arc<str>,
    current: Definition,
    replaced: Vec<&'static str>,
    /// Two paths that use this name at the same time.
    clash: Option<Box<[&'static str; 2]>>,
}

struct Definition {
    path: &'static str,
    schedule: Option<Schedule>,
}

impl Definition {
    fn text(&self) -> Option<&str> {
        self.schedule.as_ref().map(Schedule::text)
    }
}

impl JobNames {
    /// Fails if another job has this name.
    pub(super) fn check(&mut self, policy: &Policy, path: &'static str) -> Result<(), String> {
        let new = Definition { path, schedule: policy.schedule.clone() };
        let own = self.0.iter().position(|job| job.name == policy.job);
        if own.is_none_or(|own| self.0[own].current.text() != new.text())
            && let Some(message) = self.shared_key(policy)
        {
            // Frees its former times, so that two jobs can swap schedules.
            if let Some(own) = own {
                self.0[own].current.schedule = None;
            }
            return Err(message);
        }
        let Some(job) = own.map(|own| &mut self.0[own]) else {
            self.0.reserve_exact(1);
            let name = policy.job.clone();
            self.0.push(Named { name, current: new, replaced: Vec::new(), clash: None });
            return Ok(());
        };
        let old = std::mem::replace(&mut job.current, new);
        if job.clash.is_none() && old.path != ONLY_LISTED && old.path != path {
            if job.replaced.contains(&path) {
                job.clash = Some(Box::new([path, old.path]));
            }
            job.replaced.truncate(REPLACED_KEPT - 1);
            job.replaced.insert(0, old.path);
        }
        match job.clash.as_deref() {
            Some([first, second]) => Err(format!(
                "the jobs `{first}` and `{second}` share this lease and the name {:?}, so each \
                 would overwrite the other's schedule and attempts. Give one a different `name`",
                job.name
            )),
            None => Ok(()),
        }
    }

    pub(super) fn note(&mut self, name: &Arc<str>) {
        if self.0.iter().all(|job| job.name != *name) {
            self.0.reserve_exact(1);
            let current = Definition { path: ONLY_LISTED, schedule: None };
            self.0.push(Named { name: name.clone(), current, replaced: Vec::new(), clash: None });
        }
    }

    pub(super) fn others(&self, job: &str) -> Vec<Arc<str>> {
        self.0.iter().filter(|it| *it.name != *job).map(|it| it.name.clone()).collect()
    }

    fn shared_key(&self, policy: &Policy) -> Option<String> {
        let ours = policy.schedule.as_ref()?;
        self.0.iter().filter(|other| other.name != policy.job).find_map(|other| {
            let theirs = other.current.schedule.as_ref().filter(|it| it.shares_a_cron_key(ours))?;
            Some(format!(
                "the jobs `{}` ({theirs:?}) and `{}` ({ours:?}) share this lease and can be due \
                 at the same local time, so one would be skipped. Give them different leases or \
                 times; a `delay` does not change that time",
                other.name, policy.job
            ))
        })
    }
}
