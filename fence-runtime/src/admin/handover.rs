//! The import from format 5 or 6.

use super::Admin;
use crate::{
    backend::{Backend, handover},
    error::Error,
    state::work_tables::finish_import,
};

/// # Only for an upgrade from format 5 or 6: usually use `.migrate()` instead
impl<DB: Backend> Admin<DB> {
    /// Imports the schedules and the open work of format 5 or 6 after migration 8, or resumes that.
    /// `.migrate()` and a scheduler do it too. See `migrations/upgrading.md` in fence's source.
    ///
    /// It commits in batches, and calls `progress` with the number of old rows so far. It is safe
    /// to cancel, and to call from several processes at once.
    pub async fn import(&self, mut progress: impl FnMut(u64) + Send) -> Result<(), Error> {
        let so_far = self.run_query("the import could not be checked", (), |link, ()| {
            Box::pin(handover::progress(link))
        });
        let so_far = so_far.await??;
        finish_import(&self.connections, &self.tables, so_far, &mut progress).await
    }
}
