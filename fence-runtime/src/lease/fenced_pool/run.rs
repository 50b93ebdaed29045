//! The drain before a job's body.

use std::{pin::pin, time::Duration};

use futures_util::future::{BoxFuture, Either, select};
use tokio::time::timeout;

use super::{
    drain::{Drain, Drained},
    supported,
};
use crate::{
    base::error::Error,
    db::leases,
    lease::{
        run_state::{Event, loss::Loss},
        state::{active_run::Run, shared::FenceState},
    },
};

/// The previous run has just closed its pool, and the server needs a moment to end those sessions.
/// That needs neither a privilege nor a warning.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// MySQL took 24 s to roll back 300,000 rows.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long a drain continues during a shutdown. A job that `Fence::start` has just accepted must
/// still run, but a slow rollback need not hold up a deploy.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the job's body must not start.
pub(crate) enum NotDrained {
    ShuttingDown,
    /// The run's state has the loss.
    Lost,
    Failed(Error),
}

/// A job without a pool can share its lease with one that has a pool, or have had one before a
/// deploy.
pub(crate) fn needs_drain(shared: &FenceState, run: &Run) -> bool {
    run.lease.settings.fenced_pool || run.may_follow_sessions && supported(shared).is_ok()
}

/// Ends the sessions of earlier runs.
pub(crate) fn drain<'a>(
    shared: &'a FenceState,
    run: &'a Run,
) -> BoxFuture<'a, Result<(), NotDrained>> {
    Box::pin(async move {
        let has_pool = run.lease.settings.fenced_pool;
        if has_pool {
            run.state.apply(Event::PoolEnabled);
        }
        let drain = Drain {
            whose: "an earlier run's",
            failed: "an earlier run's fenced pool may still write, so the job was not started",
            ..Drain::of_run(shared, run, GRACE_PERIOD)
        };
        let drained =
            match select(pin!(drain.run(DRAIN_TIMEOUT)), pin!(interruption(shared, run))).await {
                Either::Left((drained, _)) => drained,
                Either::Right((why, _)) => return Err(why),
            };
        match drained {
            Ok(Drained::Empty) => Ok(()),
            Ok(Drained::Overtaken(row)) => {
                run.lease
                    .lose(shared.seen.read_loss(&run.id, row.as_deref()).unwrap_or(Loss::RowGone));
                Err(NotDrained::Lost)
            }
            // A service without a fenced pool need not be allowed to look for sessions.
            Err(error)
                if !has_pool
                    && error.as_sqlx().is_some_and(|it| shared.dialect().is_denied(it)) =>
            {
                Ok(())
            }
            Ok(Drained::Stuck(error)) | Err(error) => {
                Err(NotDrained::Failed(run.id.named_in(error)))
            }
        }
    })
}

async fn interruption(shared: &FenceState, run: &Run) -> NotDrained {
    let shutdown = async {
        shared.stopping.begun().await;
        let _ = timeout(SHUTDOWN_TIMEOUT, shared.stopping.over()).await;
    };
    tokio::select! {
        () = run.state.lost() => NotDrained::Lost,
        () = shutdown => NotDrained::ShuttingDown,
        never = run.note_polls() => match never {},
    }
}

/// Reads the lease's row. `None`: the run still holds the lease.
pub(super) async fn read_loss(shared: &FenceState, run: &Run) -> Option<Loss> {
    let failed = "the lease row could not be read";
    let name = run.id.name.clone();
    match shared
        .run_query(failed, name, |link, name| Box::pin(leases::select(link, Some(name))))
        .await
    {
        Ok(rows) => shared.seen.read_loss(&run.id, rows.first()),
        Err(error) => Some(Loss::Unconfirmed(Some(error.to_string().into()))),
    }
}
