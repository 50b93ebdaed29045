//! The order in which requests get a connection after a full server has rejected them.
//!
//! A place in this queue expires unless its request keeps renewing it. With a mutex, a branch that
//! its job has stopped polling would block all other requests.

use std::{collections::BTreeMap, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::base::limits::RENEWAL_TIMEOUT;

/// Covers one more attempt to connect, and the delay before it.
const PLACE_LIFETIME: Duration = Duration::from_secs(3);
/// How often a waiting request renews its place, and checks whether earlier ones have expired.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The first variant is served first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Renewal,
    LeaseQuery,
    Job,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    priority: Priority,
    number: u64,
}

#[derive(Default)]
struct Places {
    expiries: BTreeMap<Position, Instant>,
    next_number: u64,
}

#[derive(Default)]
pub(super) struct RejectedQueue(watch::Sender<Places>);

/// A rejected request. It leaves the queue when this is dropped.
pub(super) struct Place<'a> {
    queue: &'a RejectedQueue,
    position: Position,
}

impl RejectedQueue {
    pub(super) fn enter(&self, priority: Priority) -> Place<'_> {
        let mut number = 0;
        self.0.send_modify(|places| {
            number = places.next_number;
            places.next_number += 1;
        });
        let place = Place { queue: self, position: Position { priority, number } };
        place.renew();
        place
    }

    /// Waits for the requests that are now ahead of this one. It has a `place` if it was rejected.
    pub(super) async fn give_way(&self, priority: Priority, place: Option<&Place<'_>>) {
        if self.0.borrow().expiries.is_empty() {
            return;
        }
        let mut places = self.0.subscribe();
        let arrival = places.borrow().next_number;
        let position = place.map_or(Position { priority, number: arrival }, |it| it.position);
        loop {
            if let Some(place) = place {
                place.renew();
            }
            if !places.borrow_and_update().has_one_ahead(position, arrival) {
                return;
            }
            let _ = timeout(CHECK_INTERVAL, places.changed()).await;
        }
    }
}

impl Places {
    /// Places from `arrival` on do not count, so that a stream of lease queries starves no job.
    fn has_one_ahead(&self, position: Position, arrival: u64) -> bool {
        let now = Instant::now();
        let mut ahead = self.expiries.range(..position);
        ahead.any(|(other, expiry)| other.number < arrival && *expiry > now)
    }
}

impl Place<'_> {
    fn renew(&self) {
        let lifetime = match self.position.priority {
            // The renewal thread always polls, so it keeps its place during a slow login too.
            Priority::Renewal => PLACE_LIFETIME + RENEWAL_TIMEOUT,
            Priority::LeaseQuery | Priority::Job => PLACE_LIFETIME,
        };
        self.queue.0.send_if_modified(|places| {
            places.expiries.insert(self.position, Instant::now() + lifetime);
            // The waiting requests need not wake up for a later expiry.
            false
        });
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.queue.0.send_modify(|places| _ = places.expiries.remove(&self.position));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::{Priority::*, *};

    #[tokio::test(start_paused = true)]
    async fn requests_pass_by_priority_and_then_by_arrival() {
        let queue = RejectedQueue::default();
        let [first, second, lease, renewal] =
            [Job, Job, LeaseQuery, Renewal].map(|it| queue.enter(it));
        let passes =
            |it: &Place| queue.give_way(it.position.priority, Some(it)).now_or_never().is_some();
        let mut places = vec![second, first, lease, renewal];
        while let Some(next) = places.pop() {
            assert!(passes(&next));
            assert!(!places.iter().any(passes));
            assert_eq!(queue.give_way(Job, None).now_or_never(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unpolled_request_without_a_place_blocks_no_other() {
        let queue = RejectedQueue::default();
        let renewal = queue.enter(Renewal);
        let mut unpolled = pin!(queue.give_way(Job, None));
        assert_eq!(unpolled.as_mut().now_or_never(), None);
        drop(renewal);
        assert_eq!(queue.give_way(Job, None).now_or_never(), Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_place_of_an_unpolled_request_expires() {
        let queue = RejectedQueue::default();
        let _unpolled = queue.enter(Job);
        let polled = queue.enter(Job);
        let started = Instant::now();
        queue.give_way(Job, Some(&polled)).await;
        assert_eq!(started.elapsed(), PLACE_LIFETIME);
        assert_eq!(queue.give_way(Job, None).now_or_never(), None);
    }
}
