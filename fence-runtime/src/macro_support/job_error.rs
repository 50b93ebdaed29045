//! Finds the `std::error::Error` in a job's result, so that the log and the status get its sources.
//!
//! A job's error needs only `Display`. As in [`raw_handle`](super::raw_handle), method lookup
//! decides whether it has more.

use std::{error::Error, ops::Deref};

/// `returned(&result).fence_error()` compiles for any type.
pub fn returned<R>(result: &R) -> Direct<'_, R> {
    Direct(Boxed(result))
}

pub struct Direct<'r, R>(Boxed<'r, R>);
pub struct Boxed<'r, R>(&'r R);
pub struct OnlyDisplay;

/// It is boxed because a reference to an unsized error cannot become `&dyn Error`.
pub type JobError<'r> = Option<Box<dyn Error + 'r>>;

impl<'r, T, E: Error> Direct<'r, Result<T, E>> {
    #[must_use]
    pub fn fence_error(&self) -> JobError<'r> {
        Some(Box::new(self.0.0.as_ref().err()?))
    }
}

impl<'r, R> Deref for Direct<'r, R> {
    type Target = Boxed<'r, R>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// A boxed error, or one of anyhow or eyre.
impl<'r, T, E: Deref<Target: Error>> Boxed<'r, Result<T, E>> {
    #[must_use]
    pub fn fence_error(&self) -> JobError<'r> {
        Some(Box::new(&**self.0.as_ref().err()?))
    }
}

impl<R> Deref for Boxed<'_, R> {
    type Target = OnlyDisplay;

    fn deref(&self) -> &OnlyDisplay {
        &OnlyDisplay
    }
}

impl OnlyDisplay {
    #[must_use]
    pub fn fence_error(&self) -> JobError<'static> {
        None
    }
}
