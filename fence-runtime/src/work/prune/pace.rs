//! How fast a table is swept: slowly in an idle service, and faster than runs add rows.

use std::time::Duration;

use crate::work::sql::prune::PAGE;

const IDLE_ROWS_PER_SECOND: f64 = 25.0;
/// Rows that are read for each run, and for each pruned row.
const ROWS_PER_CHANGE: f64 = 5.0;
const MAX_BUDGET: f64 = 1e6;
/// The delay after a complete pass or an error.
const PASS_DELAY: Duration = Duration::from_secs(300);

pub(super) struct Pace {
    /// Rows that may be read.
    budget: f64,
    rest: Duration,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self { budget: PAGE as f64, rest: Duration::ZERO }
    }

    pub(super) fn advance(&mut self, elapsed: Duration, runs: u64) {
        let earned = elapsed.as_secs_f64() * IDLE_ROWS_PER_SECOND + runs as f64 * ROWS_PER_CHANGE;
        self.budget = MAX_BUDGET.min(self.budget + earned);
        self.rest = self.rest.saturating_sub(elapsed);
    }

    pub(super) fn is_due(&self) -> bool {
        self.rest.is_zero() && self.budget >= PAGE as f64
    }

    pub(super) fn page_done(&mut self, pruned: usize) {
        self.budget += pruned as f64 * ROWS_PER_CHANGE - PAGE as f64;
    }

    pub(super) fn rest(&mut self) {
        (self.budget, self.rest) = (0.0, PASS_DELAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pages read in an hour from an endless table, at no more than ten a second.
    fn pages(runs_a_minute: u64, expired_in_a_page: usize) -> usize {
        let (mut pace, mut pages) = (Pace::new(), 0);
        for tick in 0..36_000 {
            let runs = if tick % 600 == 0 { runs_a_minute } else { 0 };
            pace.advance(Duration::from_millis(100), runs);
            if pace.is_due() {
                pace.page_done(expired_in_a_page);
                pages += 1;
            }
        }
        pages
    }

    #[test]
    fn an_idle_service_reads_three_pages_a_minute() {
        assert_eq!(pages(0, 0) / 60, 3);
    }

    #[test]
    fn pruning_matches_the_runs_when_a_tenth_of_the_rows_is_expired() {
        assert!(pages(10_000, PAGE / 10) * (PAGE / 10) >= 10_000 * 60);
    }

    #[test]
    fn a_backlog_is_pruned_at_full_speed() {
        assert_eq!(pages(0, PAGE), 36_000);
    }
}
