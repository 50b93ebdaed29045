//! A job's own decision about work that it cannot do now: give it up, or postpone it.

use std::time::Duration;

use super::context::FenceCtx;
use crate::{
    backend::Backend,
    error::{Error, ErrorKind},
    limits::LONGEST_PERIOD,
    model::run_end::{Decision, NoRetry},
    run_state::Event,
};

/// A postponement costs no attempt, so without this a job could restart in a tight loop.
const SHORTEST_POSTPONEMENT: Duration = Duration::from_millis(100);

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Gives this unit of work up without a retry, if the job now returns an error. It returns
    /// `error` unchanged: write `return Err(ctx.give_up(error))`, also inside a step or an effect.
    ///
    /// Required work is then listed as [unfinished](crate::manual::unfinished), and `retry`
    /// continues it. [`run`](crate::Fence::run) returns
    /// [`RunError::GivenUp`](crate::RunError::GivenUp). If the job succeeds after all, the success
    /// counts. See [Give up, postpone and stop](crate::manual::stopping).
    #[must_use = "return this error from the job"]
    pub fn give_up<E>(&self, error: E) -> E {
        self.run().state.apply(Event::Decided(Some(Decision::GiveUp(NoRetry::Requested))));
        error
    }

    /// Makes this unit of work wait for at least `delay` on all replicas, if the job now returns an
    /// error. That uses no attempt, and frees the job's lease and slot. Write
    /// `return Err(ctx.postpone(delay).into())`, also inside a step or an effect. A job whose error
    /// type has no `From<Error>` can drop the result and return any error of its own.
    ///
    /// [`run`](crate::Fence::run) returns [`RunError::Postponed`](crate::RunError::Postponed). If
    /// the job succeeds after all, the success counts. A delay below 100 ms counts as 100 ms. See
    /// [Give up, postpone and stop](crate::manual::stopping).
    ///
    /// The result has the kind [`ErrorKind::Postponed`]. For a delay above 365 days it has
    /// [`ErrorKind::Config`] instead, and the attempt is an ordinary failure.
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
