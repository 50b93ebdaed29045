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

/// # Giving up and postponing
impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Gives this unit of work up without a retry, if the job now returns an error.
    ///
    /// It returns `error` unchanged, whatever its type: write `return Err(ctx.give_up(error))`,
    /// also inside a step or an effect. The attempt counts as failed, and
    /// [`run`](crate::Fence::run) returns [`RunError::GivenUp`](crate::RunError::GivenUp).
    ///
    /// Required work is then listed as [unfinished](crate::manual::incidents#find-unfinished-work),
    /// with the job's error. `fence retry` or a direct call of `run` continues it after its
    /// recorded steps; raising `max_attempts` does not. An effect that returned an error is not
    /// recorded, so the retry calls the provider again. Check with the provider before you refund
    /// such work: an earlier attempt may have succeeded there although it timed out.
    ///
    /// # When the work is not given up
    /// * The job succeeds after all, or calls [`postpone`](Self::postpone) afterwards.
    /// * A [shutdown or pause](Self::stopping) has stopped a step, batch or effect, or an
    ///   [effect](Self::effect) has failed outside its closure. A later run continues the work,
    ///   even if the job passes every error to `give_up`.
    /// * The job has no work key. Its error is then an ordinary failure.
    /// * The run has lost its lease, through a crash, a revocation or an outage longer than its
    ///   TTL. fence stores the decision when it releases the lease, so this work is retried as
    ///   after a crash.
    #[must_use = "return this error from the job"]
    pub fn give_up<E>(&self, error: E) -> E {
        self.run().state.apply(Event::Decided(Some(Decision::GiveUp(NoRetry::Requested))));
        error
    }

    /// Makes this unit of work wait for at least `delay` on all replicas, if the job now returns an
    /// error.
    ///
    /// Write `return Err(ctx.postpone(delay).into())`, also inside a step or an effect. A job whose
    /// error type has no `From<Error>` can drop the result and return any error of its own.
    /// [`run`](crate::Fence::run) returns [`RunError::Postponed`](crate::RunError::Postponed) at
    /// once.
    ///
    /// Postponed work holds neither a slot nor its lease. It uses no attempt, does not count as
    /// failing, and its backoff does not grow. Until the delay has passed, `run` and `start` return
    /// [`NotDue`](crate::RunError::NotDue). `fence retry LEASE --key KEY` ends the delay early.
    ///
    /// # Limits of a postponement
    /// * A delay below 100 ms counts as 100 ms.
    /// * The result has the kind [`ErrorKind::Postponed`]. For a delay above 365 days it has
    ///   [`ErrorKind::Config`] instead, and the attempt is an ordinary failure.
    /// * If the job postpones twice, the longer delay counts. A later [`give_up`](Self::give_up)
    ///   replaces the postponement. If the job succeeds after all, the success counts.
    /// * A postponed occurrence can still be missed because of `start_within` or `catch_up`, unless
    ///   it has recorded steps. Work that is postponed again and again becomes
    ///   [overdue](crate::admin::Health).
    /// * For a job without a work key, it only delays the next start by `repeat` or the scheduler.
    /// * fence stores the delay when it releases the lease. If the run has lost the lease by then,
    ///   the work is retried as after a crash.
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
