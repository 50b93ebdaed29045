//! What a run does for a job that reads its period.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use futures_util::FutureExt;
use tracing::warn;

use super::{job_spec::JobSpec, tracking::TARGET};
use crate::{
    base::model::{micros::micros, run_info::RunInfo},
    lease::state::{active_run::Run, shared::FenceState},
    work::{run_work::RunWork, sql::period_readers},
};

/// How long after its period's end a job starts, unless it has the option `delay`.
const COMMIT_WAIT: Duration = Duration::from_secs(5);
/// The wait takes at most this fraction of the period, and of `max_runtime`.
const COMMIT_WAIT_DIVISOR: u32 = 10;

/// How long the job's body must wait, so that the transactions that were open at the end of its
/// period can commit. The database's clock is at least `now`.
pub(super) fn wait_for_commits(job: &JobSpec, info: &RunInfo, now: i64) -> Option<Duration> {
    if !info.reads_period || job.policy.has_delay_option {
        return None;
    }
    let period = info.period.as_ref()?;
    let length = period.at().duration_since(period.previous()).ok()?;
    let limit = length.min(job.settings.max_runtime.unwrap_or(Duration::MAX));
    let wait = micros(COMMIT_WAIT.min(limit / COMMIT_WAIT_DIVISOR));
    let passed = now.saturating_sub(period.at).max(0);
    (passed < wait).then(|| Duration::from_micros(wait.abs_diff(passed)))
}

/// Stores that the job reads its period, if this run is the first to show that.
///
/// It follows the job's body. Above READ COMMITTED, a write during the body would make the job's
/// own completion fail.
pub(crate) async fn note_reader(shared: &FenceState, run: &Run) {
    if run.info.reads_period || !run.has_read_period.load(SeqCst) {
        return;
    }
    let Some(schedule_id) =
        RunWork::of(&run.id).attempt.as_ref().and_then(|it| it.row().schedule_id)
    else {
        return;
    };
    let (lease, job) = (&run.id.name, &run.info.job);
    let failed = "could not store that the job reads its period; its next run tries again";
    let reader = (lease.clone(), schedule_id, run.makes_job_required());
    let stored = shared.run_query(failed, reader, |link, (lease, schedule_id, is_required)| {
        Box::pin(period_readers::note(link, lease, *schedule_id, *is_required))
    });
    if let Err(error) = stored.boxed().await {
        warn!(target: TARGET, %lease, job = &**job, "{error}");
    }
}
