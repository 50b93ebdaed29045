//! Rejects a `CancellationToken` as a parameter of a job with a work key. fence cannot see that it
//! has fired, so it would record work that has stopped halfway as done.
//!
//! As in [`raw_handle`](super::raw_handle), method lookup decides.

use std::{marker::PhantomData, ops::Deref};

use tokio_util::sync::CancellationToken;

/// `admit_token(token::<T>().fence_token())` compiles unless `T` is a token.
#[must_use]
pub fn token<T: ?Sized>() -> TokenProbe<T> {
    TokenProbe(PhantomData)
}

/// Accepts only the answer for a type that is no token.
pub fn admit_token<Answer: ReportsItsStop>(_: Answer) {}

pub struct TokenProbe<T: ?Sized>(PhantomData<fn(*const T)>);

impl TokenProbe<CancellationToken> {
    #[must_use]
    pub fn fence_token(&self) -> OwnToken {
        OwnToken
    }
}

impl<T: ?Sized> Deref for TokenProbe<T> {
    type Target = NoToken;

    fn deref(&self) -> &NoToken {
        &NoToken
    }
}

pub struct OwnToken;
pub struct NoToken;

impl NoToken {
    #[must_use]
    pub fn fence_token(&self) -> Self {
        Self
    }
}

#[diagnostic::on_unimplemented(
    message = "a job with `once`, `every` or `cron` must not take a `CancellationToken`, because \
               work that stops for it would be recorded as done",
    label = "fence cannot see this token",
    note = "remove this parameter, and give your helpers `ctx.cancellation_token()`",
    note = "if the job returns an error whenever it stops for this token, add \
            `#[allow(deprecated)]` to the job"
)]
pub trait ReportsItsStop {}

#[diagnostic::do_not_recommend]
impl ReportsItsStop for NoToken {}
