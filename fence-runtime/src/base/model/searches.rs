//! Remembers the latest searches of a cron expression in one direction. All tenants of a job repeat
//! them, and one for a rare date visits every day up to it.

use std::sync::{Mutex, PoisonError};

const KEPT: usize = 8;

/// Each entry is a start and the match that was found from there, the newest last. Every start
/// between the two leads to that match.
#[derive(Default)]
pub(super) struct Searches(Mutex<Vec<(i64, i64)>>);

impl Searches {
    pub(super) fn find(&self, from: i64, search: impl FnOnce() -> Option<i64>) -> Option<i64> {
        let entries = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let covers = |&&(a, b): &&(i64, i64)| (a.min(b)..=a.max(b)).contains(&from);
        if let Some(&(_, found)) = entries().iter().find(covers) {
            return Some(found);
        }
        let (found, mut entries) = (search()?, entries());
        entries.retain(|entry| entry.1 != found);
        if entries.len() == KEPT {
            entries.remove(0);
        }
        entries.push((from, found));
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_agrees_with_the_search_and_saves_most_calls() {
        let mut rng = fastrand::Rng::with_seed(7);
        for round_up in [0, 9] {
            let (searches, mut calls) = (Searches::default(), 0);
            for from in std::iter::repeat_with(|| rng.i64(0..90)).take(1000) {
                let nearest = (from + round_up) / 10 * 10;
                let found = searches.find(from, || Some(nearest).inspect(|_| calls += 1));
                assert_eq!(found, Some(nearest));
            }
            assert!(calls < 500 && searches.0.lock().unwrap().len() == KEPT, "{calls}");
        }
    }
}
