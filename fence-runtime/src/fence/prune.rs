//! Prunes on request.

use crate::{backend::Backend, compiled, error::Error, fence::Fence};

impl<DB: Backend> Fence<DB> {
    /// Deletes the expired history and completion records of all leases now, in small batches.
    ///
    /// A service does this in the background. Call it in a program that exits within a minute,
    /// such as one that cron starts. See [Retention](crate::manual::operations#retention).
    ///
    /// # Errors
    /// [`ErrorKind::Database`](crate::ErrorKind::Database).
    ///
    /// # Cancel safety
    /// Dropping the future stops pruning after the current batch.
    pub async fn prune(&self) -> Result<(), Error> {
        compiled::prune_everything(&self.shared).await
    }

    /// Ends the delay before background pruning. For fence's own tests.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn skip_pruning_delay(&self) {
        self.shared.pruning.wake.notify_one();
    }
}
