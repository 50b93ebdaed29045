//! Remembers the `once` items that are done or given up, and still listed. The scheduler does not
//! plan those again, so only a comparison with the database shows that their commits are lost.
//! This file decides without I/O; [`lost_work`](super::lost_work) queries and reports.

use std::{cmp::Reverse, collections::HashMap};

use super::core::JobId;
use crate::{
    base::model::micros::micros,
    db::Identity,
    work::{
        plan::{
            Idle, Step,
            snapshot::{CLOCK_TOLERANCE, Snapshot},
        },
        run_work::RunWork,
        sql::finished::Stored,
    },
};

/// A failover loses the latest commits, so each check reads this many of the most recent items.
const MOST_RECENT: usize = 100;
/// How many of the other items each check reads.
const IN_TURN: usize = 100;

/// What the database had stored when an item was found to be finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    /// 0 if the lease was never acquired, as for work that was cancelled before its first attempt.
    token: i64,
    /// By the database's clock.
    at: i64,
    /// The completion record exists at least until then. `None` for given-up work.
    kept_until: Option<i64>,
}

impl Ending {
    /// `None` if the plan has found the item open.
    pub(super) fn of_plan(snapshot: &Snapshot, step: &Step) -> Option<Self> {
        let at = match step {
            Step::Wait { why: Idle::Done(completion), .. } => completion.done_at,
            Step::Wait { why: Idle::GivenUp, .. } => snapshot.work.first()?.updated_at,
            _ => return None,
        };
        let token = snapshot.lease.as_ref().map_or(0, |lease| lease.token);
        Some(Self { token, at, kept_until: snapshot.kept_until })
    }

    /// For a run that has just succeeded.
    pub(super) fn of_success(id: &JobId, run: &Identity, now: i64) -> Option<Self> {
        let work = run.work.as_ref().filter(|work| id.once_key.as_ref() == Some(&work.key))?;
        // The job may have continued for long after its completion.
        let started_at = RunWork::of(run).attempt.as_ref()?.row().updated_at;
        let kept_until = started_at.saturating_add(work.kept.map_or(i64::MAX, micros));
        Some(Self { token: run.token.get(), at: now, kept_until: Some(kept_until) })
    }

    fn compare(&self, stored: &Stored) -> Finding {
        let must_exist = self.kept_until.is_some_and(|until| until > stored.now + CLOCK_TOLERANCE);
        if stored.token < self.token {
            Finding::TokenSetBack
        } else if must_exist && stored.kept_until.is_none() {
            Finding::RecordMissing
        } else {
            Finding::Intact
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Intact,
    RecordMissing,
    TokenSetBack,
}

/// The first reload after an item's end may have read the list before that, so only the second
/// shows that the item stays listed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    NotReloaded,
    ReloadedOnce,
    StaysListed,
}

struct Item {
    list: usize,
    listing: Listing,
    ending: Ending,
    /// The number of the check that has last read it, or else of the one before it was added.
    turn: u64,
    finding: Finding,
}

/// An item as it was remembered before a check's query.
pub(super) struct Expected {
    pub(super) id: JobId,
    ending: Ending,
}

/// The result of one check.
#[derive(Default)]
pub(super) struct Losses {
    /// The items whose lease has a lower token than before, or no row.
    pub(super) set_back: Vec<JobId>,
    /// Earlier checks had left no item in that state.
    pub(super) is_new_setback: bool,
    /// The items that have only lost their completion record, unless that was already known.
    pub(super) newly_missing: Vec<JobId>,
}

#[derive(Default)]
pub(super) struct FinishedItems {
    items: HashMap<JobId, Item>,
    checks: u64,
}

impl FinishedItems {
    pub(super) fn insert(&mut self, id: JobId, list: usize, ending: Ending, listing: Listing) {
        let item = Item { list, listing, ending, turn: self.checks, finding: Finding::Intact };
        self.items.insert(id, item);
    }

    pub(super) fn remove(&mut self, id: &JobId) {
        self.items.remove(id);
    }

    pub(super) fn note_reload(&mut self, list: usize, left: &[JobId]) {
        for id in left {
            self.remove(id);
        }
        for item in self.items.values_mut().filter(|item| item.list == list) {
            item.listing = match item.listing {
                Listing::NotReloaded => Listing::ReloadedOnce,
                Listing::ReloadedOnce | Listing::StaysListed => Listing::StaysListed,
            };
        }
    }

    /// The items that stay in this list although they are done.
    pub(super) fn done(&self, list: usize) -> impl Iterator<Item = &JobId> {
        let of_list = self.staying().filter(move |(_, item)| item.list == list);
        of_list.filter(|(_, item)| item.ending.kept_until.is_some()).map(|(id, _)| id)
    }

    fn staying(&self) -> impl Iterator<Item = (&JobId, &Item)> {
        self.items.iter().filter(|(_, item)| item.listing == Listing::StaysListed)
    }

    /// Chooses the items that the next check reads.
    pub(super) fn next_check(&self) -> Vec<Expected> {
        let mut items = Vec::from_iter(self.staying());
        if items.len() > MOST_RECENT + IN_TURN {
            items.select_nth_unstable_by_key(MOST_RECENT, |(_, it)| Reverse(it.ending.at));
            let others = &mut items[MOST_RECENT..];
            others.select_nth_unstable_by_key(IN_TURN, |(_, it)| (it.turn, Reverse(it.ending.at)));
            items.truncate(MOST_RECENT + IN_TURN);
        }
        items.iter().map(|&(id, item)| Expected { id: id.clone(), ending: item.ending }).collect()
    }

    /// Ignores the items that have left their list or ended again during the query.
    pub(super) fn compare(&mut self, expected: Vec<Expected>, stored: &[Stored]) -> Losses {
        self.checks += 1;
        let is_new_setback = self.items.values().all(|it| it.finding != Finding::TokenSetBack);
        let mut losses = Losses { is_new_setback, ..Losses::default() };
        for (Expected { id, ending }, stored) in expected.into_iter().zip(stored) {
            let Some(item) = self.items.get_mut(&id).filter(|item| item.ending == ending) else {
                continue;
            };
            let finding = ending.compare(stored);
            match finding {
                Finding::TokenSetBack => losses.set_back.push(id),
                Finding::RecordMissing if item.finding != finding => losses.newly_missing.push(id),
                Finding::RecordMissing => {}
                // Another replica may have completed given-up work, after an operator's retry.
                Finding::Intact => item.ending.kept_until = stored.kept_until.or(ending.kept_until),
            }
            item.finding = finding;
            item.turn = self.checks;
        }
        losses
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn finish(items: &mut FinishedItems, at: i64, token: i64) {
        let id = JobId::new("pay".parse().unwrap(), "pay".into(), Some(at.to_string().into()));
        items.insert(id, 0, Ending { token, at, kept_until: None }, Listing::StaysListed);
    }

    fn with_items(count: i64) -> FinishedItems {
        let mut items = FinishedItems::default();
        (0..count).for_each(|at| finish(&mut items, at, 1));
        items
    }

    fn stored(token: i64) -> Vec<Stored> {
        (0..200).map(|_| Stored { now: 0, token, kept_until: None }).collect()
    }

    fn check(items: &mut FinishedItems) -> BTreeSet<i64> {
        let expected = items.next_check();
        let read = expected.iter().map(|it| it.ending.at).collect();
        assert!(items.compare(expected, &stored(1)).set_back.is_empty());
        read
    }

    #[test]
    fn a_check_of_100_000_items_reads_the_latest_and_some_others() {
        let mut items = with_items(100_000);
        assert_eq!(check(&mut items), (99_800..100_000).collect());
        assert_eq!(check(&mut items), (99_700..99_800).chain(99_900..100_000).collect());
    }

    #[test]
    fn old_items_get_their_turn_while_new_ones_keep_ending() {
        let mut items = with_items(1000);
        let mut read = BTreeSet::new();
        for round in 1..=9 {
            read.extend(check(&mut items));
            (0..300).for_each(|at| finish(&mut items, round * 1000 + at, 1));
        }
        assert_eq!(read.range(..1000).count(), 1000);
    }

    #[test]
    fn a_run_during_the_query_is_no_setback() {
        let mut items = with_items(1);
        let expected = items.next_check();
        finish(&mut items, 0, 2);
        assert!(items.compare(expected, &stored(1)).set_back.is_empty());
        assert_eq!(items.compare(items.next_check(), &stored(1)).set_back.len(), 1);
    }
}
