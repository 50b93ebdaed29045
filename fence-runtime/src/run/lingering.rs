//! Notices a job that *lingers*: it has completed its work, and is still running after its
//! `max_runtime`. Such a job is not dropped, because no retry would send its mail, for example.

use std::future::pending;

use tokio::time::sleep_until;

use super::log;
use crate::lease::state::active_run::{BodyEnd, Run};

/// Resolves if the job lingers, and logs that once for all callers.
pub(crate) async fn detect(run: &Run) {
    let Some(deadline) = run.lease.runtime_deadline() else { return pending().await };
    sleep_until(deadline).await;
    run.state.completed().await;
    if run.body_end.set(BodyEnd::Late).is_ok() {
        log::lingering(run);
    }
    if run.body_end.get() == Some(&BodyEnd::InTime) {
        pending().await
    }
}
