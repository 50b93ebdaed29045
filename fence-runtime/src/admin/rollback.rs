//! The rollback to format 6.

use tracing::info;

use super::{Admin, queries::explain};
use crate::{
    backend::{
        Backend, Statement,
        handover::{self, Progress, ROLLBACK_WINDOW},
        rollback::{self, Changed},
    },
    error::{Error, ErrorKind},
    migrate::import,
    text::quoted,
};

/// How to find each kind of loss, its name, and the harm that makes a rollback unsafe.
const LOSSES: [(Statement, &str, Option<&str>); 10] = [
    (rollback::EDITED, "the schedule edit", Some("billed time would run again or be listed")),
    (rollback::DISMISSED, "a dismissal", Some("that work could run again")),
    (
        rollback::RETIRED,
        "the retirement, departure or return",
        Some("a different time would be owed"),
    ),
    (rollback::UNLISTED, "the owed work", Some("that would be neither run nor listed")),
    (rollback::UNSTARTED, "the start", Some("a period due before a replica starts would be lost")),
    (rollback::RELISTED, "some successes", Some("those periods would be listed as missed")),
    (rollback::UNPAUSED, "the pause", Some("it would run unless that name is paused too")),
    (rollback::RENAMED, "the other names", None),
    (rollback::REQUESTED, "the pending requests", None),
    (rollback::ATTEMPTED, "the count of attempts", None),
];

/// A change since the import, which the old rows do not have.
struct Loss {
    text: String,
    /// The older release could repeat work or lose it, and would report no fault.
    is_unsafe: bool,
}

/// # Only for a rollback to format 5 or 6
///
/// To return to a later release, follow [Upgrading](crate::manual::upgrading) instead.
impl<DB: Backend> Admin<DB> {
    /// Describes what a rollback would lose. It returns the error of
    /// [`force_rollback`](Self::force_rollback), if that would fail.
    ///
    /// Needs the feature `migrate`.
    pub async fn rollback_losses(&self) -> Result<Vec<String>, Error> {
        Ok(self.losses().await?.into_iter().map(|loss| loss.text).collect())
    }

    /// Returns the error of [`rollback`](Self::rollback), if that would be refused.
    ///
    /// Needs the feature `migrate`.
    pub async fn check_rollback(&self) -> Result<(), Error> {
        let losses = self.losses().await?;
        let mut harmful = losses.iter().filter(|loss| loss.is_unsafe);
        let Some(Loss { text, .. }) = harmful.next() else { return Ok(()) };
        let others = match harmful.count() {
            0 => String::new(),
            count => format!(" (the first of {} such losses)", count + 1),
        };
        Err(refusal(&format!(
            "the older release could repeat or lose work. It would lack {text}{others}. Keep this \
             release of fence and revert only your own code, or accept the losses with `--force` \
             (`Admin::force_rollback`)"
        )))
    }

    /// Undoes migrations 8 to 10 and the import, so that a release with format 5 or 6 continues
    /// from its own rows and the completion records.
    ///
    /// Stop every replica of this release first, and connect as the owner of the tables. It is safe
    /// to repeat after an interruption, and a later upgrade imports again. See
    /// [Older releases](crate::migrate#older-releases).
    ///
    /// It is an error if the older release could repeat or lose work, as after a schedule edit or a
    /// dismissal; more than 7 days after the import; and while a job of this release is running.
    ///
    /// Needs the feature `migrate`.
    pub async fn rollback(&self) -> Result<(), Error> {
        self.check_rollback().await?;
        self.drop_new_tables().await
    }

    /// As [`rollback`](Self::rollback), but accepts all [losses](Self::rollback_losses). **The
    /// older release may then run a period twice, or run dismissed work.**
    ///
    /// Needs the feature `migrate`.
    pub async fn force_rollback(&self) -> Result<(), Error> {
        self.losses().await?;
        self.drop_new_tables().await
    }

    async fn drop_new_tables(&self) -> Result<(), Error> {
        let failed = "the rollback was not confirmed; it is safe to repeat";
        let done = self.run_query(failed, (), |link, ()| Box::pin(rollback::roll_back(link)));
        done.await.map_err(|error| explain::<DB>(error, failed, "ALTER, DROP"))?;
        info!(target: import::TARGET, "rolled back to format 6");
        Ok(())
    }

    async fn losses(&self) -> Result<Vec<Loss>, Error> {
        let failed = "the tables could not be checked";
        if !self.run_query(failed, (), |link, ()| Box::pin(handover::is_migrated(link))).await? {
            return Err(refusal("migration 8 is not applied"));
        }
        // An interrupted rollback may have dropped the new tables already.
        if !self.run_query(failed, (), |link, ()| Box::pin(rollback::has_import(link))).await? {
            return Ok(Vec::new());
        }
        // Nothing uses the new tables before the import has finished.
        let Progress { finished_at: Some(since), now, .. } = self.import_progress().await? else {
            return Ok(Vec::new());
        };
        if now.saturating_sub(since) >= ROLLBACK_WINDOW {
            return Err(refusal(
                "the import was more than 7 days ago, and the older release would repeat work \
                 whose completion records have been pruned since",
            ));
        }
        let changed = |statement| {
            self.run_query(failed, (statement, since), |link, (statement, since)| {
                Box::pin(rollback::changed(link, *statement, *since))
            })
        };
        if let Some(running) = changed(rollback::RUNNING).await?.first() {
            let stop = "Stop every replica of this release first";
            return Err(refusal(&format!("{} is running. {stop}", subject(running))));
        }
        let mut losses = Vec::new();
        for (statement, what, harm) in LOSSES {
            losses.extend(changed(statement).await?.iter().map(|it| {
                let consequence = harm.map(|harm| format!(", so {harm}")).unwrap_or_default();
                let text = format!("{what} of {}{consequence}", subject(it));
                Loss { text, is_unsafe: harm.is_some() }
            }));
        }
        Ok(losses)
    }
}

fn refusal(why: &str) -> Error {
    Error::new(ErrorKind::Config, format!("nothing was rolled back: {why}"))
}

fn subject(Changed { job, leases, first_lease }: &Changed) -> String {
    let job = if job.is_empty() { "a job".to_owned() } else { format!("job {}", quoted(job, 100)) };
    let lease = quoted(first_lease, 190);
    match leases {
        1 => format!("{job} on {lease}"),
        _ => format!("{job} on {leases} leases, such as {lease}"),
    }
}
