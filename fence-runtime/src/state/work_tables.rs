//! Checks that the tables of migration 8 can be used, and imports the older ones if that is due.

use tokio::time::Instant;

use super::shared::Shared;
use crate::{
    backend::{Backend, handover},
    error::Error,
    migrate::import,
};

impl<DB: Backend> Shared<DB> {
    pub(crate) fn has_work_tables(&self) -> bool {
        matches!(*self.work_tables.borrow(), Some((true, _)))
    }

    /// Sends no query once it has succeeded.
    pub(crate) async fn require_work_tables(&self) -> Result<(), Error> {
        if self.has_work_tables() {
            return Ok(());
        }
        let _turn = self.importing.lock().await;
        if !self.has_work_tables() {
            self.check_work_tables().await?;
        }
        Ok(())
    }

    /// The error names the migration or the privilege that is missing.
    pub(crate) async fn check_work_tables(&self) -> Result<(), Error> {
        let failed = "the tables of schedules could not be checked";
        let checked = self.ask(failed, (), |link, ()| Box::pin(handover::check(link))).await?;
        self.work_tables
            .send_if_modified(|known| checked.is_err() && known.take_if(|it| it.0).is_some());
        import::finish(&self.connections, &self.tables, checked?, drop).await?;
        self.work_tables.send_replace(Some((true, Instant::now())));
        Ok(())
    }
}
