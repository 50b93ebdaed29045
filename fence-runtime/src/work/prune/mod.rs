//! Deletes expired completion records, history, work rows and steps, one page at a time.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tracing::debug;

use crate::{
    base::{
        error::Error,
        limits::PRUNE_TIMEOUT,
        model::{lease::LeaseName, micros::micros},
    },
    lease::state::shared::FenceState,
    work::sql::prune::{
        Page, Position, Table, dependents, expired_completions, expired_history, expired_steps,
        newest_due_history, prune_completed, prune_work,
    },
};

pub(crate) mod background;
mod completions;
mod pace;

const FAILED: &str = "expired rows could not be pruned";
const TABLES: [Table; 4] = [Table::Completions, Table::History, Table::Steps, Table::Work];

/// A pass over one table.
#[derive(Clone)]
struct Sweep {
    table: Table,
    /// `None` at the start of a pass, and again at its end.
    after: Option<Position>,
    /// This pass began in the middle of the table.
    is_partial: bool,
    /// Limits a pass over completion records to this lease.
    lease: Option<LeaseName>,
}

impl Sweep {
    fn new(table: Table) -> Self {
        Self { table, after: None, is_partial: false, lease: None }
    }

    async fn finish(mut self, shared: &FenceState) -> Result<(), Error> {
        self.step(shared).await?;
        while self.after.is_some() {
            self.step(shared).await?;
        }
        Ok(())
    }

    /// Prunes the next page, and returns how many of its rows were obsolete.
    async fn step(&mut self, shared: &FenceState) -> Result<usize, Error> {
        let page = Box::pin(async {
            let (rows, last) = match self.table {
                Table::Completions => self.obsolete_completions(shared).await?,
                Table::History => self.obsolete_history(shared).await?,
                Table::Work => {
                    let pruned = shared.run_query(FAILED, self.after.clone(), |link, after| {
                        Box::pin(prune_work(link, after.as_ref()))
                    });
                    return pruned.await;
                }
                Table::Steps => {
                    shared
                        .run_query(FAILED, self.after.clone(), |link, after| {
                            Box::pin(expired_steps(link, after.as_ref()))
                        })
                        .await?
                }
            };
            let count = rows.len();
            if count > 0 {
                let args = (self.table, Arc::new(rows));
                let deleted = shared.run_query(FAILED, args, |link, (table, rows)| {
                    Box::pin(table.delete(link, rows))
                });
                deleted.await?;
            }
            Ok::<_, Error>((count, last))
        });
        let (count, last) = page.await?;
        self.after = last;
        Ok(count)
    }

    async fn obsolete_history(&self, shared: &FenceState) -> Result<Page<Position>, Error> {
        let retention = shared.history.and_then(|it| it.as_micros().try_into().ok());
        let page =
            shared.run_query(FAILED, (self.after.clone(), retention), |link, (after, kept)| {
                Box::pin(expired_history(link, after.as_ref(), *kept))
            });
        page.await
    }

    async fn obsolete_completions(&self, shared: &FenceState) -> Result<Page<Position>, Error> {
        let page = shared.run_query(FAILED, self.clone(), |link, Self { lease, after, .. }| {
            let lease = lease.as_ref().map(LeaseName::as_str);
            Box::pin(expired_completions(link, lease, after.as_ref()))
        });
        let (records, last) = page.await?;
        if records.is_empty() {
            return Ok((Vec::new(), last));
        }
        let records = Arc::new(records);
        for table in [Table::Steps, Table::Work] {
            let pruned =
                shared.run_query(FAILED, (table, records.clone()), |link, (table, records)| {
                    Box::pin(prune_completed(link, *table, records))
                });
            pruned.await?;
        }
        let jobs = shared.run_query(FAILED, records.clone(), |link, records| {
            Box::pin(dependents(link, records))
        });
        let jobs = jobs.await?;
        let obsolete = records.iter().filter(|it| !completions::is_needed(it, &jobs));
        let rows = obsolete.map(|it| Position::of_completion(shared.dialect(), &it.lease, &it.key));
        Ok((rows.collect(), last))
    }
}

/// Prunes the newest `count` entries of the history whose retention has passed. The sweep ends
/// after those, because [`expired_history`] stops at the first page that is newer.
async fn recent_history(shared: &FenceState, count: u64) -> Result<(), Error> {
    let Some(retention) = shared.history.map(micros) else { return Ok(()) };
    let start = shared.run_query(FAILED, (retention, count), |link, &(retention, count)| {
        Box::pin(newest_due_history(link, retention, count))
    });
    Sweep { after: start.await?, ..Sweep::new(Table::History) }.finish(shared).await
}

/// One pass over every table, without delays.
pub(crate) fn everything(shared: &FenceState) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        for table in TABLES {
            Sweep::new(table).finish(shared).await?;
        }
        Ok(())
    })
}

/// Prunes the completion records of one lease, at most once an hour. A short-lived process relies
/// on this, and so does a `once` key that is meant to run again after its retention.
pub(crate) async fn lease(shared: &FenceState, name: &LeaseName) {
    if !shared.seen.is_due_for_pruning(name) {
        return;
    }
    let sweep = Sweep { lease: Some(name.clone()), ..Sweep::new(Table::Completions) };
    if let Ok(Err(error)) = timeout(PRUNE_TIMEOUT, sweep.finish(shared)).await {
        debug!(
            target: "fence_runtime::shared",
            lease = %name, %error, "pruning failed; a later run retries"
        );
    }
}
