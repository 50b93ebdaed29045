//! A scheduler for fence's own simulation, in which a test sets the database's clock.

use futures_util::{StreamExt, future::BoxFuture};
use tokio::time::Instant;

use super::event_loop::{EventLoop, Response};

/// See [`Scheduler::stepped`](super::Scheduler::stepped).
pub struct Stepped<'a>(pub(super) EventLoop<'a>);

impl Stepped<'_> {
    /// Loads the lists, polls, and runs all that is due. Cancelling it cancels no job.
    pub fn step(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.step())
    }
}

impl EventLoop<'_> {
    /// Local time passes only as the poll finds the database's clock advanced. So no delay ends
    /// during a step, and the invariants show a lost wake-up before the next poll could hide it.
    async fn step(&mut self) {
        let local = *self.clock.fixed_local.get_or_insert(0);
        for list in &mut self.lists {
            list.next_load = Instant::now();
        }
        self.reload_due_lists();
        self.finish_queries().await;

        let query = self.core.begin_poll();
        let polled = self.poll(query).await;
        if let Ok(polled) = &polled {
            self.clock.fixed_local = Some(local + self.clock.change_until(polled.now).max(0));
        }
        self.handle(Response::Polled(polled));
        self.finish_queries().await;
        self.amend();
        loop {
            if !self.shared.stopping.has_begun() {
                self.tick();
                self.core.assert_invariants();
            }
            tokio::select! {
                Some(response) = self.runs.next() => self.handle(response),
                Some(response) = self.queries.next() => self.handle(response),
                else => break,
            }
        }
    }
}
