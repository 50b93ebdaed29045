//! Detects jobs on one lease that would mistake each other's stored state for their own.

use std::sync::Arc;

use crate::base::model::{schedule::Schedule, work::Policy};

/// How many replaced definitions of a job are remembered.
const REPLACED_KEPT: usize = 32;
/// The path of a job that a scheduler has listed, and not yet checked.
const ONLY_LISTED: &str = "";

/// The jobs of one lease that have a schedule or a retry policy.
#[derive(Default)]
pub(super) struct JobNames(Vec<Named>);

/// Another job that this process has on the lease.
#[derive(Clone, Default)]
pub(crate) struct Neighbour {
    pub(crate) name: Arc<str>,
    pub(crate) renamed_from: Vec<Arc<str>>,
    pub(crate) schedule: Option<Schedule>,
    /// It was added before the job whose neighbour it is.
    pub(crate) is_earlier: bool,
}

struct Named {
    name: Arc<str>,
    /// The index of its scheduler's list, or 0 without a scheduler.
    list: usize,
    current: Definition,
    replaced: Vec<&'static str>,
    /// Two paths that use this name at the same time.
    clash: Option<Box<[&'static str; 2]>>,
}

#[derive(Default)]
struct Definition {
    path: &'static str,
    renamed_from: Vec<Arc<str>>,
    schedule: Option<Schedule>,
}

impl Named {
    fn shared_by(&self, [first, second]: [&str; 2]) -> String {
        format!(
            "the jobs `{first}` and `{second}` share this lease and the name {:?}, so each would \
             overwrite the other's schedule and attempts. Give one a different `name`",
            self.name
        )
    }
}

impl Definition {
    fn text(&self) -> Option<&str> {
        self.schedule.as_ref().map(Schedule::text)
    }
}

impl JobNames {
    /// Fails if another job has this name. Only if it `may_be_edit` can it replace that job.
    pub(super) fn check(
        &mut self,
        policy: &Policy,
        path: &'static str,
        may_be_edit: bool,
    ) -> Result<(), String> {
        let renamed_from = policy.renamed_from.clone();
        let new = Definition { path, renamed_from, schedule: policy.schedule.clone() };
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
        let job = self.entry(&policy.job);
        if !may_be_edit && ![ONLY_LISTED, path].contains(&job.current.path) {
            return Err(job.shared_by([job.current.path, path]));
        }
        let old = std::mem::replace(&mut job.current, new);
        if job.clash.is_none() && old.path != ONLY_LISTED && old.path != path {
            if job.replaced.contains(&path) {
                job.clash = Some(Box::new([path, old.path]));
            }
            job.replaced.truncate(REPLACED_KEPT - 1);
            job.replaced.insert(0, old.path);
        }
        job.clash.as_deref().map_or(Ok(()), |paths| Err(job.shared_by(*paths)))
    }

    pub(super) fn note(&mut self, name: &Arc<str>, list: usize) {
        self.entry(name).list = list;
    }

    fn entry(&mut self, name: &Arc<str>) -> &mut Named {
        if let Some(at) = self.0.iter().position(|job| job.name == *name) {
            return &mut self.0[at];
        }
        let current = Definition::default();
        self.0.reserve_exact(1);
        let name = name.clone();
        self.0.push_mut(Named { name, list: 0, current, replaced: Vec::new(), clash: None })
    }

    /// Frees the names and times of all jobs, until each is checked again.
    pub(super) fn forget_definitions(&mut self) {
        self.0.iter_mut().for_each(|job| job.current = Definition::default());
    }

    pub(super) fn others(&self, job: &str) -> Vec<Neighbour> {
        let ranked = self.0.iter().enumerate().map(|(at, it)| ((it.list, at), it));
        let own_rank = ranked.clone().find(|(_, it)| *it.name == *job).map(|(rank, _)| rank);
        let others = ranked.filter(|(_, it)| *it.name != *job).map(|(rank, it)| Neighbour {
            name: it.name.clone(),
            renamed_from: it.current.renamed_from.clone(),
            schedule: it.current.schedule.clone(),
            is_earlier: own_rank.is_none_or(|own| rank < own),
        });
        others.collect()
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
