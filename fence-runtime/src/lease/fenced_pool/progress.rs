//! Counts the use of a run's fenced pool as progress, for `progress_timeout`.
//!
//! A pool has one hook for each event, and those are the service's, so fence cannot see a
//! connection return. The run asks the server instead, but only while it shows no other progress.

use futures_util::future::pending;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    base::limits::{FIRST_RETRY_DELAY, jittered},
    db::markers,
    lease::state::{active_run::Run, shared::FenceState},
};

/// A single query at the timeout's end could be missed in a freeze or an outage, which would end a
/// job that was working until then.
const QUERIES_PER_TIMEOUT: u32 = 3;

pub(super) const USE_OF_POOL: &str = "a use of its fenced pool";

/// Ends the run if its timeout passes without a statement of the pool. If the server does not
/// respond, the keeper ends the run a little later.
pub(crate) async fn watch(shared: &FenceState, run: &Run) -> ! {
    let lease = &run.lease;
    let timeout = lease.settings.progress_timeout.filter(|_| lease.settings.fenced_pool);
    let mut sent = Instant::now();
    let next_query = |last_query: Instant| {
        let (end, timeout) = lease.end_of_silence().zip(timeout)?;
        let last_news = last_query.max(end.checked_sub(timeout)?);
        Some(end.min(last_news + timeout / QUERIES_PER_TIMEOUT))
    };
    while let Some(time) = next_query(sent) {
        sleep_until(time).await;
        if lease.loss().is_some() {
            break;
        }
        if next_query(sent) > Some(Instant::now()) {
            continue;
        }
        sent = Instant::now();
        let failed = "the fenced pool's sessions could not be read";
        let idle = shared.run_query(failed, run.id.name.clone(), |link, lease| {
            Box::pin(markers::idle_time(link, lease))
        });
        if let Ok(idle) = idle.await {
            if let Some(time) = idle.and_then(|idle| sent.checked_sub(idle)) {
                lease.note_progress_at(time, USE_OF_POOL);
            }
            if let Some(stall) = lease.stall_at(sent) {
                lease.lose(stall);
            }
        }
        if lease.is_released() && lease.end_of_silence() <= Some(sent) {
            break;
        }
        sleep(jittered(FIRST_RETRY_DELAY)).await;
    }
    pending().await
}
