//! A job's own decision about work that it cannot do now: give it up, or postpone it.

use std::time::Duration;

use super::context::FenceCtx;
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::LONGEST_PERIOD,
        model::run_end::{Decision, NoRetry},
    },
    db::Backend,
    lease::run_state::Event,
};

/// A postponement costs no attempt, so without this a job could restart in a tight loop.
const SHORTEST_POSTPONEMENT: Duration = Duration::from_millis(100);

/// # Giving up and postponing
impl<DB: Backend, L> FenceCtx<DB, L> {
    #[doc = page!("api/FenceCtx.give_up")]
    #[must_use = "return this error from the job"]
    pub fn give_up<E>(&self, error: E) -> E {
        self.run().state.apply(Event::Decided(Some(Decision::GiveUp(NoRetry::Requested))));
        error
    }

    #[doc = page!("api/FenceCtx.postpone")]
    #[must_use = "return this error from the job"]
    pub fn postpone(&self, delay: Duration) -> Error {
        let run = self.run();
        if delay > LONGEST_PERIOD {
            run.state.apply(Event::Decided(None));
            let message = format!("the delay of `postpone` ({delay:?}) must be at most 365 days");
            return run.id.error(ErrorKind::Config, message);
        }
        let delay = delay.max(SHORTEST_POSTPONEMENT);
        run.state.apply(Event::Decided(Some(Decision::Postpone(delay))));
        run.id.error(ErrorKind::Postponed, format!("the job has postponed its work for {delay:?}"))
    }
}
