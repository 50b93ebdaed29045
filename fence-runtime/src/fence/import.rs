//! Runs the batches of the import until it has finished.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::debug;

use crate::{
    base::error::Error,
    db::{Tables, connection::pool::Connections},
    lease::state::{lease_query::run_query, shared::is_contention},
    work::{
        import::{FAILED, TARGET, batch},
        sql::handover::{self, Progress},
    },
};

/// How long a batch is retried while it cannot get its lock. Importers queue for one lock, so the
/// timeout of a lease query would be too short.
const LOCK_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Imports all remaining batches.
pub(super) async fn finish(
    connections: &Arc<Connections>,
    tables: &Arc<Tables>,
    mut progress: Progress,
) -> Result<(), Error> {
    if progress.finished_at.is_none() {
        debug!(target: TARGET, rows = progress.rows, "starting the import");
    }
    let mut advanced_at = Instant::now();
    while progress.finished_at.is_none() {
        let next = run_query(connections, tables, FAILED, progress.clone(), |link, it| {
            Box::pin(batch(link, it))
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
                None if is_contention(tables.dialect, &error)
                    && advanced_at.elapsed() < LOCK_RETRY_TIMEOUT =>
                {
                    debug!(target: TARGET, %error, "the import could not get a lock; retrying");
                    continue;
                }
                None => return Err(error),
            },
        };
        advanced_at = Instant::now();
    }
    Ok(())
}

/// The stored progress, if it can be read and has advanced from `known`.
async fn progress_beyond(
    connections: &Arc<Connections>,
    tables: &Arc<Tables>,
    known: &Progress,
) -> Option<Progress> {
    let read =
        run_query(connections, tables, FAILED, (), |link, ()| Box::pin(handover::progress(link)));
    let stored = read.await.ok()?.ok()?;
    (stored.rows > known.rows || stored.finished_at.is_some()).then_some(stored)
}
