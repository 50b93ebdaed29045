//! The queues in which keys wait.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::Key;

/// A key's place in the queue of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// When a key with a timer wakes, or else the local time at which it woke.
    pub(super) time: i64,
    /// Random for a job. Requests are numbered in the order in which they are to run.
    pub(super) rank: u64,
}

pub(super) type Queue = BTreeMap<Position, Key>;

/// Keys that wait behind each other. Lanes take turns, so a long one cannot starve the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    List(usize),
    /// Triggers and reruns.
    Triggers,
    /// The retries of the job with this name.
    Retries(Arc<str>),
}

impl Lane {
    pub(super) fn of(key: &Key, list: usize) -> Self {
        match key {
            Key::Job(_) => Self::List(list),
            Key::Request(request) if request.is_retry() => Self::Retries(request.job.clone()),
            Key::Request(_) => Self::Triggers,
        }
    }
}

/// A queue for each lane that has keys. The lane that has waited longest is first.
#[derive(Default)]
pub(super) struct Lanes(VecDeque<(Lane, Queue)>);

impl Lanes {
    pub(super) fn insert(&mut self, lane: Lane, position: Position, key: Key) {
        let index = self.index_of(&lane).unwrap_or_else(|| {
            self.0.push_back((lane, Queue::new()));
            self.0.len() - 1
        });
        let (_, queue) = &mut self.0[index];
        queue.insert(position, key);
    }

    pub(super) fn remove(&mut self, lane: &Lane, position: Position) {
        let Some(index) = self.index_of(lane) else { return };
        let (_, queue) = &mut self.0[index];
        queue.remove(&position);
        if queue.is_empty() {
            self.0.remove(index);
        }
    }

    /// Returns the first key of the first eligible lane, and moves that lane to the back. The key
    /// leaves its queue when its state changes.
    pub(super) fn serve(&mut self, is_eligible: impl Fn(&Lane) -> bool) -> Option<Key> {
        let index = self.lanes().position(is_eligible)?;
        let (lane, queue) = self.0.remove(index)?;
        let first = queue.values().next().cloned();
        self.0.push_back((lane, queue));
        first
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Lane, Queue)> {
        self.0.iter()
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = &Lane> {
        self.0.iter().map(|(lane, _)| lane)
    }

    pub(super) fn len_of(&self, lane: &Lane) -> usize {
        self.0.iter().find(|(other, _)| other == lane).map_or(0, |(_, queue)| queue.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn index_of(&self, lane: &Lane) -> Option<usize> {
        self.lanes().position(|other| other == lane)
    }
}
