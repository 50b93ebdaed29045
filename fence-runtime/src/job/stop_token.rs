//! The stop signal as tokio-util's token, which existing helpers already take.

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

use crate::lease::{
    run_state::{Event, RunState},
    state::{active_run::Run, shared::FenceState},
};

/// Empty until the job has asked for a token. Dropping it cancels the token.
#[derive(Default)]
pub(crate) struct StopToken(OnceLock<CancellationToken>);

impl StopToken {
    /// A child of the run's token, so that a helper that cancels its own stops no other.
    pub(super) fn get(&self, shared: &Arc<FenceState>, run: &Arc<Run>) -> CancellationToken {
        let token = self.0.get_or_init(|| {
            let token = CancellationToken::new();
            cancel_at_stop(shared, run, token.clone());
            token
        });
        // The keeper's task may not have run yet.
        if shared.shuts_down(run)
            || run.state.read(RunState::is_paused)
            || run.lease.loss().is_some()
        {
            run.state.apply(Event::ToldToStop);
            token.cancel();
        }
        token.child_token()
    }

    /// Ends the job's remaining tasks. That is no stop, because the run no longer waits for them.
    pub(crate) fn cancel(&self) {
        if let Some(token) = self.0.get() {
            token.cancel();
        }
    }
}

impl Drop for StopToken {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Waits on the keeper's thread, so that a job that blocks its own still sees the stop.
fn cancel_at_stop(shared: &Arc<FenceState>, run: &Arc<Run>, token: CancellationToken) {
    // The test kit cannot see when a job checks the token, so that counts as all the time.
    #[cfg(feature = "testing")]
    let look = shared.injectors.look_for_stop(run);
    let (fence, run) = (shared.clone(), run.clone());
    let watch = async move {
        tokio::select! {
            biased;
            () = token.cancelled() => return,
            () = fence.stop_of(&run) => {}
            () = run.state.lost() => {}
        }
        // First, so that no job can return for the token while its `Ok` would still count.
        run.state.apply(Event::ToldToStop);
        #[cfg(feature = "testing")]
        drop(look);
        token.cancel();
    };
    shared.keeper.spawn(watch.boxed());
}
