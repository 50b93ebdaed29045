//! A trigger, a rerun or a retry: a work row that an operator has asked for.

use std::sync::Arc;

use uuid::Uuid;

use super::{
    Plan, Step,
    changes::{Changes, Transition},
    rows::{WorkKind, WorkRow},
    snapshot::Snapshot,
};
use crate::base::model::{
    lease::LeaseName,
    status_names::{RequestKind, UnfinishedCause},
};

/// Starts the ID of a retry. It sorts after the UUIDs of other requests.
pub(crate) const RETRY: &str = "retry-";
pub(crate) const NO_EXTRA_RUN: &str = "nothing is due, and a required job has no extra runs";

/// The work key of an extra run, and the completion key of a rerun of work that is done.
pub(crate) fn request_key(id: &str) -> String {
    format!("request/{id}")
}

/// The retries of one job and lease sort together, oldest first.
pub(crate) fn retry_id(row: &WorkRow) -> String {
    let hash = |text: &str| Uuid::new_v5(&Uuid::NAMESPACE_OID, text.as_bytes()).as_u128();
    let job = hash(&format!("{}\n{:?}", row.lease_name, row.schedule_id)) >> 48;
    let order = match row.period_end {
        Some(at) => format!("{:018}{:012x}", at.max(0), hash(&row.work_key) >> 80),
        None => format!("{:030x}", hash(&row.work_key) >> 8),
    };
    format!("{RETRY}{job:020x}-{order}")
}

impl WorkRow {
    /// The row with an operator's request. Without an ID, no scheduler is to carry that out.
    pub(crate) fn requested(
        self,
        id: Option<String>,
        kind: RequestKind,
        reason: &str,
        now: i64,
    ) -> Self {
        let (request_kind, request_reason) = (Some(kind), Some(reason.to_owned()));
        Self { request_id: id, request_kind, request_reason, requested_at: Some(now), ..self }
    }
}

/// Identifies a request, and the job that is to carry it out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RunRequest {
    pub(crate) id: String,
    pub(crate) lease: LeaseName,
    /// One name of the job. The poll returns a request once for each name.
    pub(crate) job: Arc<str>,
    pub(crate) work_key: Arc<str>,
    pub(crate) kind: WorkKind,
    /// The work is an earlier period that its schedule no longer tries, so the request's end
    /// changes no plan of its job.
    pub(crate) is_passed_over: bool,
}

impl RunRequest {
    pub(crate) fn is_retry(&self) -> bool {
        self.id.as_str() > RETRY
    }
}

/// A request as a scheduler's poll finds it.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) request: RunRequest,
    pub(crate) requested_at: i64,
    /// The version of its work row.
    pub(crate) version: i64,
    /// Since when its job has been retired.
    pub(crate) retired_at: Option<i64>,
}

/// Ends a request that cannot run, unless it is running. Required work stays listed.
pub(crate) fn cancel(snapshot: &Snapshot, id: &str, cause: &str) -> Plan {
    let mut changes = Changes::new();
    let pending = snapshot.work.iter().find(|row| row.request_id.as_deref() == Some(id));
    if let Some(mut row) = pending.cloned() {
        if snapshot.is_running(&row) {
            return Step::Confirm.into();
        }
        (row.outcome, row.state) = (snapshot.outcome(&row), row.closed_state());
        row.cause = row.cause.or(Some(UnfinishedCause::Retired));
        let why = format!("the request is cancelled: {cause}");
        changes.work.push((Transition::CancelRequest(why), row));
    }
    Plan { step: Step::Again, changes }
}
