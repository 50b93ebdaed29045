//! Checks that the tables of migrations 8 and 10 can be used, and imports older ones if needed.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::debug;

use super::{
    lease_query::run_query,
    shared::{Shared, is_contention},
};
use crate::{
    backend::{
        Backend, Tables,
        handover::{self, Progress},
        optional::DELAYS,
    },
    connection::pool::Connections,
    error::Error,
    migrate::import::{self, TARGET},
};

/// How long a batch is retried while it cannot get its lock. Importers queue for one lock, so the
/// timeout of a lease query would be too short.
const LOCK_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

impl<DB: Backend> Shared<DB> {
    pub(crate) fn has_work_tables(&self) -> bool {
        matches!(*self.work_tables.borrow(), Some((true, _)))
    }

    /// Sends no query once it has succeeded.
    pub(crate) async fn require_work_tables(self: &Arc<Self>) -> Result<(), Error> {
        if self.has_work_tables() {
            return Ok(());
        }
        self.connections.connector.in_own_task(self.clone().check_in_turn().boxed()).await
    }

    async fn check_in_turn(self: Arc<Self>) -> Result<(), Error> {
        let _turn = self.importing.lock().await;
        if !self.has_work_tables() {
            self.check_work_tables().boxed().await?;
        }
        Ok(())
    }

    /// The error names the migration or the privilege that is missing.
    pub(crate) async fn check_work_tables(&self) -> Result<(), Error> {
        let failed = "the tables of schedules could not be checked";
        let check = || self.run_query(failed, (), |link, ()| Box::pin(handover::check(link)));
        let mut checked = check().await?;
        // A failed check keeps its connection, so every later one would use the old role too.
        if checked.is_err() && self.connections.connector.may_have_changed_role() {
            self.connections.discard_idle();
            checked = check().await?;
        }
        self.work_tables
            .send_if_modified(|known| checked.is_err() && known.take_if(|it| it.0).is_some());
        finish_import(&self.connections, &self.tables, checked?, drop).await?;
        if !self.has_work_tables() {
            // Migrations have run since the fence was built, perhaps also that of the delays.
            self.check_delays().await?;
        }
        self.work_tables.send_replace(Some((true, Instant::now())));
        Ok(())
    }

    pub(crate) fn can_store_delays(&self) -> bool {
        self.can_store_delays.load(Relaxed)
    }

    /// Returns the error of delayed jobs if their migration or a privilege is missing.
    pub(crate) async fn check_delays(&self) -> Result<Option<Error>, Error> {
        let checked = self.run_query("the table of delays could not be checked", (), |link, ()| {
            Box::pin(DELAYS.check::<DB::Protocol>(link.conn, link.tables))
        });
        let unusable = checked.await?.err();
        self.can_store_delays.store(unusable.is_none(), Relaxed);
        Ok(unusable)
    }
}

/// Imports all remaining batches, and calls `report` with the number of old rows after each.
pub(crate) async fn finish_import<DB: Backend>(
    connections: &Arc<Connections<DB>>,
    tables: &Arc<Tables>,
    mut progress: Progress,
    mut report: impl FnMut(u64) + Send,
) -> Result<(), Error> {
    let mut advanced_at = Instant::now();
    while progress.finished_at.is_none() {
        let next = run_query(connections, tables, import::FAILED, progress.clone(), |link, it| {
            Box::pin(import::batch(link, it))
        });
        progress = match next.boxed().await {
            Ok(next) => next?,
            // Importers queue for one lock. So among many, a batch can fail with a lock timeout or
            // a response timeout while the import advances.
            Err(error) => match progress_beyond(connections, tables, &progress).boxed().await {
                Some(later) => {
                    debug!(target: TARGET, %error, "a failed batch is already stored");
                    later
                }
                None if is_contention::<DB>(&error)
                    && advanced_at.elapsed() < LOCK_RETRY_TIMEOUT =>
                {
                    debug!(target: TARGET, %error, "the import could not get a lock; retrying");
                    continue;
                }
                None => return Err(error),
            },
        };
        advanced_at = Instant::now();
        report(progress.rows);
    }
    Ok(())
}

/// The stored progress, if it can be read and has advanced from `known`.
async fn progress_beyond<DB: Backend>(
    connections: &Arc<Connections<DB>>,
    tables: &Arc<Tables>,
    known: &Progress,
) -> Option<Progress> {
    let read = run_query(connections, tables, import::FAILED, (), |link, ()| {
        Box::pin(handover::progress(link))
    });
    let stored = read.await.ok()?.ok()?;
    (stored.rows > known.rows || stored.finished_at.is_some()).then_some(stored)
}
