//! A fenced transaction outside of a job.

use crate::{
    base::{
        error::{Error, ErrorKind, FromFenceError},
        limits::TEST_TTL,
        model::{
            lease::{Lease, LeaseOptions, Settings, Untyped},
            work::Work,
        },
    },
    db::Backend,
    fence::Fence,
    job::context::FenceCtx,
    lease::{run_error::RunError, tx::fenced::FencedTx},
    work::{
        job_spec::{Caller, JobSpec},
        start,
    },
};

/// The lease of a job that names it with a string, for [`transaction`]. Needs the feature
/// `testing`.
#[must_use]
pub fn lease(name: impl Into<String>) -> Untyped {
    Untyped::of_template(name.into(), None)
}

#[doc = page!("api/testing.transaction")]
pub async fn transaction<DB: Backend, L: Lease, T, E: FromFenceError>(
    fence: &Fence<DB>,
    lease: L,
    body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
) -> Result<T, E> {
    let (shared, name) = (&fence.shared, lease.lease_name()?);
    let _pinned = shared.seen.pin(&name);
    let settings = Settings::new(LeaseOptions::new().ttl(TEST_TTL), &lease, TEST_TTL)?;
    let job = JobSpec::of_parts(
        shared,
        name,
        settings,
        "testing::transaction",
        Work::unnamed(),
        Caller::Run,
    )?;
    let acquired = start::acquire(shared, &job);
    let holding = acquired.await.map_err(not_acquired)?;
    let ctx = FenceCtx::new(shared.clone(), holding.run().clone(), lease);
    let result = Box::pin(ctx.transaction(body)).await;
    shared.connections.run_ended(ctx.owner_token());
    holding.release().await;
    result
}

fn not_acquired(error: RunError<!>) -> Error {
    match error {
        RunError::Fence(error) | RunError::Paused(error) | RunError::ShuttingDown(error) => error,
        held => Error::new(
            ErrorKind::Config,
            format!("{held}. Let that run end before you call `testing::transaction`"),
        ),
    }
}
