//! The options `every` and `offset`. A literal is checked here, and an expression by the runtime.

use std::time::Duration;

use syn::Expr;

use super::{
    SpannedDuration, Work,
    duration::{DisplayDuration, ShortClock},
    expression,
    key_value::{Entries, Entry},
    lease::string,
    schedule::Delay,
};
use crate::diag::Errors;

/// ```text
/// every = "1d", offset = "25h"
///                        ^^^^^ `offset` (25h) must be shorter than `every` (24h)
/// ```
pub(super) fn parse(options: &mut Entries, is_method: bool, errors: &mut Errors) -> Option<Work> {
    let (every, offset) = (options.take("every"), options.take("offset"));
    let is_missing = every.is_none();
    let every = every.and_then(|entry| value(entry, ShortClock::Ambiguous, is_method, errors));
    // Within a period of an hour or less, `00:30` could be minutes and seconds.
    let clock = match &every {
        Some((Delay::Literal(every), _)) if *every <= Duration::from_hours(1) => {
            ShortClock::Ambiguous
        }
        _ => ShortClock::HoursAndMinutes,
    };
    let offset = offset.and_then(|entry| value(entry, clock, is_method, errors));
    if let Some((_, value)) = offset.as_ref().filter(|_| is_missing) {
        errors.push(value, "`offset` requires `every`: add it, or remove `offset`");
    }
    let (period, every) = every?;
    match (&period, &offset) {
        (Delay::Literal(Duration::ZERO), _) => {
            errors.push(&every, "`every` must be at least a second");
        }
        (Delay::Literal(period), Some((Delay::Literal(offset), value))) if offset >= period => {
            let (found, every) = (DisplayDuration(*offset), DisplayDuration(*period));
            errors
                .push(value, format!("`offset` ({found}) must be shorter than `every` ({every})"));
        }
        _ => {}
    }
    let offset = offset.map_or(Delay::Literal(Duration::ZERO), |(offset, _)| offset);
    Some(Work::Every { period, offset })
}

/// The duration, and the expression at which its errors point.
fn value(
    entry: Entry,
    clock: ShortClock,
    is_method: bool,
    errors: &mut Errors,
) -> Option<(Delay, Expr)> {
    let key = entry.key.to_string();
    // A number, as in `every = 5m`, is a literal without its quotes.
    let is_number = matches!(&entry.value, Expr::Lit(_));
    if string(&entry.value).is_none() && !is_number {
        let is_valid = expression::check(&key, &entry.value, is_method, errors);
        return is_valid.then(|| (Delay::Expression(entry.value.clone().into()), entry.value));
    }
    let SpannedDuration { duration, value } = SpannedDuration::parse_with(entry, clock, errors)?;
    if duration.subsec_nanos() != 0 {
        let found = DisplayDuration(duration);
        errors.push(&value, format!("`{key}` ({found}) must be whole seconds"));
    }
    Some((Delay::Literal(duration), value))
}
