//! The lease table's row in a report.

use std::time::{Duration, SystemTime};

use super::values::{at, clean};
use crate::{base::model::run_end::outcome::LOST, db::LeaseRow};

/// The state of a lease. Its label and notes are cut after 500 characters, control characters
/// become spaces, and passwords in connection strings are masked.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct LeaseStatus {
    /// The lease name.
    pub lease: String,
    /// The latest fencing token.
    pub fence_token: i64,
    /// The label of the last holder.
    pub holder: String,
    /// The time until it expires, by the database's clock. `None` if it is not held.
    #[cfg_attr(feature = "serde", serde(rename = "remaining_seconds"))]
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::seconds"))]
    pub remaining: Option<Duration>,
    /// When the last holder acquired it, by the database's clock.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub acquired_at: SystemTime,
    /// When it was last renewed, by the database's clock.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub renewed_at: SystemTime,
    /// The latest note from [`FenceCtx::progress`](crate::FenceCtx::progress).
    pub progress: Option<String>,
    /// The outcome of the latest finished run, if any:
    /// * `succeeded`, which is final once [`FenceCtx::complete`](crate::FenceCtx::complete) has
    ///   committed;
    /// * `failed: …`, `panicked: …` or `unknown: …`, with 490 characters of the cause;
    /// * `dropped`, by its caller or by a shutdown;
    /// * `lost`: the lease expired because the run stalled or its process ended; or `lost: …` with
    ///   the job's `max_runtime`, if that has ended it;
    /// * `revoked`, or `superseded` by a newer generation, whatever the job did afterwards;
    /// * `retired`: it failed, and an operator [dismissed](super::Admin::retire) the failure.
    pub outcome: Option<String>,
    /// When that run ended, by the database's clock.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub ended_at: Option<SystemTime>,
    /// When a run last succeeded, by the database's clock.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::values::rfc3339"))]
    pub succeeded_at: Option<SystemTime>,
    /// Why the lease is [paused](crate::Admin::pause), if it is.
    pub paused: Option<String>,
}

impl LeaseStatus {
    pub(super) fn read(row: LeaseRow) -> Self {
        let remaining = (row.remaining_us > 0).then(|| row.remaining());
        // The next takeover will note it; until then nobody has.
        let (outcome, ended_at_us) = match row.leased_until_us > 0 && remaining.is_none() {
            true => (Some(LOST.to_owned()), Some(row.leased_until_us)),
            false => (row.outcome, row.ended_at_us),
        };
        Self {
            remaining,
            fence_token: row.token,
            acquired_at: at(row.acquired_at_us),
            renewed_at: at(row.renewed_at_us),
            lease: row.name,
            holder: clean(row.holder),
            progress: row.progress.map(clean),
            outcome: outcome.map(clean),
            ended_at: ended_at_us.map(at),
            succeeded_at: row.succeeded_at_us.map(at),
            paused: row.paused.map(clean),
        }
    }
}

#[cfg(feature = "testing")]
impl<DB> super::Admin<DB> {
    /// For fence's own tests, which poll a lease. A whole report takes the server far longer.
    #[doc(hidden)]
    pub async fn lease_row(
        &self,
        lease: &crate::base::model::lease::LeaseName,
    ) -> Result<Option<LeaseStatus>, crate::base::error::Error> {
        let rows = self.run_query("the lease could not be read", lease.clone(), |link, lease| {
            Box::pin(crate::db::leases::select(link, Some(lease)))
        });
        Ok(rows.await?.pop().map(LeaseStatus::read))
    }
}
