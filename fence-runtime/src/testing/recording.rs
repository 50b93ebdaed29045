//! The start and the end of a test with triggers. `assert_fenced` and `explore` share them.

use std::time::Duration;

use super::{
    loops::Watcher,
    sql::{delete_killed_runs, end_delays},
    trial::free,
};
use crate::{
    base::{limits::DEFAULT_RESPONSE_TIMEOUT, model::lease::LeaseName},
    db::{
        Backend,
        recorder::{Recorder, note_token},
    },
    fence::Fence,
    lease::{fenced_pool, state::active_run::Run},
};

/// Excludes other such tests, and undoes what a killed one has left in fence's tables.
pub(super) async fn open<DB: Backend>(
    fence: &Fence<DB>,
    watcher: &Watcher,
    lease: &LeaseName,
) -> Result<Recorder, String> {
    let shared = &fence.shared;
    fenced_pool::supported(shared).map_err(|error| error.to_string())?;
    let mut recorder = Recorder::new(watcher.connect().await?, shared.tables.clone()).await?;
    if let Some((lease, token)) = recorder.killed_run().await {
        let failed = "the work of a killed test could not be reset";
        let reset = shared.run_query(failed, (lease.clone(), token), |link, (lease, token)| {
            Box::pin(async move {
                delete_killed_runs(link, lease, *token).await?;
                end_delays(link, lease).await
            })
        });
        reset.await.map_err(|error| error.to_string())?;
        free(fence, &lease, Duration::ZERO).await;
    }
    // A user may have dropped the records of that test.
    free(fence, lease, Duration::ZERO).await;
    Ok(recorder)
}

/// Lets the next test undo this run, should this test be killed. After an error, the next test
/// only leaves the run's records alone.
pub(super) async fn note_run<DB: Backend>(fence: &Fence<DB>, run: &Run) {
    let failed = "the run could not be recorded";
    let noted = fence
        .shared
        .run_query(failed, run.id.token.get(), |link, token| Box::pin(note_token(link, *token)));
    let _ = noted.await;
}

/// Removes the triggers. The error is the test's own, followed by that of the removal.
pub(super) async fn close<DB: Backend>(
    fence: &Fence<DB>,
    recorder: Recorder,
    failure: Option<String>,
) -> Option<String> {
    // A session of the job's pool may still lock a table.
    if let Some(lease) = recorder.lease() {
        free(fence, lease, DEFAULT_RESPONSE_TIMEOUT).await;
    }
    match (failure, recorder.close().await) {
        (Some(failure), Err(left)) => Some(format!("{failure}. Afterwards, {left}")),
        (failure, removed) => failure.or(removed.err()),
    }
}
