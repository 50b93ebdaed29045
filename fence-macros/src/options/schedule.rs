//! The options for schedules and retries: `cron`, `tz`, `delay`, `catch_up`, `required`, `starts`,
//! `start_within`, `enabled`, `name`, `renamed_from`, `backoff` and `max_attempts`. The limits are
//! the runtime's.

use std::{ops::RangeInclusive, time::Duration};

use fence_syntax::duration::{self, DisplayDuration, ShortClock};
use syn::{Expr, ExprLit, Ident, Lit, parse_quote};

use super::{
    Work, expression,
    key_value::{Entries, Entry},
    lease::string,
    value::Value,
};
use crate::{
    diag::{self, Errors},
    names,
};

const MAX_CATCH_UP: u32 = 100;
const MAX_NAME_BYTES: usize = 100;
const MAX_FORMER_NAMES: usize = 20;
const DEFAULT_CAP: Duration = Duration::from_hours(1);

/// The options that become calls of `Work`'s builder methods.
pub(crate) struct Policy {
    pub(crate) name: Option<String>,
    /// Each name, and the literal at which its errors point.
    pub(crate) renamed_from: Vec<(String, Expr)>,
    pub(crate) catch_up: Option<Value<u32>>,
    /// The first delay and the cap.
    pub(crate) backoff: Option<Value<(Duration, Duration)>>,
    pub(crate) max_attempts: Option<Value<u32>>,
    pub(crate) required: Option<bool>,
    pub(crate) starts: Option<Expr>,
    pub(crate) start_within: Option<Value<Duration>>,
    pub(crate) delay: Option<Value<Duration>>,
    pub(crate) enabled: Option<Value<bool>>,
}

impl Policy {
    /// Call this before `cron` and `every` are taken from the options.
    pub(super) fn parse(options: &mut Entries, is_method: bool, errors: &mut Errors) -> Self {
        let has_schedule = options.has("cron") || options.has("every");
        let name = take(options, "name", errors, name);
        let renamed_from = options.take("renamed_from").map(|it| former_names(&it.value, errors));
        let renamed_from = renamed_from.unwrap_or_default();
        let catch_up = take_with_schedule(options, "catch_up", errors)
            .and_then(|entry| Value::parse(entry, is_method, errors, catch_up));
        let max_attempts = options
            .take("max_attempts")
            .and_then(|entry| Value::parse(entry, is_method, errors, max_attempts));
        let backoff = options
            .take("backoff")
            .and_then(|entry| Value::parse(entry, is_method, errors, backoff));
        if let (Some(backoff), Some(Value { literal: Some(1), .. })) = (&backoff, &max_attempts) {
            let message = "`backoff` has no effect with `max_attempts = 1`: remove one";
            errors.push(&backoff.source, message);
        }
        let has_keys = has_schedule || options.has("once");
        let required = take(options, "required", errors, |value| match boolean(value) {
            Some(true) if !has_keys => Err("requires `once`, `cron` or `every`: add one".into()),
            required => required.ok_or("must be `true` or `false`, without quotes".into()),
        });
        let starts = take_with_schedule(options, "starts", errors)
            .map(|entry| entry.value)
            .filter(|value| expression::check("starts", value, is_method, errors))
            .filter(|value| check_starts(value).map_err(|it| errors.push(value, it)).is_ok());
        let start_within = take_with_schedule(options, "start_within", errors)
            .and_then(|entry| Value::parse(entry, is_method, errors, start_within));
        let delay = take_with_schedule(options, "delay", errors)
            .and_then(|entry| Value::parse(entry, is_method, errors, quoted_duration));
        let enabled = options
            .take("enabled")
            .and_then(|entry| Value::parse(entry, is_method, errors, enabled));
        Self {
            name,
            renamed_from,
            catch_up,
            backoff,
            max_attempts,
            required,
            starts,
            start_within,
            delay,
            enabled,
        }
    }

    pub(crate) fn has_catch_up(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|count| count.literal != Some(0))
    }

    /// The job's own name is `name`, or else that of its function.
    pub(crate) fn check_former_names(&self, function: &Ident, errors: &mut Errors) {
        let own = self.name.clone().unwrap_or_else(|| names::plain(function));
        for (_, value) in self.renamed_from.iter().filter(|(name, _)| *name == own) {
            errors.push(value, "`renamed_from` has the job's own name: list only former names");
        }
    }

    /// Each tenant has its own first period, so a literal cannot be right for all.
    pub(crate) fn check_shared_start(&self, errors: &mut Errors) {
        if let Some(literal) = self.starts.as_ref().and_then(string) {
            let message = "`starts` is the same for all leases of this job, so a lease that is \
                           added later would owe every period since then. Use the later of this \
                           time and the lease's own, as in `starts = tenant.since.max(SWITCH)`";
            errors.push(literal, message);
        }
    }

    /// The values that may use the job's parameters.
    pub(super) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let all = [
            self.starts.as_ref().filter(|value| string(value).is_none()),
            self.start_within.as_ref().and_then(Value::expression),
            self.delay.as_ref().and_then(Value::expression),
            self.enabled.as_ref().and_then(Value::expression),
            self.catch_up.as_ref().and_then(Value::expression),
            self.backoff.as_ref().and_then(Value::expression),
            self.max_attempts.as_ref().and_then(Value::expression),
        ];
        all.into_iter().flatten()
    }
}

pub(super) fn boolean(value: &Expr) -> Option<bool> {
    match value {
        Expr::Lit(ExprLit { lit: Lit::Bool(flag), .. }) => Some(flag.value),
        Expr::Group(group) => boolean(&group.expr),
        _ => None,
    }
}

/// The runtime validates the value of anything but a literal.
fn check_starts(value: &Expr) -> Result<(), String> {
    match string(value).map(|literal| literal.value()) {
        Some(text) if text.contains('{') => Err("`starts` is not a template: write an expression \
            without quotes, as in `starts = tenant.since`"
            .into()),
        Some(text) => fence_syntax::start::start_time(&text).map(drop),
        None if diag::source(value).starts_with(|c: char| c.is_ascii_digit()) => {
            Err("`starts` must be a time in quotes, such as \"2027-03-01\"".into())
        }
        None => Ok(()),
    }
}

/// Takes an option that only a job with a schedule may have.
fn take_with_schedule(options: &mut Entries, key: &str, errors: &mut Errors) -> Option<Entry> {
    let entry = options.take(key)?;
    if options.has("cron") || options.has("every") {
        return Some(entry);
    }
    let message = format!("`{key}` requires `cron` or `every`: add one, or remove `{key}`");
    errors.push(&entry.value, message);
    None
}

fn enabled(value: &Expr) -> Result<bool, String> {
    boolean(value).ok_or("must be a `bool` without quotes, as in `enabled = config.mail`".into())
}

fn catch_up(value: &Expr) -> Result<u32, String> {
    number(value, 0..=MAX_CATCH_UP).ok_or(format!("must be an integer from 0 to {MAX_CATCH_UP}"))
}

fn max_attempts(value: &Expr) -> Result<u32, String> {
    let mistake = "must be an integer of at least 1: omit it to retry without a limit";
    number(value, 1..=u32::MAX).ok_or(mistake.into())
}

fn quoted_duration(value: &Expr) -> Result<Duration, String> {
    let text = string(value).ok_or("must be a duration in quotes, such as \"2h\"")?;
    duration::parse(&text.value(), ShortClock::Ambiguous)
}

fn start_within(value: &Expr) -> Result<Duration, String> {
    match quoted_duration(value)? {
        delay if delay.as_secs() == 0 => Err("must be at least a second".into()),
        delay => Ok(delay),
    }
}

/// Parses an option, and reports a mistake after the option's name.
fn take<T>(
    options: &mut Entries,
    key: &str,
    errors: &mut Errors,
    parse: impl FnOnce(&Expr) -> Result<T, String>,
) -> Option<T> {
    let value = options.take(key)?.value;
    parse(&value).map_err(|mistake| errors.push(&value, format!("`{key}` {mistake}"))).ok()
}

fn number(value: &Expr, allowed: RangeInclusive<u32>) -> Option<u32> {
    match value {
        Expr::Lit(ExprLit { lit: Lit::Int(int), .. }) if matches!(int.suffix(), "" | "u32") => {
            int.base10_parse().ok().filter(|number| allowed.contains(number))
        }
        Expr::Group(group) => number(&group.expr, allowed),
        _ => None,
    }
}

fn name(value: &Expr) -> Result<String, String> {
    let name = string(value).ok_or("must be a string literal, such as \"billing\"")?.value();
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
        Err(format!("has {} bytes: use 1 to {MAX_NAME_BYTES}", name.len()))
    } else if name.trim() != name || name.contains(char::is_control) {
        Err("has a control character, or white space at an end: remove it".into())
    } else if name.contains(['{', '}']) {
        Err("is not a template: move the placeholder to `lease`".into())
    } else {
        Ok(name)
    }
}

/// Parses `"old"` or `["a", "b"]`.
fn former_names(value: &Expr, errors: &mut Errors) -> Vec<(String, Expr)> {
    let values = match value {
        Expr::Group(group) => return former_names(&group.expr, errors),
        Expr::Array(array) => Vec::from_iter(&array.elems),
        _ => vec![value],
    };
    if !(1..=MAX_FORMER_NAMES).contains(&values.len()) {
        let found = values.len();
        errors
            .push(value, format!("`renamed_from` has {found} names: list 1 to {MAX_FORMER_NAMES}"));
    }
    let mut names: Vec<(String, Expr)> = Vec::new();
    for value in values {
        match name(value) {
            Ok(name) if names.iter().any(|(earlier, _)| *earlier == name) => {
                errors.push(value, format!("`renamed_from` has {name:?} twice: remove one"));
            }
            Ok(name) => names.push((name, value.clone())),
            Err(mistake) => errors.push(value, format!("`renamed_from` {mistake}")),
        }
    }
    names
}

fn backoff(value: &Expr) -> Result<(Duration, Duration), String> {
    let text = string(value).ok_or("must be a string, such as \"30s\" or \"30s..1h\"")?.value();
    if text.contains("...") {
        return Err("has three dots: write two, as in \"30s..1h\"".into());
    }
    let parse = |text| duration::parse(text, ShortClock::Ambiguous);
    let (first, cap) = match text.split_once("..") {
        Some((first, cap)) => (parse(first)?, parse(cap.strip_prefix('=').unwrap_or(cap))?),
        None => parse(&text).map(|first| (first, first.max(DEFAULT_CAP)))?,
    };
    if first.is_zero() {
        return Err("must be greater than zero".into());
    }
    if first > cap {
        let (first, cap) = (DisplayDuration(first), DisplayDuration(cap));
        return Err(format!("starts at {first}, above its cap of {cap}: swap the two"));
    }
    Ok((first, cap))
}

/// Parses `cron` and `tz`. Call this before `once` and `every` are taken from the options.
pub(super) fn cron(options: &mut Entries, is_method: bool, errors: &mut Errors) -> Option<Work> {
    let zone = options.take("tz");
    if let Some(zone) = zone.as_ref().filter(|_| !options.has("cron")) {
        let message = match options.has("every") {
            true => "`every` counts in UTC and cannot have a `tz`: use `cron` for local times",
            false => "`tz` requires `cron`: add it, or remove `tz`",
        };
        errors.push(&zone.value, message);
    }
    let cron = options.take("cron")?;
    let mut mistakes = Errors::default();
    for other in ["once", "every"].into_iter().filter(|other| options.has(other)) {
        mistakes.push(&cron.key, format!("`cron` and `{other}` cannot be combined: remove one"));
    }
    if let Some(offset) = options.take("offset").filter(|_| !options.has("every")) {
        let message = "`offset` does not apply to `cron`: to run later, use `delay`";
        mistakes.push(&offset.value, message);
    }
    for entry in [&cron].into_iter().chain(&zone) {
        check_text(entry, is_method, &mut mistakes);
    }
    if mistakes.is_empty() && !cfg!(feature = "cron") {
        let message = "`cron` requires the feature `cron`: run `cargo add fence-runtime -F cron`";
        mistakes.push(&cron.key, message);
    }
    let is_valid = mistakes.is_empty();
    errors.append(mistakes);
    let zone = zone.map_or_else(|| parse_quote!("UTC"), |zone| zone.value);
    is_valid.then(|| Work::Cron(Box::new([cron.value, zone])))
}

/// The runtime validates the value of anything but a literal.
fn check_text(Entry { key, value }: &Entry, is_method: bool, errors: &mut Errors) {
    let mistake = match string(value).map(|literal| literal.value()) {
        Some(text) if text.contains('{') => Some(format!(
            "`{key}` is not a template: write an expression without quotes, as in \
             `{key} = tenant.{key}`"
        )),
        #[cfg(feature = "cron")]
        Some(text) if key == "cron" => fence_syntax::cron::expression(&text).err(),
        #[cfg(feature = "cron")]
        Some(text) => fence_syntax::zone::check(&text).err(),
        _ => None,
    };
    if let Some(mistake) = mistake {
        errors.push(value, mistake);
    }
    expression::check(&key.to_string(), value, is_method, errors);
}
