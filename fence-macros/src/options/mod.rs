//! The options of each attribute, and the rules between options, such as `renew` and `ttl`. Parsing
//! continues after a mistake, to report all of them.

use std::time::Duration;

use fence_syntax::duration::{self, DisplayDuration, ShortClock, UNITS};
use proc_macro2::{Span, TokenStream};
use syn::{Expr, Path};

use crate::{
    check::lossy_calls::SharedKey,
    diag::{self, Errors},
    function::params::Param,
    names::{self, Part, PlaceholderKind},
    options::{
        key_value::{Entries, Entry, runtime},
        lease::{Lease, Name, string},
        schedule::Policy,
        value::Value,
    },
};

#[cfg(test)]
mod duration_option_tests;
mod every;
pub(crate) mod expression;
pub(crate) mod key_value;
pub(crate) mod lease;
pub(crate) mod schedule;
#[cfg(test)]
mod tests;
pub(crate) mod value;

const JOB_OPTIONS: &[&str] = &[
    "lease",
    "ttl",
    "renew",
    "wait",
    "max_runtime",
    "progress_timeout",
    "on_lost",
    "once",
    "every",
    "offset",
    "cron",
    "tz",
    "delay",
    "catch_up",
    "required",
    "starts",
    "start_within",
    "enabled",
    "name",
    "renamed_from",
    "backoff",
    "max_attempts",
    "generation",
    "fenced_pool",
    "crate",
];
const TERMINAL_OPTIONS: &[&str] = &["crate"];
const LEASE_OPTIONS: &[&str] = &["name", "ttl", "renew", "crate"];
const ON_LOST: &[&str] = &["drop", "signal"];

const MIN_TTL: Duration = Duration::from_millis(100);
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The options of `#[fenced_job(…)]`. An option with a mistake has its default here, and the
/// mistake is in the [`Errors`].
pub(crate) struct JobOptions {
    pub(crate) lease: Option<Lease>,
    pub(crate) ttl: Option<Value<Duration>>,
    pub(crate) renew: Option<Value<Duration>>,
    pub(crate) wait: Option<Value<Duration>>,
    pub(crate) max_runtime: Option<Value<Duration>>,
    pub(crate) progress_timeout: Option<Value<Duration>>,
    pub(crate) on_lost: OnLost,
    pub(crate) work: Option<Work>,
    pub(crate) policy: Policy,
    pub(crate) generation: Option<Expr>,
    pub(crate) fenced_pool: bool,
    pub(crate) krate: Path,
}

/// The option that names a job's units of work.
pub(crate) enum Work {
    /// `once = "{month}"`
    Once(Name),
    /// `every = "1d"`
    Every { period: Box<Value<Duration>>, offset: Option<Box<Value<Duration>>> },
    /// The values of `cron` and `tz`.
    Cron(Box<[Expr; 2]>),
}

#[derive(Clone, Copy, Default)]
pub(crate) enum OnLost {
    #[default]
    Drop,
    Signal,
}

/// The options of `#[terminal_write(…)]`.
pub(crate) struct TerminalOptions {
    pub(crate) krate: Path,
}

impl JobOptions {
    /// `None` unless the options show that one lease name has several units of work.
    pub(crate) fn shared_key(&self) -> Option<SharedKey> {
        match (self.work.as_ref()?, &self.lease) {
            (Work::Cron(_) | Work::Every { .. }, _) => Some(SharedKey::Periods),
            // With `generation`, the work key may only name a version of the same work.
            (Work::Once(key), Some(Lease::Untyped(lease))) if self.generation.is_none() => {
                let is_missing = |part: &Part| {
                    matches!(part, Part::Placeholder(_)) && !lease.parts.contains(part)
                };
                key.parts.iter().any(is_missing).then_some(SharedKey::WorkKeys)
            }
            (Work::Once(_), _) => None,
        }
    }

    /// Whether an option uses the parameter.
    pub(crate) fn uses(&self, param: &Param) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.uses(param))
            || self.expressions().any(|value| expression::uses(value, param))
            || matches!((&self.work, &param.ident), (Some(Work::Once(key)), Some(ident))
                if key.uses(&names::plain(ident)))
    }

    /// The durations that belong to `LeaseOptions`, each with the name of its option and method.
    pub(crate) fn lease_durations(&self) -> impl Iterator<Item = (&'static str, &Value<Duration>)> {
        let all = [
            ("ttl", &self.ttl),
            ("renew", &self.renew),
            ("wait", &self.wait),
            ("max_runtime", &self.max_runtime),
            ("progress_timeout", &self.progress_timeout),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)))
    }

    fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let of_work = match &self.work {
            Some(Work::Cron(values)) => values.each_ref().map(Some),
            Some(Work::Every { period, offset }) => {
                [period.expression(), offset.as_deref().and_then(Value::expression)]
            }
            _ => [None, None],
        };
        let durations = self.lease_durations().filter_map(|(_, value)| value.expression());
        durations
            .chain(of_work.into_iter().flatten())
            .chain(self.policy.expressions())
            .chain(&self.generation)
    }

    pub(crate) fn parse(args: TokenStream, is_method: bool, errors: &mut Errors) -> Self {
        let mut options = Entries::parse(args, JOB_OPTIONS, errors);
        if !options.has("lease") {
            errors.push_error(syn::Error::new(
                Span::call_site(),
                "missing option `lease`: add `lease = \"group:name\"`",
            ));
        }
        let lease =
            options.take("lease").and_then(|entry| Lease::parse(&entry.value, is_method, errors));
        let (ttl, renew) = ttl_and_renew(&mut options, is_method, errors);
        let wait = take_duration(&mut options, "wait", is_method, errors);
        let max_runtime = take_time_limit(&mut options, "max_runtime", is_method, errors);
        let progress_timeout = take_time_limit(&mut options, "progress_timeout", is_method, errors);
        let on_lost =
            options.take("on_lost").and_then(|entry| on_lost(&entry, errors)).unwrap_or_default();
        let policy = Policy::parse(&mut options, is_method, errors);
        let cron = schedule::cron(&mut options, is_method, errors);
        let work = work(&mut options, is_method, errors).or(cron);
        if let (Some(Work::Every { period, .. }), Some(delay)) = (&work, &policy.delay) {
            every::check_delay(period, delay, errors);
        }
        let generation =
            options.take("generation").and_then(|entry| generation(entry, is_method, errors));
        let fenced_pool = options.take("fenced_pool").is_some_and(|it| fenced_pool(&it, errors));
        let krate = options.krate(errors);
        Self {
            lease,
            ttl,
            renew,
            wait,
            max_runtime,
            progress_timeout,
            on_lost,
            work,
            policy,
            generation,
            fenced_pool,
            krate,
        }
    }
}

impl TerminalOptions {
    pub(crate) fn parse(args: TokenStream, errors: &mut Errors) -> Self {
        Self { krate: Entries::parse(args, TERMINAL_OPTIONS, errors).krate(errors) }
    }
}

/// The options of `#[lease(…)]`, the helper attribute of `#[derive(Lease)]`.
pub(crate) struct LeaseOptions {
    pub(crate) name: Option<Name>,
    pub(crate) ttl: Option<Value<Duration>>,
    pub(crate) renew: Option<Value<Duration>>,
    pub(crate) krate: Path,
}

impl LeaseOptions {
    /// A missing option is reported at `span`, the attribute's name.
    pub(crate) fn parse(args: TokenStream, span: Span, errors: &mut Errors) -> Self {
        let mut options = Entries::parse(args, LEASE_OPTIONS, errors);
        if !options.has("name") {
            errors.push_error(syn::Error::new(
                span,
                "missing option `name`: add `name = \"group:name\"`",
            ));
        }
        let name = options.take("name").and_then(|entry| match string(&entry.value) {
            Some(literal) => Name::parse("lease name", &literal, PlaceholderKind::Fields, errors),
            None => {
                errors
                    .push(&entry.value, "`name` must be a string literal, such as \"group:name\"");
                None
            }
        });
        // An expression can use `self`, as in a method.
        let (ttl, renew) = ttl_and_renew(&mut options, true, errors);
        Self { name, ttl, renew, krate: options.krate(errors) }
    }
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self { name: None, ttl: None, renew: None, krate: runtime() }
    }
}

/// The path of the runtime crate, from options that are not validated yet. Mistakes are ignored
/// here: they are reported when the options are validated.
pub(crate) fn krate(args: TokenStream) -> Path {
    let mut ignored = Errors::default();
    Entries::parse(args, TERMINAL_OPTIONS, &mut ignored).krate(&mut ignored)
}

fn take_time_limit(
    options: &mut Entries,
    key: &str,
    is_method: bool,
    errors: &mut Errors,
) -> Option<Value<Duration>> {
    let limit = take_duration(options, key, is_method, errors)?;
    if limit.literal == Some(Duration::ZERO) {
        errors.push(&limit.source, format!("`{key}` must be greater than zero"));
    }
    Some(limit)
}

/// Parses `ttl` and `renew` together, because `renew` is checked against `ttl`.
fn ttl_and_renew(
    options: &mut Entries,
    is_method: bool,
    errors: &mut Errors,
) -> (Option<Value<Duration>>, Option<Value<Duration>>) {
    let ttl_is_missing = !options.has("ttl");
    let ttl = take_duration(options, "ttl", is_method, errors);
    let renew = take_duration(options, "renew", is_method, errors);
    check_ttl(ttl.as_ref(), errors);
    check_renew(renew.as_ref(), ttl.as_ref(), ttl_is_missing, errors);
    (ttl, renew)
}

/// ```text
/// ttl = "10ms"
///       ^^^^^^ `ttl` (10ms) must be between 100ms and 24h
/// ```
fn check_ttl(ttl: Option<&Value<Duration>>, errors: &mut Errors) {
    if let Some(Value { literal: Some(duration), source }) = ttl
        && !(MIN_TTL..=MAX_TTL).contains(duration)
    {
        let (found, min, max) =
            (DisplayDuration(*duration), DisplayDuration(MIN_TTL), DisplayDuration(MAX_TTL));
        errors.push(source, format!("`ttl` ({found}) must be between {min} and {max}"));
    }
}

/// ```text
/// ttl = "30s", renew = "20s"
///                      ^^^^^ `renew` (20s) must be at most a third of `ttl` (30s)
/// ```
/// `renew` without `ttl` is refused: it could be compared only when the job runs, with the `ttl` of
/// the `Fence` or of the lease type.
fn check_renew(
    renew: Option<&Value<Duration>>,
    ttl: Option<&Value<Duration>>,
    ttl_is_missing: bool,
    errors: &mut Errors,
) {
    let Some(renew) = renew else { return };
    let message = match (renew.literal, ttl.and_then(|ttl| ttl.literal)) {
        (Some(Duration::ZERO), _) => "`renew` must be greater than zero".to_owned(),
        (Some(renew), None) if renew > MAX_TTL / 3 => {
            let max = DisplayDuration(MAX_TTL / 3);
            format!("`renew` must be at most {max}, a third of the longest `ttl`")
        }
        (Some(renew), _) if ttl_is_missing => {
            let enough = DisplayDuration((renew * 3).max(MIN_TTL));
            format!("`renew` requires `ttl`: add `ttl = \"{enough}\"`")
        }
        (None, _) if ttl_is_missing => "`renew` requires `ttl`: add it".to_owned(),
        (Some(renew), Some(ttl)) if renew > ttl / 3 => {
            let found = DisplayDuration(renew);
            format!("`renew` ({found}) must be at most a third of `ttl` ({})", DisplayDuration(ttl))
        }
        _ => return,
    };
    errors.push(&renew.source, message);
}

/// Parses `once`, `every` and `offset`.
fn work(options: &mut Entries, is_method: bool, errors: &mut Errors) -> Option<Work> {
    let once = options.take("once");
    let every_is_missing = !options.has("every");
    let every = every::parse(options, is_method, errors);
    if let Some(Entry { value, .. }) = once {
        if !every_is_missing {
            errors.push(&value, "`once` and `every` cannot be combined: remove one");
        }
        let Some(literal) = string(&value) else {
            errors.push(&value, "`once` must be a string literal, such as \"{month}\"");
            return None;
        };
        if literal.value().is_empty() {
            errors.push(&value, "`once` is empty: name the unit of work, such as \"{month}\"");
            return None;
        }
        return Name::parse("work key", &literal, PlaceholderKind::of_job(is_method), errors)
            .map(Work::Once);
    }
    every
}

fn generation(Entry { value, .. }: Entry, is_method: bool, errors: &mut Errors) -> Option<Expr> {
    if string(&value).is_some() {
        let message = "`generation` must be an `i64` expression, found a string: write it without \
                       quotes, as in `generation = version`";
        errors.push(&value, message);
        return None;
    }
    expression::check("generation", &value, is_method, errors).then_some(value)
}

fn fenced_pool(entry: &Entry, errors: &mut Errors) -> bool {
    schedule::boolean(&entry.value).unwrap_or_else(|| {
        errors.push(&entry.value, "`fenced_pool` must be `true` or `false`, without quotes");
        false
    })
}

fn on_lost(entry: &Entry, errors: &mut Errors) -> Option<OnLost> {
    match string(&entry.value).map(|value| value.value()).as_deref() {
        Some("drop") => Some(OnLost::Drop),
        Some("signal") => Some(OnLost::Signal),
        Some(other) => {
            let meant = diag::did_you_mean(other, ON_LOST);
            errors.push(&entry.value, format!("unknown value \"{other}\" of `on_lost`{meant}"));
            None
        }
        None => {
            errors.push(&entry.value, "`on_lost` must be \"drop\" or \"signal\"");
            None
        }
    }
}

fn take_duration(
    options: &mut Entries,
    key: &str,
    is_method: bool,
    errors: &mut Errors,
) -> Option<Value<Duration>> {
    let literal = |value: &Expr| duration_literal(key, value, ShortClock::Ambiguous);
    Value::parse(options.take(key)?, is_method, errors, literal)
}

fn duration_literal(key: &str, value: &Expr, clock: ShortClock) -> Result<Duration, String> {
    if let Some(text) = string(value) {
        return duration::parse(&text.value(), clock);
    }
    let found = diag::source(value);
    let fix = match duration::parse(&found, clock) {
        Ok(_) => format!("write `{key} = \"{found}\"`"),
        Err(_) => format!("write a number and a unit ({UNITS}) in quotes"),
    };
    Err(format!("must be a string: {fix}"))
}
