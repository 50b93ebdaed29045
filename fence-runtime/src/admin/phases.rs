//! For fence's own tests: compares the SQL rules about work rows with [`Phase`].

use super::Admin;
use crate::{
    admin::sql::phases::{self, Facts},
    base::error::Error,
    work::plan::{
        phase::{Delay, Phase},
        rows::WorkRow,
        snapshot::{Snapshot, Target},
    },
};

impl<DB> Admin<DB> {
    /// Returns the phase of each work row, or a description of how SQL disagrees with it.
    #[doc(hidden)]
    pub async fn compare_phases(&self) -> Result<Vec<Result<String, String>>, Error> {
        let clock = self.clock().await?;
        let mut results = Vec::new();
        for (row, by_sql) in self.read(phases::of_all_rows(&self.tables, &clock)).await? {
            let target = Target::new(&row.lease_name.parse()?, "", Some(&row.work_key));
            let snapshot = self.snapshot(target).await?;
            let held_back = self.run_query("a row could not be read", row.clone(), |link, row| {
                Box::pin(phases::is_held_back(link, row))
            });
            let in_sql = (by_sql, held_back.await?);
            let in_rust = (facts(&snapshot, &row), is_held_back(&snapshot, &row));
            results.push(if in_sql == in_rust {
                Ok(format!("{:?}", snapshot.phase(&row)))
            } else {
                Err(format!("SQL: {in_sql:?}\nRust: {in_rust:?}\n{snapshot:?}"))
            });
        }
        Ok(results)
    }
}

fn facts(snapshot: &Snapshot, row: &WorkRow) -> Facts {
    let is_running = snapshot.is_running(row);
    let is_waiting = row.is_open() && !is_running;
    let is_exhausted = is_waiting && row.is_exhausted(row.max_attempts);
    let is_retried = is_waiting && !is_exhausted && row.retry_at.is_some();
    Facts {
        is_done: snapshot.phase(row) == Phase::Done,
        is_running,
        is_exhausted,
        is_postponed: row.phase() == Phase::Waiting(Delay::Postponed),
        outcome: if is_running { row.outcome.clone() } else { snapshot.outcome(row) },
        retry_at: is_retried.then(|| snapshot.retry_at(row)),
    }
}

fn is_held_back(snapshot: &Snapshot, row: &WorkRow) -> bool {
    match row.phase() {
        _ if row.units > 1 => true,
        Phase::Refused | Phase::Dismissed(_) | Phase::Cancelled => true,
        Phase::Waiting(Delay::Postponed) => snapshot.retry_at(row) > snapshot.now,
        Phase::Waiting(_) | Phase::Running | Phase::Lost(_) | Phase::Stopped | Phase::Done => false,
    }
}
