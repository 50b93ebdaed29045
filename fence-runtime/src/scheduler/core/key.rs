//! What a scheduler keeps a state for.

use std::{ops::Deref, sync::Arc};

use crate::{
    base::model::lease::LeaseName,
    work::plan::{request::RunRequest, rows::WorkKind},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    Job(JobId),
    Request(Arc<RunRequest>),
}

impl Key {
    pub(crate) fn lease(&self) -> &LeaseName {
        match self {
            Self::Job(job) => &job.lease,
            Self::Request(request) => &request.lease,
        }
    }

    /// The job itself, or the job that carries out the request.
    pub(crate) fn job(&self) -> JobId {
        match self {
            Self::Job(job) => job.clone(),
            Self::Request(request) => JobId::of_request(request),
        }
    }

    pub(crate) fn request(&self) -> Option<&Arc<RunRequest>> {
        match self {
            Self::Job(_) => None,
            Self::Request(request) => Some(request),
        }
    }
}

/// Identifies an item of a list. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct JobId(Arc<JobParts>);

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct JobParts {
    pub(crate) lease: LeaseName,
    pub(crate) name: Arc<str>,
    pub(crate) once_key: Option<Arc<str>>,
}

impl JobId {
    pub(crate) fn new(lease: LeaseName, name: Arc<str>, once_key: Option<Arc<str>>) -> Self {
        Self(Arc::new(JobParts { lease, name, once_key }))
    }

    pub(crate) fn of_schedule(lease: &LeaseName, name: &str) -> Self {
        Self::new(lease.clone(), name.into(), None)
    }

    pub(crate) fn of_request(request: &RunRequest) -> Self {
        let once_key = (request.kind == WorkKind::Once).then(|| request.work_key.clone());
        Self::new(request.lease.clone(), request.job.clone(), once_key)
    }

    /// Scheduled and continuous jobs have a row in `fenced_job_schedules`. `once` work has none.
    pub(crate) fn has_schedule_row(&self) -> bool {
        self.once_key.is_none()
    }
}

impl Deref for JobId {
    type Target = JobParts;

    fn deref(&self) -> &JobParts {
        &self.0
    }
}
