//! Notices a job that *lingers*: it has completed its work, and is still running after its
//! `max_runtime` or its `progress_timeout`. Such a job is not dropped, because no retry would send
//! its mail, for example.

use std::future::pending;

use tokio::time::{Instant, sleep_until};

use super::log;
use crate::lease::state::active_run::{BodyEnd, Run};

/// Resolves if the job lingers, and logs that once for all callers.
pub(crate) async fn detect(run: &Run) {
    await_time_limit(run).await;
    run.state.completed().await;
    // The completion has counted as progress.
    await_time_limit(run).await;
    if run.body_end.set(BodyEnd::Late).is_ok() {
        log::lingering(run);
    }
    if run.body_end.get() == Some(&BodyEnd::InTime) {
        pending().await
    }
}

async fn await_time_limit(run: &Run) {
    loop {
        match run.lease.time_limit() {
            Some(end) if end <= Instant::now() => return,
            Some(end) => sleep_until(end).await,
            None => pending().await,
        }
    }
}
