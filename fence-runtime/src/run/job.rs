//! Runs a job of any type. The crate of the job compiles these functions, so they only poll the job
//! and call the stages of its run.

use std::{panic::AssertUnwindSafe, pin::pin, sync::Arc};

use futures_util::{
    FutureExt,
    future::{Either, select},
};
use tokio::{sync::oneshot, task::unconstrained};
use tracing::Instrument;

use super::{Judged, await_start, completion, conclude, interruption, release};
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::{FenceToken, Lease, LeaseName, Settings},
        telemetry::reporting::Reporting,
    },
    db::connection::budget::as_one_job,
    job::{FencedJob, Start, context::FenceCtx},
    lease::{
        acquire,
        fenced_pool::{self, run::NotDrained},
        run_error::RunError,
        state::{
            active_run::{BodyEnd, Holding},
            shared::{CountedRun, FenceState},
        },
    },
    run::{ending::Driven, started::Started},
    work::{
        job_spec::{Caller, JobSpec},
        prune, start,
    },
};

/// Checks a job's settings.
pub(crate) fn check<J: FencedJob>(
    shared: &FenceState,
    job: &J,
    lease: &J::Lease,
    caller: Caller,
) -> Result<JobSpec, Error> {
    let (name, path) = (lease.lease_name()?, job.name());
    shared.seen.check_type::<J::Lease>(&name)?;
    let settings = Settings::new(job.options(), lease, shared.default_ttl)
        .map_err(|error| error.of_lease(&name))?;
    JobSpec::of_parts(shared, name, settings, path, job.work(), caller)
}

/// The outer error is a panic of the job's body, which has been logged.
pub(crate) async fn run<J: FencedJob>(
    shared: Arc<FenceState>,
    job: J,
    (caller, reporting): (Caller, Reporting),
    acquired: Option<oneshot::Sender<(LeaseName, FenceToken)>>,
) -> Judged<J::Output, J::Error> {
    let _counted = CountedRun::new(shared.clone());
    let lease = job.lease();
    let spec = match check(&shared, &job, &lease, caller) {
        Ok(spec) => spec.reported(reporting),
        Err(error) => {
            shared.telemetry.start_failed(&job.work().job_name(job.name()));
            return Ok(Err(RunError::Fence(error)));
        }
    };
    shared.telemetry.register(&spec.policy.job);
    let acquire = start::acquire(&shared, &spec).instrument(shared.telemetry.fence_span());
    let holding = match acquire.await {
        Ok(holding) => holding,
        Err(error) => {
            if error.is_done() {
                completion::prune_records(&shared, &spec, false).await;
            } else if matches!(&error, RunError::Fence(it) if it.kind() != ErrorKind::Cancelled) {
                shared.telemetry.start_failed(&spec.policy.job);
            }
            return Ok(Err(error.of_job()));
        }
    };
    let token = holding.run().id.token;
    if let Some(acquired) = acquired {
        // The caller may have stopped waiting.
        let _ = acquired.send((spec.name.clone(), token));
    }
    let ended = execute(&shared, job, lease, holding).await;
    completion::prune_records(&shared, &spec, true).await;
    ended
}

/// Runs a job whose lease is acquired. The lease is released when this ends, even if a transaction
/// is still ending in the background.
pub(crate) async fn execute<J: FencedJob>(
    shared: &Arc<FenceState>,
    job: J,
    lease: J::Lease,
    mut holding: Holding,
) -> Judged<J::Output, J::Error> {
    let run = holding.run().clone();
    let _pinned = shared.seen.pin(&run.id.name);
    let ctx = FenceCtx::new(shared.clone(), run.clone(), lease);
    prune::background::count_run(shared, &run.id);
    if let Some(read_only) = shared.read_only.get() {
        read_only.update_options();
    }
    let not_driven = match await_start(shared, &run).await {
        Ok(()) => None,
        Err(NotDrained::Lost) => Some(Driven::Dropped),
        Err(NotDrained::Failed(error)) => Some(Driven::NotStarted(error)),
        Err(NotDrained::ShuttingDown) => {
            release(shared, holding).await;
            return Ok(Err(acquire::shutting_down(&run.id.name)));
        }
    };
    let started = Started::new(&mut holding);
    if run.has_earlier_steps {
        completion::read_step_names(shared, &run).await;
    }
    run.lease.start_body();
    let driven = match not_driven {
        Some(driven) => driven,
        None => drive(shared, &ctx, job).instrument(started.span.clone()).await,
    };
    run.lease.end_body();
    run.body_end.get_or_init(|| BodyEnd::InTime);

    let span = shared.telemetry.fence_span();
    let end = driven.end();
    let ending = async {
        let end = fenced_pool::ending::close(&ctx.pool, end).await;
        ctx.stop_token.cancel();
        conclude(shared, &run, end).await
    };
    let (verdict, record_error) = run.with_polls_noted(ending).instrument(span.clone()).await;
    let judged = driven.into_result(&run, &verdict, record_error);
    started.finish(&verdict, &judged);
    let drain = fenced_pool::ending::drain_own(shared, &run, &ctx.pool, &verdict);
    run.with_polls_noted(drain).instrument(span).await;
    release(shared, holding).await;
    judged
}

/// Polls the job until it ends, its lease is lost, or a shutdown's grace period is over. It drops
/// the job's future before it returns, because only then may the lease be released.
async fn drive<J: FencedJob>(
    shared: &FenceState,
    ctx: &FenceCtx<J::Db, J::Lease>,
    job: J,
) -> Driven<J::Output, J::Error> {
    // In a block, because a job that is implemented by hand may panic before it returns its future.
    let run = async { job.run(ctx, Start::acquired()).await };
    let body = pin!(as_one_job(ctx.owner_token(), Box::pin(AssertUnwindSafe(run).catch_unwind())));
    // A job that uses up tokio's budget at every poll would otherwise never be dropped.
    let over = unconstrained(interruption(shared, ctx.run()));
    // The body is polled first: the loss of the lease does not matter to a job that has ended.
    match select(body, over).await {
        Either::Left((Ok(result), _)) => Driven::Returned(result),
        Either::Left((Err(panic), _)) => Driven::Panicked(panic),
        Either::Right(((), _body)) => Driven::Dropped,
    }
}
