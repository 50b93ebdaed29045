//! The keeper: one thread, one runtime and one connection of its own for each
//! [`Fence`](crate::Fence), so that neither a blocked executor nor an exhausted pool stops a
//! renewal.
//!
//! The keeper renews leases, notices their loss, and releases them. A release waits for the renewal
//! in flight, because both go through the same connection.

use std::{sync::Arc, thread::JoinHandle, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::TASK_END_TIMEOUT,
        model::{lease::Settings, pauses::Pauses, run_end::RunEnd},
        telemetry::{Telemetry, given_up::Expected},
    },
    db::{Claim, Tables, connection::pool::Connections},
    lease::{keeper::held_lease::HeldLease, run_state::loss::Loss},
};

pub(crate) mod held_lease;
pub(crate) mod timer;

mod backoff;
mod event_loop;
mod release;
mod replacement;
mod roster;
mod task;
mod time_limits;

/// A handle on the keeper's thread. The thread ends with a shutdown, or when the last handle is
/// gone, once nothing is left to release.
#[derive(Clone)]
pub(crate) struct Keeper(mpsc::UnboundedSender<Command>, Arc<Option<JoinHandle<()>>>);

/// How a run has ended. The keeper passes it on with the release.
pub(crate) struct Ending {
    pub(crate) end: RunEnd,
    /// Reported if the release gives the work up.
    pub(crate) given_up: Option<Expected>,
}

enum Command {
    Renew(Arc<HeldLease>),
    Spawn(BoxFuture<'static, ()>),
    Release(Arc<HeldLease>, Option<Box<Ending>>, Option<oneshot::Sender<()>>),
    ReleaseLate(Claim, Settings),
    Pause(Pauses, Instant),
    AwaitIdle(oneshot::Sender<()>),
    Finish,
    Held(oneshot::Sender<Vec<Arc<HeldLease>>>),
    /// The flag is true if no run can need the thread again. The response is whether the thread
    /// ends now.
    Disconnect(bool, oneshot::Sender<bool>),
}

impl Keeper {
    /// Resolves after the first attempt to connect, so that jobs cannot take the server's last
    /// connection before renewal has one.
    pub(crate) async fn start(
        connections: Arc<Connections>,
        tables: Tables,
        telemetry: Telemetry,
    ) -> Result<Self, Error> {
        let failed = |part: &str, error: std::io::Error| {
            let message = format!("the renewal {part} could not be started: {error}");
            Error::new(ErrorKind::Config, message)
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map(Arc::new)
            .map_err(|error| failed("runtime", error))?;
        let (sender, commands) = mpsc::unbounded_channel();
        let (connected, first_attempt) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name("fence-keeper".into())
            .spawn(move || {
                let _entered = telemetry.fence_span().entered();
                let renewing =
                    event_loop::run(connections, tables, runtime.clone(), commands, connected);
                runtime.block_on(renewing.boxed_local());
            })
            .map_err(|error| failed("thread", error))?;
        let _ = first_attempt.await;
        Ok(Self(sender, Some(thread).into()))
    }

    pub(crate) fn renew(&self, lease: &Arc<HeldLease>) {
        // The thread outlives every handle, unless something in it has panicked.
        if self.0.send(Command::Renew(lease.clone())).is_err() {
            let why = "the renewal thread panicked; build a new fence";
            lease.lose(Loss::Unconfirmed(Some(why.into())));
        }
    }

    /// Stops renewing the lease, and releases it. A second call does nothing.
    pub(crate) fn release(
        &self,
        lease: &Arc<HeldLease>,
        ending: Option<Box<Ending>>,
        done: Option<oneshot::Sender<()>>,
    ) {
        let _ = self.0.send(Command::Release(lease.clone(), ending, done));
    }

    /// Releases a lease in the background after an acquire that got no response. That acquire may
    /// have succeeded, or may still arrive.
    pub(crate) fn release_late(&self, claim: Claim, settings: Settings) {
        let _ = self.0.send(Command::ReleaseLate(claim, settings));
    }

    /// Stops the paused runs, except those that began after the query that found the pauses was
    /// `sent`: their job has been resumed.
    pub(crate) fn note_pauses(&self, pauses: &Pauses, sent: Instant) {
        if !pauses.is_empty() {
            let _ = self.0.send(Command::Pause(pauses.clone(), sent));
        }
    }

    /// Runs a task that must not block, for at most as long as the keeper's thread lives.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) {
        let _ = self.0.send(Command::Spawn(task));
    }

    /// Resolves when no lease is held, and none is being released.
    pub(crate) async fn idle(&self) {
        let (done, idle) = oneshot::channel();
        let _ = self.0.send(Command::AwaitIdle(done));
        let _ = idle.await;
    }

    /// For a fence that starts no more runs. The keeper looks only once more for an acquire that
    /// got no response, and disconnects as soon as it is idle.
    pub(crate) fn finish(&self) {
        let _ = self.0.send(Command::Finish);
    }

    /// The leases of the runs that have not ended, including lost ones.
    pub(crate) async fn held(&self) -> Vec<Arc<HeldLease>> {
        let (response, held) = oneshot::channel();
        let _ = self.0.send(Command::Held(response));
        held.await.unwrap_or_default()
    }

    /// Closes the keeper's connection, unless there is something to do for it. With `is_final`,
    /// the thread then ends too.
    pub(crate) async fn disconnect(&self, is_final: bool) {
        let (done, disconnected) = oneshot::channel();
        let _ = self.0.send(Command::Disconnect(is_final, done));
        let (is_ending, since) = (disconnected.await.unwrap_or(false), std::time::Instant::now());
        // A join would block this task's thread.
        while is_ending
            && since.elapsed() < TASK_END_TIMEOUT
            && self.1.iter().any(|thread| !thread.is_finished())
        {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{held_lease::tests::held, roster::Roster, *};
    use crate::base::model::lease::LeaseOptions;

    #[tokio::test]
    async fn a_keeper_that_is_gone_keeps_nothing() {
        let (sender, commands) = mpsc::unbounded_channel();
        drop(commands);
        let lease = held(LeaseOptions::new());
        Keeper(sender, None.into()).renew(&lease);
        let loss = lease.loss();
        assert!(matches!(loss, Some(Loss::Unconfirmed(Some(why))) if why.contains("panicked")));
    }

    #[tokio::test]
    async fn a_keeper_that_panics_loses_what_it_kept() {
        let lease = held(LeaseOptions::new());
        let kept = lease.clone();
        let thread = tokio::task::spawn_blocking(move || {
            let mut roster = Roster::default();
            roster.add(kept);
            panic!("as a log does that cannot be written");
        });
        assert!(thread.await.is_err());
        let loss = lease.loss();
        assert!(matches!(loss, Some(Loss::Unconfirmed(Some(why))) if why.contains("panicked")));
    }
}
