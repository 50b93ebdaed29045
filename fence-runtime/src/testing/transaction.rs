//! A fenced transaction outside of a job.

use std::convert::Infallible;

use crate::{
    backend::Backend,
    compiled,
    error::{Error, ErrorKind, FromFenceError},
    fence::Fence,
    job::context::FenceCtx,
    limits::TEST_TTL,
    model::{
        lease::{Lease, LeaseOptions, Settings, Untyped},
        work::Work,
    },
    run::{
        error::RunError,
        prepared::{Caller, Prepared},
    },
    tx::fenced::FencedTx,
};

/// The lease of a job that names it with a string, for [`transaction`]. Needs the feature
/// `testing`.
#[must_use]
pub fn lease(name: impl Into<String>) -> Untyped {
    Untyped::of_template(name.into(), None)
}

/// Acquires `lease`, runs `body` in a fenced transaction, and releases the lease. Commits if `body`
/// returns `Ok`, and rolls back otherwise. Each call gets a higher fencing token. Needs the feature
/// `testing`.
///
/// Use it to test one terminal write. Pass a typed lease as a value, and any other as
/// [`testing::lease(name)`](lease).
///
/// ```rust,no_run
/// # #[cfg(feature = "testing")] mod example {
/// # use fence_runtime::{Error, Fence, FencedTx, Written};
/// # async fn mark_paid(_: &mut FencedTx<'_, sqlx::Postgres>, _: i64) -> Result<Written, Error> {
/// #     unimplemented!()
/// # }
/// # async fn test(fence: Fence<sqlx::Postgres>) {
/// use fence_runtime::{ErrorKind, testing};
///
/// let pay = async || {
///     let lease = testing::lease("tenant:7:billing");
///     testing::transaction(&fence, lease, async |tx| mark_paid(tx, 42).await).await
/// };
/// pay().await.unwrap();
/// assert_eq!(pay().await.unwrap_err().kind(), ErrorKind::Unwritten);
/// # }}
/// ```
///
/// A protected table rejects your test's pool too. To fill or empty it in `setup`, use
/// `transaction`, or
/// [lift the protection](crate::manual::unfenced_writes#backfill-or-repair-data).
///
/// # Errors
/// As for [`FenceCtx::transaction`], or why the lease was not acquired: [`ErrorKind::Config`] if
/// another run holds it.
pub async fn transaction<DB: Backend, L: Lease, T, E: FromFenceError>(
    fence: &Fence<DB>,
    lease: L,
    body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
) -> Result<T, E> {
    let (shared, name) = (&fence.shared, lease.lease_name()?);
    let _pinned = shared.seen.pin(&name);
    let settings = Settings::new(LeaseOptions::new().ttl(TEST_TTL), &lease, TEST_TTL)?;
    let job = Prepared::of_parts(
        shared,
        name,
        settings,
        "testing::transaction",
        Work::unnamed(),
        Caller::Run,
    )?;
    let acquired = compiled::acquire(shared, &job);
    let holding = acquired.await.map_err(not_acquired)?;
    let ctx = FenceCtx::new(shared.clone(), holding.run().clone(), lease);
    let result = Box::pin(ctx.transaction(body)).await;
    shared.connections.run_ended(ctx.owner_token());
    holding.release().await;
    result
}

fn not_acquired(error: RunError<Infallible>) -> Error {
    match error {
        RunError::Fence(error) | RunError::Paused(error) | RunError::ShuttingDown(error) => error,
        held => Error::new(
            ErrorKind::Config,
            format!("{held}. Let that run end before you call `testing::transaction`"),
        ),
    }
}
