//! The wait for a period's last transactions.

use std::time::Duration;

use super::job_spec::JobSpec;
use crate::base::model::{micros::micros, run_info::RunInfo};

/// How long after its period's end a job starts, unless it has the option `delay`.
const COMMIT_WAIT: Duration = Duration::from_secs(5);
/// The wait takes at most this fraction of the period, and of `max_runtime`.
const COMMIT_WAIT_DIVISOR: u32 = 10;

/// How long the job's body must wait, so that the transactions that were open at the end of its
/// period can commit. The database's clock is at least `now`.
pub(super) fn wait_for_commits(job: &JobSpec, info: &RunInfo, now: i64) -> Option<Duration> {
    if !job.policy.waits_for_commits {
        return None;
    }
    let period = info.period.as_ref()?;
    let length = period.at().duration_since(period.previous()).ok()?;
    let limit = length.min(job.settings.max_runtime.unwrap_or(Duration::MAX));
    let wait = micros(COMMIT_WAIT.min(limit / COMMIT_WAIT_DIVISOR));
    let passed = now.saturating_sub(period.at).max(0);
    (passed < wait).then(|| Duration::from_micros(wait.abs_diff(passed)))
}
