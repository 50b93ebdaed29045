//! What a run writes beside its lease: its work row and its history entry.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use super::{
    Start, backlog,
    changes::Changes,
    rows::{NEW, WorkRow, WorkState, new_version},
    snapshot::Snapshot,
};

/// How far the database's clock may be from the estimate by which a plan was made, including the
/// time that the plan waits for a slot.
const ESTIMATE_TOLERANCE: i64 = 2_000_000;

/// Travels with an acquire, and with the commit or release that ends the run.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) row_state: RowState,
    pub(crate) start: Start,
    pub(crate) changes: Changes,
    /// The other names that are bound to the job's schedule row.
    pub(crate) other_names: Vec<Arc<str>>,
    /// A batch acquires the lease only while the database's clock is in this range.
    pub(crate) valid: RangeInclusive<i64>,
    /// The option `delay`, in microseconds.
    pub(crate) start_delay: i64,
    /// The retention of the history, if it is on.
    pub(crate) history: Option<Duration>,
    /// The row's version after the release. A release that is repeated recognizes its work by it.
    pub(crate) released_version: i64,
    /// The schedule row's version after a success that is behind, if nothing else has changed it.
    pub(crate) succeeded_version: i64,
    /// What the plan has read, if the next one can do without a read.
    pub(super) backlog: Option<Box<Snapshot>>,
}

/// What an attempt knows about its work row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowState {
    /// The row does not exist yet.
    New,
    /// The row has the version that was read.
    Stored,
    /// Nothing was read, so the database counts the attempt.
    Unplanned,
    /// It starts nothing: see [`Step::Confirm`](super::Step::Confirm).
    Void,
}

impl Attempt {
    /// `ready_at` is when the work is due, apart from its delay and its backoff.
    pub(crate) fn planned(
        start: Start,
        changes: Changes,
        snapshot: &Snapshot,
        ready_at: i64,
        start_delay: i64,
        history: Option<Duration>,
    ) -> Self {
        let now = snapshot.now;
        let due = ready_at.saturating_add(start_delay);
        let stored = snapshot.work.iter().find(|row| row.work_key == start.row.work_key);
        let due = stored.map_or(due, |row| snapshot.retry_at(row).max(due));
        let valid = match snapshot.is_remembered {
            true => due.max(now - ESTIMATE_TOLERANCE)..=now.saturating_add(ESTIMATE_TOLERANCE),
            false => 0..=i64::MAX,
        };
        let row_state = if start.row.version == NEW { RowState::New } else { RowState::Stored };
        Self {
            backlog: backlog::of(&start, &changes, snapshot),
            row_state,
            start,
            changes,
            other_names: snapshot.other_names.clone(),
            valid,
            start_delay,
            history,
            released_version: new_version(),
            succeeded_version: new_version(),
        }
    }

    pub(crate) fn unplanned(row_state: RowState, row: WorkRow, history: Option<Duration>) -> Self {
        Self {
            row_state,
            ..Self::planned(Start::of(row), Changes::new(), &Snapshot::default(), 0, 0, history)
        }
    }

    pub(crate) fn row(&self) -> &WorkRow {
        &self.start.row
    }

    /// Its work is given up if it fails.
    pub(crate) fn is_last(&self) -> bool {
        self.row().state == WorkState::Running && self.row().is_exhausted(self.row().max_attempts)
    }
}
