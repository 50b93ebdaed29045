//! The task that sweeps the tables while a service runs.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tracing::{Instrument, debug, warn};

use super::{Sweep, TABLES, pace::Pace, recent_history};
use crate::{
    base::{error::Error, limits::jittered},
    db::Identity,
    lease::state::shared::FenceState,
    work::{
        run_work::RunWork,
        sql::prune::{PAGE, Position, Table},
    },
};

const TARGET: &str = "fence_runtime::prune";
/// Leaves the database to the jobs that are due when a service starts.
const START_DELAY: Duration = Duration::from_secs(60);
const IDLE_DELAY: Duration = Duration::from_secs(5);
const MIN_DELAY: Duration = Duration::from_millis(50);

/// Starts the task unless it is running. It ends with the fence.
pub(crate) fn start(shared: &Arc<FenceState>) {
    shared.pruning.start(|wake| {
        let activity = shared.pruning.activity.clone();
        tokio::spawn(sweep_after_delay(Arc::downgrade(shared), wake, activity))
    });
}

/// The body of the task. `wake` ends the delay early.
pub(crate) async fn sweep_after_delay(
    fence: Weak<FenceState>,
    wake: Arc<Notify>,
    activity: Arc<Notify>,
) {
    if tokio::time::timeout(jittered(START_DELAY), wake.notified()).await.is_err() {
        activity.notified().await;
    }
    let Some(span) = fence.upgrade().map(|it| it.telemetry.fence_span()) else { return };
    sweep_tables(fence, &activity).instrument(span).await;
}

/// Speeds up the sweep if this run writes rows that expire.
pub(crate) fn count_run(shared: &Arc<FenceState>, id: &Identity) {
    let expiring = id.work.as_ref().filter(|work| work.kept.is_some());
    if expiring.is_some() || RunWork::of(id).attempt.is_some() {
        shared.pruning.count_run(&id.name, expiring.map(|work| &work.key));
        start(shared);
    }
}

/// For a process that is about to end: sweeps a page of each table, and more for each of its runs.
/// It sends nothing if there was no run.
pub(crate) async fn sweep_once(shared: &FenceState) {
    let runs = shared.pruning.take_runs();
    for (mut sweep, mut pace) in first_sweeps(shared).into_iter().filter(|_| runs > 0) {
        pace.advance(Duration::ZERO, runs);
        while pace.is_due() {
            step(shared, &mut sweep, &mut pace).await;
        }
        // Operators' actions are kept longer than runs. If they fill the oldest page, every process
        // would stop there.
        if sweep.table == Table::History
            && sweep.after.is_some()
            && let Err(error) = recent_history(shared, PAGE as u64 + runs).await
        {
            warn_of_failure(sweep.table, &error);
        }
    }
}

/// A sweep starts only after a run or a poll, so that an idle service lets its database sleep.
async fn sweep_tables(fence: Weak<FenceState>, activity: &Notify) {
    let Some(shared) = fence.upgrade() else { return };
    shared.pruning.mark_long_lived();
    let mut sweeps = first_sweeps(&shared);
    drop(shared);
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
        if !is_busy {
            activity.notified().await;
        }
    }
}

/// The completion records are swept from those of a random run. Replicas then share the table, and
/// frequent restarts do not keep them from reaching its end.
fn first_sweeps(shared: &FenceState) -> Vec<(Sweep, Pace)> {
    let sweeps = TABLES.into_iter().map(Sweep::new).map(|mut sweep| {
        if let (Table::Completions, Some((lease, key))) = (sweep.table, shared.pruning.sample()) {
            sweep.after = Some(Position::of_completion(shared.dialect(), lease.as_str(), &key));
            sweep.is_partial = true;
        }
        (sweep, Pace::new())
    });
    sweeps.collect()
}

async fn step(shared: &FenceState, sweep: &mut Sweep, pace: &mut Pace) {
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
            warn_of_failure(table, &error);
            pace.rest();
        }
    }
}

fn warn_of_failure(table: Table, error: &Error) {
    warn!(target: TARGET, ?table, %error, "pruning failed, and is retried later");
}
