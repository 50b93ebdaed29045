//! The job that a `#[fenced_job]` method returns.

use std::{any::type_name, marker::PhantomData};

use super::{Body, Job, JobError};
use crate::base::model::{lease::LeaseOptions, work::Work};

/// Builds a job from a method's arguments, including `self`, and from closures over them.
pub fn method<A, L, C, R, F: AsyncFnOnce(A, &C) -> R>(
    arguments: A,
    lease: fn(&A) -> L,
    work: fn(&A) -> Work,
    options: fn(&A, LeaseOptions) -> LeaseOptions,
    run: F,
    error: fn(&R) -> JobError<'_>,
    of_constructor: LeaseOptions,
) -> Job<Method<A, L, C, R, F>> {
    Job(
        Method { arguments, lease, work, options, run, error, signature: PhantomData },
        of_constructor,
    )
}

/// See [`method`].
pub struct Method<A, L, C, R, F> {
    arguments: A,
    lease: fn(&A) -> L,
    work: fn(&A) -> Work,
    options: fn(&A, LeaseOptions) -> LeaseOptions,
    run: F,
    error: fn(&R) -> JobError<'_>,
    signature: PhantomData<fn(&C) -> R>,
}

/// An async closure whose future is `Send`, which a bound on `AsyncFnOnce` cannot require.
pub trait SendCall<A, C, R>: Send {
    /// Calls it.
    fn call(self, arguments: A, ctx: C) -> impl Future<Output = R> + Send;
}

impl<A, C, R, F, Run> SendCall<A, C, R> for F
where
    F: FnOnce(A, C) -> Run + Send,
    Run: Future<Output = R> + Send,
{
    fn call(self, arguments: A, ctx: C) -> impl Future<Output = R> + Send {
        self(arguments, ctx)
    }
}

impl<A: Send, L, C: 'static, R, F: for<'c> SendCall<A, &'c C, R>> Body for Method<A, L, C, R, F> {
    type Context = C;
    type Lease = L;
    type Returns = R;

    /// The closure is named after the method that contains it, with the type of the `impl` block.
    fn name() -> &'static str {
        let name = type_name::<F>().trim_end_matches("::{{closure}}");
        without_generic_arguments(name)
    }

    fn lease(&self) -> L {
        (self.lease)(&self.arguments)
    }

    fn work(&self) -> Work {
        (self.work)(&self.arguments)
    }

    fn options(&self, of_constructor: LeaseOptions) -> LeaseOptions {
        (self.options)(&self.arguments, of_constructor)
    }

    fn error(&self) -> fn(&R) -> JobError<'_> {
        self.error
    }

    fn run(self, ctx: &C) -> impl Future<Output = R> + Send {
        self.run.call(self.arguments, ctx)
    }
}

/// Drops the method's own generic arguments: like a generic function, it is one job for all.
fn without_generic_arguments(name: &str) -> &str {
    let mut depth = 0;
    for (at, char) in name.char_indices().rev() {
        match char {
            '>' if !name[..at].ends_with('-') => depth += 1,
            '<' if depth == 1 => return &name[..at],
            '<' => depth -= 1,
            _ if depth == 0 => break,
            _ => {}
        }
    }
    name
}
