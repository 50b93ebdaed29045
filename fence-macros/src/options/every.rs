//! The options `every` and `offset`.

use std::time::Duration;

use fence_syntax::duration::{DisplayDuration, ShortClock};

use super::{
    Work, duration_literal,
    key_value::{Entries, Entry},
    value::Value,
};
use crate::diag::Errors;

/// The runtime has the same limit, and also applies it to `cron` and to expressions.
const MAX_WAITING_PERIODS: u32 = 1000;

/// ```text
/// every = "1d", offset = "25h"
///                        ^^^^^ `offset` (25h) must be shorter than `every` (24h)
/// ```
pub(super) fn parse(options: &mut Entries, is_method: bool, errors: &mut Errors) -> Option<Work> {
    let (every, offset) = (options.take("every"), options.take("offset"));
    let is_missing = every.is_none();
    let every = every.and_then(|entry| value(entry, ShortClock::Ambiguous, is_method, errors));
    // Within a period of an hour or less, `00:30` could be minutes and seconds.
    let clock = match every.as_ref().and_then(|every| every.literal) {
        Some(every) if every <= Duration::from_hours(1) => ShortClock::Ambiguous,
        _ => ShortClock::HoursAndMinutes,
    };
    let offset = offset.and_then(|entry| value(entry, clock, is_method, errors));
    if let Some(offset) = offset.as_ref().filter(|_| is_missing) {
        errors.push(&offset.source, "`offset` requires `every`: add it, or remove `offset`");
    }
    let period = every?;
    match (period.literal, &offset) {
        (Some(Duration::ZERO), _) => {
            errors.push(&period.source, "`every` must be at least a second")
        }
        (Some(period), Some(Value { literal: Some(offset), source })) if *offset >= period => {
            let found = DisplayDuration(*offset);
            let every = DisplayDuration(period);
            let message = format!("`offset` ({found}) must be shorter than `every` ({every})");
            errors.push(source, message);
        }
        _ => {}
    }
    Some(Work::Every { period: period.into(), offset: offset.map(Box::new) })
}

/// ```text
/// every = "1m", delay = "1d"
///                       ^^^^ `delay` must be at most 1000 periods: shorten it, or raise `every`
/// ```
pub(super) fn check_delay(period: &Value<Duration>, delay: &Value<Duration>, errors: &mut Errors) {
    if let (Some(period), Some(length)) = (period.literal, delay.literal)
        && length > period.saturating_mul(MAX_WAITING_PERIODS)
    {
        let message = format!(
            "`delay` must be at most {MAX_WAITING_PERIODS} periods: shorten it, or raise `every`"
        );
        errors.push(&delay.source, message);
    }
}

fn value(
    entry: Entry,
    clock: ShortClock,
    is_method: bool,
    errors: &mut Errors,
) -> Option<Value<Duration>> {
    let key = entry.key.to_string();
    Value::parse(entry, is_method, errors, |literal| {
        let duration = duration_literal(&key, literal, clock)?;
        if duration.subsec_nanos() != 0 {
            return Err(format!("({}) must be whole seconds", DisplayDuration(duration)));
        }
        Ok(duration)
    })
}
