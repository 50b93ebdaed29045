//! Finds a job's own COMMIT in a closure that was dropped, and so never reached fence's proof.

use std::time::Duration;

use tokio::{runtime::Handle, time::timeout};

use super::channel::Channel;
use crate::{keeper::held_lease::TrackedTx, tx::outcome};

/// The run waits for the lookup, also during an outage or at the end of a shutdown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Lives while the job's closure runs. Dropping it starts the lookup in the background.
pub(crate) struct RunningClosure<'c> {
    /// `None` once the closure has returned.
    channel: Option<&'c Channel>,
    runtime: Handle,
}

impl<'c> RunningClosure<'c> {
    pub(crate) fn new(channel: &'c Channel) -> Self {
        Self { channel: Some(channel), runtime: Handle::current() }
    }

    pub(crate) fn returned(mut self) {
        self.channel = None;
    }
}

impl Drop for RunningClosure<'_> {
    #[inline(never)]
    fn drop(&mut self) {
        let Some(channel) = self.channel.cloned() else { return };
        let mut tracked = TrackedTx::beginning(channel.term.clone());
        tracked.doubt();
        self.runtime.spawn(async move {
            if let Ok(Some(end)) = timeout(LOOKUP_TIMEOUT, channel.find_early_commit()).await {
                outcome::of_rollback(&mut tracked, &end);
            }
        });
    }
}
