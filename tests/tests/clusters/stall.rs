//! Holds a payout at a chosen point. Unlike a `Gate`, it has no timeout for the job, which waits
//! through a whole failover, and it lets the job's successor pass.

use std::{collections::HashMap, sync::Mutex};

use fence_tests::stepper::within;
use tokio::sync::oneshot;

use crate::ledger::Entry;

/// Not the first step, so that a successor needs a record that the former primary has committed.
pub const STALLED_STEP: i64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Point {
    /// No transaction is open.
    BeforeStep,
    /// The step has made its writes.
    BeforeCommit,
}

/// A job that is waiting at its point.
pub struct Stalled(oneshot::Sender<()>);

impl Stalled {
    /// Lets the job continue, unless it was cancelled meanwhile.
    pub fn resume(self) {
        _ = self.0.send(());
    }

    pub fn is_waiting(&self) -> bool {
        !self.0.is_closed()
    }
}

#[derive(Default)]
pub struct Stalls(Mutex<HashMap<(i64, Point), oneshot::Sender<Stalled>>>);

impl Stalls {
    /// Calls `start`, and waits until the payout has stopped at `point`.
    pub async fn hold<T>(
        &self,
        payout: i64,
        point: Point,
        start: impl FnOnce() -> T,
    ) -> (Stalled, T) {
        let (sender, reached) = oneshot::channel();
        self.0.lock().unwrap().insert((payout, point), sender);
        let started = start();
        let stalled = within(&format!("payout {payout} reaches {point:?}"), reached).await;
        (stalled.unwrap(), started)
    }

    /// A job calls this at each point of each step.
    pub async fn pass(&self, entry: Entry, point: Point) {
        if entry.step != STALLED_STEP {
            return;
        }
        let reached = self.0.lock().unwrap().remove(&(entry.payout, point));
        if let Some(reached) = reached {
            let (sender, resumed) = oneshot::channel();
            _ = reached.send(Stalled(sender));
            _ = resumed.await;
        }
    }
}
