//! The import from format 5 or 6, and the rollback to it.

use super::Admin;
use crate::{
    backend::{
        Backend,
        handover::{self, Progress},
    },
    error::Error,
    migrate::import,
};

impl<DB: Backend> Admin<DB> {
    /// Imports the schedules and the open work of format 5 or 6 after migration 8, or resumes that.
    /// `.migrate()` and a scheduler do it too. See [Upgrading](crate::manual::upgrading).
    ///
    /// It commits in batches, and calls `progress` with the number of old rows so far. It is safe
    /// to cancel, and to call from several processes at once.
    pub async fn import(&self, mut progress: impl FnMut(u64) + Send) -> Result<(), Error> {
        let mut import = self.import_progress().await?;
        while import.finished_at.is_none() {
            let batch =
                self.ask(import::FAILED, import, |link, it| Box::pin(import::batch(link, it)));
            import = batch.await??;
            progress(import.rows);
        }
        Ok(())
    }

    async fn import_progress(&self) -> Result<Progress, Error> {
        self.ask("the import could not be checked", (), |link, ()| {
            Box::pin(handover::progress(link))
        })
        .await?
    }
}

#[cfg(feature = "migrate")]
mod rollback {
    use tracing::info;

    use super::{Admin, Backend, Error, Progress, handover, import};
    use crate::{admin::queries::explain, error::ErrorKind, text::quoted};

    impl<DB: Backend> Admin<DB> {
        /// Describes what [`rollback`](Self::rollback) would lose, or returns its error.
        pub async fn rollback_losses(&self) -> Result<Vec<String>, Error> {
            let failed = "the tables could not be checked";
            let refuse = |why: &str| {
                Err(Error::new(ErrorKind::Config, format!("nothing was rolled back: {why}")))
            };
            if !self.ask(failed, (), |link, ()| Box::pin(handover::is_migrated(link))).await? {
                return refuse("migration 8 is not applied");
            }
            // An interrupted rollback may have dropped the new tables already.
            if !self.ask(failed, (), |link, ()| Box::pin(handover::has_import(link))).await? {
                return Ok(Vec::new());
            }
            let since = match self.import_progress().await? {
                Progress { finished_at: Some(at), now, .. }
                    if now.saturating_sub(at) >= handover::ROLLBACK_WINDOW =>
                {
                    return refuse(
                        "the import was more than 7 days ago, and the older release would repeat \
                         work whose completion records have been pruned since",
                    );
                }
                Progress { finished_at: Some(at), .. } => at,
                // Nothing has used the new tables.
                _ => return Ok(Vec::new()),
            };
            let changes =
                self.ask(failed, since, |link, since| Box::pin(handover::changes(link, *since)));
            let mut losses = Vec::new();
            for (what, job, count) in changes.await? {
                let (job, overlap) = (quoted(&job, 100), "its periods can overlap");
                let n = |noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
                let [leases, units, rows] = ["lease", "unit", "row"].map(n);
                let loss = match &*what {
                    "edited" => format!("the schedule edit on {leases}; {overlap}"),
                    "renamed" => format!("its link to another name on {leases}; {overlap}"),
                    "retired" => format!("its retirement on {leases}"),
                    "dismissed" => {
                        format!("the dismissal of {rows} of work, which can run again")
                    }
                    "requested" => n("pending request"),
                    "attempted" => {
                        format!("the attempts at {units} of required work that is not done")
                    }
                    "unlisted" => format!(
                        "the only record of owed work in {rows}, which may be half done; first \
                         note their keys, which are in fenced_job_work"
                    ),
                    "relisted" => format!(
                        "the success of {} in a missed range, which is listed again; dismiss \
                         those after the rollback, or a later retry can repeat them",
                        n("period")
                    ),
                    _ => {
                        let stop = "Stop every replica of this release first";
                        return refuse(&format!("job {job} is running. {stop}"));
                    }
                };
                losses.push(format!("job {job}: {loss}"));
            }
            Ok(losses)
        }

        /// Undoes migration 8 and its import, so that a release with format 5 or 6 continues from
        /// its own rows and the completion records. Stop every replica of this release first, and
        /// connect as the owner of the tables.
        ///
        /// It is an error more than 7 days after the import, and while a job of this release is
        /// running. It is safe to repeat after an interruption. A later upgrade imports again.
        pub async fn rollback(&self) -> Result<(), Error> {
            self.rollback_losses().await?;
            let failed = "the rollback was not confirmed; it is safe to repeat";
            let done = self.ask(failed, (), |link, ()| Box::pin(handover::roll_back(link)));
            done.await.map_err(|error| explain::<DB>(error, failed, "ALTER, DROP"))?;
            info!(target: import::TARGET, "rolled back to format 6");
            Ok(())
        }
    }
}
