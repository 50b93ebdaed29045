//! What expansions of the macros call. Not part of the public interface: it may change in any
//! release.

use std::{fmt::Display, time::Duration};

use crate::{
    base::model::start::{self, StartTime},
    db::Backend,
    lease::tx::terminal_write::Written,
    run::ending::note_sources,
};

mod method;

pub use method::method;

/// For parameters with `#[cfg]`: the macro emits the function twice, with the attribute on both.
pub use fence_macros::{fenced_job, terminal_write};

pub use crate::{
    base::{
        error::Error,
        model::{
            lease::{Lease, LeaseName, LeaseOptions, OnLost, Untyped},
            work::Work,
        },
    },
    job::{FencedJob, Start, context::FenceCtx},
    lease::tx::fenced::FencedTx,
    macro_support::{
        job_error::{JobError, returned},
        option_values::{Backoff, Count, Delay, Flag, Interval, backoff, set},
        own_token::{admit_token, token},
        pool_write::{Ask, Pass, ask, ask_type},
        raw_handle::{admit, keep, probe},
        sealed_pools::{admit_beside, beside, role},
        template::{Piece, template},
    },
};

/// The lease that the attribute names, if it is that of the context.
pub fn lease<L, T: LeaseOfContext<L>>(lease: T) -> L {
    lease.of_context()
}

/// A lease of the type that the job's context is fenced by.
#[diagnostic::on_unimplemented(
    message = "the lease of this job is `{Self}`, but its context is fenced by `{L}`",
    label = "expected `{L}`",
    note = "`lease = Reconciliation` requires `ctx: &FenceCtx<DB, Reconciliation>`; a string \
            literal requires `ctx: &FenceCtx<DB>`, whose lease type is `Untyped`"
)]
pub trait LeaseOfContext<L> {
    /// Itself.
    fn of_context(self) -> L;
}

#[diagnostic::do_not_recommend]
impl<L> LeaseOfContext<L> for L {
    fn of_context(self) -> L {
        self
    }
}

/// The lease of a job whose attribute names it by a string.
#[must_use]
pub fn untyped(name: &'static str) -> Untyped {
    Untyped::new(name)
}

/// The macro names this where an attribute allows a shared idempotency key or a dropped nested
/// transaction, so that `#[expect(deprecated)]` is fulfilled.
#[deprecated = "this call can lose work: remove its lint attribute to see the cause and the fix"]
pub const fn lossy_call() {}

/// The value of `cron` or `tz`.
pub fn text<T: AsRef<str> + ?Sized>(value: &T) -> String {
    value.as_ref().to_owned()
}

/// The value of `starts`.
pub fn start<T: StartTime + ?Sized>(value: &T) -> Option<start::Start> {
    value.start()
}

/// A parameter in a template.
pub fn value<'a, T: Placeholder>(name: &'static str, value: &'a T) -> Piece<'a> {
    Piece::Value(name, value)
}

/// A type that can fill a placeholder in a template.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used in a template: it does not implement `Display`",
    label = "does not implement `Display`",
    note = "implement `Display`, or use another value, such as an ID"
)]
pub trait Placeholder: Display {}

impl<T: Display> Placeholder for T {}

/// The value of `once`: its template, with `{}` for each placeholder, and the resulting key.
#[must_use]
pub fn once(template: &'static str, key: Untyped) -> Work {
    Work::of_template(template, key)
}

/// A duration of the attribute.
#[must_use]
pub const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A job's arguments and its function, as the attribute generates them. [`Job`] makes it a
/// [`FencedJob`].
///
/// The types have no bounds here, so that the compiler reports a wrong one only once, at the
/// constructor.
pub trait Body: Send + Sized {
    /// What the first parameter refers to.
    type Context: 'static;
    /// The context's lease.
    type Lease;
    /// The declared return type.
    type Returns;

    /// The job's name.
    fn name() -> &'static str;

    /// The lease to acquire.
    fn lease(&self) -> Self::Lease;

    /// The job's unit of work, from its options.
    fn work(&self) -> Work {
        Work::unnamed()
    }

    /// Adds the options whose values are expressions.
    fn options(&self, of_constructor: LeaseOptions) -> LeaseOptions {
        of_constructor
    }

    /// Finds the error in a result, if its type has sources.
    fn error(&self) -> fn(&Self::Returns) -> JobError<'_>;

    /// The function itself.
    fn run(self, ctx: &Self::Context) -> impl Future<Output = Self::Returns> + Send;
}

/// A [`Body`] as a [`FencedJob`].
pub struct Job<B>(pub B, pub LeaseOptions);

impl<B: Body> FencedJob for Job<B>
where
    B::Context: Context<Lease = B::Lease>,
    B::Lease: Lease,
    B::Returns: Fallible,
{
    type Db = <B::Context as Context>::Db;
    type Lease = B::Lease;
    type Output = <B::Returns as Fallible>::Ok;
    type Error = <B::Returns as Fallible>::Err;

    fn name(&self) -> &'static str {
        B::name()
    }

    fn lease(&self) -> Self::Lease {
        self.0.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.0.options(self.1)
    }

    fn work(&self) -> Work {
        self.0.work()
    }

    fn run(
        self,
        ctx: &FenceCtx<Self::Db, Self::Lease>,
        _: Start,
    ) -> impl Future<Output = Result<Self::Output, Self::Error>> + Send {
        let find_error = self.0.error();
        let run = self.0.run(B::Context::given(ctx));
        async move {
            let result = run.await;
            if let Some(error) = find_error(&result) {
                note_sources(ctx.run(), &*error);
            }
            result.outcome()
        }
    }
}

/// What calling a job's function returns: a [`FencedJob`] under the lease of the context `C`, which
/// ends with an `R`. So it works with aliases of both.
#[must_use = "a job does nothing until a `Fence` runs it: `fence.run(job).await`"]
pub trait JobForFenceRun<C: Context, R: Fallible>:
    FencedJob<Db = C::Db, Lease = C::Lease, Output = R::Ok, Error = R::Err>
{
}

impl<C: Context, R: Fallible, J> JobForFenceRun<C, R> for J where
    J: FencedJob<Db = C::Db, Lease = C::Lease, Output = R::Ok, Error = R::Err>
{
}

/// What the first parameter of a job refers to: the only implementor is [`FenceCtx`], whatever a
/// user's alias calls it.
#[diagnostic::on_unimplemented(
    message = "the first parameter of a fenced job must be `&FenceCtx<_>`, found `&{Self}`",
    label = "not a `FenceCtx`",
    note = "put `ctx: &FenceCtx<DB>` first: the job takes its connections from it, so that its \
            writes carry the token"
)]
pub trait Context {
    /// The database of the job.
    type Db: Backend;
    /// The lease of the job. Without a bound: [`Job`] reports a type that is no lease.
    type Lease;

    /// The context of the run as the function takes it: itself.
    fn given(ctx: &FenceCtx<Self::Db, Self::Lease>) -> &Self;
}

// With `do_not_recommend`, a context of an unknown database would be reported as no context.
impl<DB: Backend, L> Context for FenceCtx<DB, L> {
    type Db = DB;
    type Lease = L;

    fn given(ctx: &FenceCtx<DB, L>) -> &Self {
        ctx
    }
}

/// What a job returns: the only implementor is [`Result`], whatever a user's alias calls it.
#[diagnostic::on_unimplemented(
    message = "a fenced job must return a `Result`, found `{Self}`",
    label = "not a `Result`",
    note = "return `Result<T, E>`, so that a rejected write can end the job with `?`"
)]
pub trait Fallible {
    /// What the job returns when it succeeds.
    type Ok: Send;
    /// What the job returns when it fails.
    type Err: Display + Send;

    /// The value as `run` returns it: itself.
    ///
    /// # Errors
    /// The job's.
    fn outcome(self) -> Result<Self::Ok, Self::Err>;
}

impl<T: Returnable, E: Returnable + Reason> Fallible for Result<T, E> {
    type Ok = T;
    type Err = E;

    fn outcome(self) -> Self {
        self
    }
}

/// A type that a job may hand to the caller of `run`, who may be on another thread.
#[diagnostic::on_unimplemented(
    message = "a fenced job cannot return `{Self}`: it is not `Send`",
    label = "not `Send`",
    note = "a boxed error must be `Box<dyn std::error::Error + Send + Sync>`; `anyhow::Error` and \
            `sqlx::Error` are `Send`"
)]
pub trait Returnable: Send {}

#[diagnostic::do_not_recommend]
impl<T: Send> Returnable for T {}

/// An error type that a job may return.
#[diagnostic::on_unimplemented(
    message = "a fenced job cannot fail with `{Self}`: it does not implement `Display`",
    label = "does not implement `Display`",
    note = "implement `Display`: the status reports a failed job's error"
)]
pub trait Reason: Display {}

#[diagnostic::do_not_recommend]
impl<E: Display> Reason for E {}

/// What the first parameter of a terminal write refers to: a [`FencedTx`] or a `DriverTx`.
#[diagnostic::on_unimplemented(
    message = "the first parameter of a terminal write must be `&mut FencedTx<'_, DB>`, found \
               `&mut {Self}`",
    label = "not a `FencedTx`",
    note = "put `tx: &mut FencedTx<'_, DB>` first: only a fenced transaction checks the fencing \
            token",
    note = "with another driver, write `tx: &mut DriverTx<'_, Pool>`"
)]
pub trait TerminalTx {}

#[diagnostic::do_not_recommend]
impl<DB: Backend, L> TerminalTx for FencedTx<'_, DB, L> {}

#[cfg(feature = "postgres")]
#[diagnostic::do_not_recommend]
impl<D: crate::lease::driver::Driver, L> TerminalTx
    for crate::lease::tx::on_driver::DriverTx<'_, D, L>
{
}

/// Compiles only if `T` is a fenced transaction.
pub fn terminal_tx<T: TerminalTx + ?Sized>() {}

/// What a terminal write returns: `Result<Written, E>` or `Result<(T, Written), E>`.
#[diagnostic::on_unimplemented(
    message = "a terminal write must return `Result<Written, _>`, found `{Self}`",
    label = "does not prove that a row was written",
    note = "return the result of `tx.terminal(query).await`: `Written` proves that the statement \
            affected at least one row"
)]
pub trait ProvesWrite {}

#[diagnostic::do_not_recommend]
impl<E> ProvesWrite for Result<Written, E> {}

#[diagnostic::do_not_recommend]
impl<T, E> ProvesWrite for Result<(T, Written), E> {}

/// Compiles only if `T` is a `Result` with a [`Written`].
pub fn proves_write<T: ProvesWrite>() {}
