//! A job gets another name. All names of a schedule row are one job, so nothing else changes.
//!
//! | module | subject |
//! |---|---|
//! | [`binding`] | which row a new name is bound to |
//! | [`periods`] | periods tile across renames, edits and rollbacks |
//! | [`open_work`] | attempts, steps, dismissals and pauses stay |
//! | [`absences`] | a tenant is away or retired during the rename |
//! | [`undeclared`] | a new job may be a renamed one, and does not say so |

mod absences;
mod binding;
mod open_work;
mod periods;
mod undeclared;

use fence_runtime::Work;
use fence_tests::parked::HOUR;

use crate::{clock::Settable, service::Service};

/// A required job that is due at this hour of each day.
fn at(name: &str, hour: u32) -> Work {
    Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(9).name(name)
}

/// After some hours, a new process with this job does all that is due.
async fn deploy<D: Settable>(service: &mut Service<D>, hours: u32, work: Work) {
    service.deploy(HOUR * hours, &work).await;
}

async fn units<D: Settable>(service: &Service<D>) -> u64 {
    service.admin.unfinished(&Default::default()).await.unwrap().total
}

/// A required job that is due at 02:00, catches up on one day, and has one attempt.
fn nightly(name: &str) -> Work {
    at(name, 2).catch_up(1).max_attempts(1)
}
