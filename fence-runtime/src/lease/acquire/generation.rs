//! Records a run's generation, and cancels the holder that it supersedes.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, warn};

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::idle_limit,
        model::lease::{LeaseName, Settings},
    },
    db::generations::{self, Recorded},
    lease::{
        acquire::waiting::Waiting,
        keeper::held_lease::HeldLease,
        run_error::{Contended, Superseded},
        run_state::loss::Loss,
        state::shared::{FenceState, is_contention},
    },
};

/// How much longer than a transaction's idle timeout a new generation waits for the old holder.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(2);

const TARGET: &str = "fence_runtime::acquire";

/// How a run's generation compares with the recorded one.
pub(crate) enum Generation {
    /// It is the recorded one, or the job has none.
    Current,
    /// It is the recorded one, and has ended the run with this token.
    Supersedes {
        token: i64,
    },
    Superseded(Superseded),
}

/// A run with a generation, until it has the lease.
pub(super) struct Takeover<'a> {
    shared: &'a FenceState,
    lease: &'a LeaseName,
    generation: i64,
    /// As last read from the database, so that a retry or another process continues the takeover.
    pending: Option<bool>,
    timeout: Duration,
    waiting: Waiting,
}

impl<'a> Takeover<'a> {
    pub(super) fn new(
        shared: &'a FenceState,
        lease: &'a LeaseName,
        settings: &Settings,
    ) -> Option<Self> {
        let generation = settings.generation?;
        // Long enough for the server to end the transaction of a frozen holder.
        let timeout = settings.wait.max(idle_limit(settings.ttl) + TAKEOVER_MARGIN);
        let waiting = Waiting::new(timeout);
        Some(Self { shared, lease, generation, pending: None, timeout, waiting })
    }

    /// Precedes every attempt to acquire: a job without a generation may have taken the lease.
    pub(super) async fn record(&mut self) -> Result<Generation, Error> {
        let Self { shared, lease, generation, .. } = *self;
        let Recorded { generation: highest, pending, ended_token } =
            record(shared, lease, generation, None).await?;
        self.pending = Some(pending);
        if highest > generation {
            return Ok(Generation::Superseded(Superseded {
                lease: lease.clone(),
                generation,
                highest,
            }));
        }
        let ended_token = ended_token.filter(|_| pending && highest == generation);
        Ok(ended_token.map_or(Generation::Current, |token| Generation::Supersedes { token }))
    }

    /// No run of this generation has started, so skipping would leave the plan undone.
    pub(super) fn is_pending(&self) -> bool {
        self.pending == Some(true)
    }

    /// The delay before the next attempt, or the timeout's error.
    pub(super) fn delay(&mut self, mut old: Contended, sent: Instant) -> Result<Duration, Error> {
        // The next attempt expires the lease, if this one found it live.
        old.remaining = Duration::ZERO;
        self.waiting.next_delay(&old, sent).ok_or_else(|| {
            let message = format!(
                "generation {} is recorded but was not started: the lease of {:?} was still locked \
                 by a transaction after {:?}. Run the job again, or raise `wait`",
                self.generation, old.holder, self.timeout
            );
            Error::new(ErrorKind::Database, message).of_lease(self.lease)
        })
    }

    /// How long to keep retrying after this error, whatever `wait` is.
    pub(super) fn left_after(&self, error: &Error) -> Duration {
        match self.pending.unwrap_or_else(|| is_contention(self.shared.dialect(), error)) {
            true => self.waiting.left(),
            false => Duration::ZERO,
        }
    }

    /// Ends the takeover because the work is done. Otherwise every later run of this generation
    /// would expire the lease again.
    pub(super) async fn settle(&self) {
        let args = (self.lease.clone(), self.generation);
        let failed = "the generation could not be updated";
        let settled = self.shared.run_query(failed, args, |link, (lease, generation)| {
            Box::pin(generations::settle(link, lease, *generation))
        });
        if let Err(error) = settled.await {
            debug!(target: TARGET, lease = %self.lease, %error, "the next run retries");
        }
    }

    pub(super) fn warn_of_shutdown(&self) {
        warn!(
            target: TARGET, lease = %self.lease, generation = self.generation,
            "shutting down before the recorded generation has started; run it on another replica"
        );
    }
}

/// Calls [`generations::record`], and cancels a superseded holder in this process.
pub(crate) async fn record(
    shared: &FenceState,
    lease: &LeaseName,
    generation: i64,
    replaces: Option<i64>,
) -> Result<Recorded, Error> {
    if shared.dialect().has_one_writer() {
        // Nothing can be recorded until the holder's open transaction ends.
        let is_replaced = |held| replaces.map_or(held < generation, |old| held == old);
        cancel(shared, lease, |held| held.settings.generation.is_some_and(is_replaced)).await;
    }
    let (failed, args) =
        ("the generation was not confirmed", (lease.clone(), generation, replaces));
    let recorded = shared.run_query(failed, args, |link, (lease, generation, replaces)| {
        Box::pin(generations::record(link, lease, *generation, *replaces))
    });
    let recorded = recorded.await.map_err(|error| error.of_lease(lease))?;
    if let Recorded { pending: true, ended_token: Some(token), .. } = recorded {
        // First, for a run whose acquire has committed but not yet returned.
        shared.seen.note_outdated(lease, token);
        cancel(shared, lease, |held| held.id.token.get() <= token).await;
    }
    Ok(recorded)
}

async fn cancel(shared: &FenceState, lease: &LeaseName, is_outdated: impl Fn(&HeldLease) -> bool) {
    for held in shared.keeper.held().await {
        if held.id.name == *lease && is_outdated(&held) && !held.is_releasing() {
            held.lose(Loss::Outdated);
        }
    }
}
