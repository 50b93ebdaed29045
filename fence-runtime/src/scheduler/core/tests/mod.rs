//! Tests of the core, which need no database.

mod random;
mod rules;
mod world;

use super::*;
use crate::work::plan::{
    request::{Pending, RunRequest},
    rows::WorkKind,
};

const SECOND: i64 = 1_000_000;

fn job(lease: &str, name: &str) -> JobId {
    JobId::of_schedule(&lease.parse().unwrap(), name)
}

fn pending(id: &str, job: &JobId, version: i64) -> Pending {
    let request = RunRequest {
        id: id.into(),
        lease: job.lease.clone(),
        job: job.name.clone(),
        work_key: id.into(),
        kind: WorkKind::Occurrence,
        is_passed_over: false,
    };
    Pending { request, requested_at: 0, version, retired_at: None }
}
