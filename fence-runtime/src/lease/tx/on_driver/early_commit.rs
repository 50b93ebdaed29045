//! Ends a transaction that was dropped before fence's proof, and finds a job's own COMMIT in it.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::{runtime::Handle, time::timeout};

use super::channel::Channel;
use crate::lease::{run_state::Stage, state::ticket::Ticket, tx::outcome};

/// The run waits for the lookup, also during an outage or at the end of a shutdown.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Lives during the job's closure or a rollback. Dropping it starts the lookup in the background.
pub(crate) struct InspectOnDrop<'c> {
    /// `None` once the lookup is not needed.
    channel: Option<&'c Channel>,
    runtime: Handle,
}

impl<'c> InspectOnDrop<'c> {
    pub(crate) fn new(channel: &'c Channel) -> Self {
        Self { channel: Some(channel), runtime: Handle::current() }
    }

    pub(crate) fn cancel(mut self) {
        self.channel = None;
    }
}

impl Drop for InspectOnDrop<'_> {
    #[inline(never)]
    fn drop(&mut self) {
        let Some(channel) = self.channel.cloned() else { return };
        let mut ticket = Ticket::new(&channel.run, Stage::Inspecting);
        let inspect = async move {
            if let Ok(Some(end)) = timeout(LOOKUP_TIMEOUT, channel.abort()).await {
                outcome::of_rollback(&mut ticket, &end);
            }
        };
        self.runtime.spawn(inspect.boxed());
    }
}
