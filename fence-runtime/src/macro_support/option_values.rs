//! The types that an expression may have as a duration, a count or a flag of the attribute. Each
//! trait looks through references. A value of `None` leaves the option out.

use std::{
    ops::{Range, RangeInclusive},
    time::Duration,
};

use crate::base::model::{retry::DEFAULT_BACKOFF, work::Work};

/// Calls a builder's method if there is a value.
pub fn set<B, T>(builder: B, method: impl FnOnce(B, T) -> B, value: Option<T>) -> B {
    match value {
        Some(value) => method(builder, value),
        None => builder,
    }
}

/// [`Work::backoff`] with one argument, for [`set`].
#[must_use]
pub fn backoff(work: Work, delays: Range<Duration>) -> Work {
    work.backoff(delays.start, delays.end)
}

/// The value of `every`, which cannot be left out.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a duration",
    note = "use a literal such as \"5m\", or a `std::time::Duration`"
)]
pub trait Interval {
    /// The duration.
    fn value(&self) -> Duration;
}

impl Interval for Duration {
    fn value(&self) -> Duration {
        *self
    }
}

impl<T: Interval> Interval for &T {
    fn value(&self) -> Duration {
        T::value(self)
    }
}

/// Any other duration.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a duration",
    note = "use a literal such as \"2h\", a `std::time::Duration`, or an `Option` of one"
)]
pub trait Delay {
    /// The duration.
    fn value(&self) -> Option<Duration>;
}

impl Delay for Duration {
    fn value(&self) -> Option<Duration> {
        Some(*self)
    }
}

/// The value of `catch_up` or `max_attempts`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a count",
    note = "use a `u32`, or an `Option` of one"
)]
pub trait Count {
    /// The number.
    fn value(&self) -> Option<u32>;
}

impl Count for u32 {
    fn value(&self) -> Option<u32> {
        Some(*self)
    }
}

/// The value of `enabled`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a flag",
    note = "use a `bool`, or an `Option` of one"
)]
pub trait Flag {
    /// The flag.
    fn value(&self) -> Option<bool>;
}

impl Flag for bool {
    fn value(&self) -> Option<bool> {
        Some(*self)
    }
}

/// The value of `backoff`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a backoff",
    note = "use a literal such as \"30s..1h\", a `std::time::Duration`, a range `first..cap` of \
            two, or an `Option` of either"
)]
pub trait Backoff {
    /// From the first delay to the cap.
    fn value(&self) -> Option<Range<Duration>>;
}

impl Backoff for Duration {
    fn value(&self) -> Option<Range<Duration>> {
        let (_, cap) = DEFAULT_BACKOFF;
        Some(*self..cap.max(*self))
    }
}

impl<T: Interval> Backoff for Range<T> {
    fn value(&self) -> Option<Range<Duration>> {
        Some(self.start.value()..self.end.value())
    }
}

impl<T: Interval> Backoff for RangeInclusive<T> {
    fn value(&self) -> Option<Range<Duration>> {
        Some(self.start().value()..self.end().value())
    }
}

macro_rules! through_references_and_options {
    ($($kind:ident: $value:ty),+) => {$(
        #[diagnostic::do_not_recommend]
        impl<T: $kind> $kind for &T {
            fn value(&self) -> Option<$value> {
                T::value(self)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<T: $kind> $kind for Option<T> {
            fn value(&self) -> Option<$value> {
                T::value(self.as_ref()?)
            }
        }
    )+};
}

through_references_and_options!(Delay: Duration, Count: u32, Flag: bool, Backoff: Range<Duration>);
