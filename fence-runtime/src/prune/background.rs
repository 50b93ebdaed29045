//! The task that sweeps the tables while a service runs.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{Sweep, TABLES, pace::Pace};
use crate::{
    backend::{
        Backend, Identity,
        prune::{Position, Table},
    },
    limits::jittered,
    state::shared::Shared,
};

const TARGET: &str = "fence_runtime::prune";
/// Leaves the database to the jobs that are due when a service starts.
const START_DELAY: Duration = Duration::from_secs(60);
const IDLE_DELAY: Duration = Duration::from_secs(5);
const MIN_DELAY: Duration = Duration::from_millis(50);

/// Starts the task unless it is running. It ends with the fence.
pub(crate) fn start<DB: Backend>(shared: &Arc<Shared<DB>>) {
    shared.pruning.start(|wake| {
        let shared = Arc::downgrade(shared);
        tokio::spawn(async move {
            let _ = tokio::time::timeout(jittered(START_DELAY), wake.notified()).await;
            sweep_tables(shared).await;
        })
    });
}

/// Speeds up the sweep if this run writes rows that expire.
pub(crate) fn count_run<DB: Backend>(shared: &Arc<Shared<DB>>, id: &Identity) {
    let expiring = id.work.as_ref().filter(|work| work.kept.is_some());
    if expiring.is_some() || id.attempt.is_some() {
        shared.pruning.count_run(&id.name, expiring.map(|work| &work.key));
        start(shared);
    }
}

async fn sweep_tables<DB: Backend>(fence: Weak<Shared<DB>>) {
    let Some(mut sweeps) = fence.upgrade().map(|shared| first_sweeps(&shared)) else { return };
    let mut previous = Instant::now();
    while let Some(shared) = fence.upgrade().filter(|shared| !shared.stopping.has_begun()) {
        let (now, runs) = (Instant::now(), shared.pruning.take_runs());
        for (sweep, pace) in &mut sweeps {
            pace.advance(now - previous, runs);
            if pace.is_due() && !shared.stopping.has_begun() {
                step(&shared, sweep, pace).await;
            }
        }
        previous = now;
        drop(shared);
        // Pruning uses a connection, or SQLite's write lock, for at most a quarter of the time.
        let is_busy = sweeps.iter().any(|(_, pace)| pace.is_due());
        sleep((now.elapsed() * 3).max(if is_busy { MIN_DELAY } else { IDLE_DELAY })).await;
    }
}

/// The completion records are swept from those of a random run. Replicas then share the table, and
/// frequent restarts do not keep them from reaching its end.
fn first_sweeps<DB: Backend>(shared: &Shared<DB>) -> Vec<(Sweep, Pace)> {
    shared.pruning.mark_long_lived();
    let sweeps = TABLES.into_iter().map(Sweep::new).map(|mut sweep| {
        if let (Table::Completions, Some((lease, key))) = (sweep.table, shared.pruning.sample()) {
            sweep.after = Some(Position::of_completion::<DB::Protocol>(lease.as_str(), &key));
            sweep.is_partial = true;
        }
        (sweep, Pace::new())
    });
    sweeps.collect()
}

async fn step<DB: Backend>(shared: &Shared<DB>, sweep: &mut Sweep, pace: &mut Pace) {
    let table = sweep.table;
    match sweep.step(shared).await {
        Ok(rows) => {
            if rows > 0 {
                debug!(target: TARGET, ?table, rows, "pruned expired rows");
            }
            if sweep.after.is_some() {
                pace.page_done(rows);
            } else if !std::mem::take(&mut sweep.is_partial) {
                pace.rest();
            }
        }
        Err(error) => {
            warn!(target: TARGET, ?table, %error, "pruning failed, and is retried later");
            pace.rest();
        }
    }
}
