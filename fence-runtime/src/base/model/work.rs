//! A job's unit of work and its options, and the query for its completion record.
#![cfg_attr(
    not(any(feature = "mysql", feature = "postgres", feature = "sqlite")),
    allow(dead_code)
)]

use std::{sync::Arc, time::Duration};

use crate::base::{
    error::{Error, ErrorKind},
    limits::LONGEST_PERIOD,
    model::{
        delay,
        lease::Untyped,
        name_rules::{MAX_JOB_BYTES, check_job},
        period::Period,
        retry::Retry,
        schedule::Schedule,
        start::{Start, StartTime},
    },
};

pub(crate) const MAX_CATCH_UP: u32 = 100;
const MAX_FORMER_NAMES: usize = 20;
const CONTINUOUS_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

#[doc = page!("api/Work")]
#[derive(Clone, Debug, Default)]
pub struct Work {
    kind: Kind,
    name: Option<Arc<str>>,
    renamed_from: Vec<Arc<str>>,
    catch_up: u32,
    retry: Retry,
    required: Option<bool>,
    starts: Option<Start>,
    delay: Option<Duration>,
    start_within: Option<Duration>,
    is_continuous: bool,
    is_disabled: bool,
    /// Whether the job calls `ctx.period()`. `None`: code that the macro does not see may do so.
    reads_period: Option<bool>,
}

#[derive(Clone, Debug, Default)]
enum Kind {
    #[default]
    Unnamed,
    Once(Untyped, Option<&'static str>),
    Every {
        period: Duration,
        offset: Duration,
    },
    #[cfg(feature = "cron")]
    Cron(super::cron::Source),
    /// The occurrence that a test chose, or the error message.
    #[cfg(feature = "testing")]
    Fixed(Result<(Schedule, super::schedule::Occurrence), String>),
}

impl Work {
    const fn new(kind: Kind) -> Self {
        let retry = Retry { backoff: None, max_attempts: None };
        Self {
            kind,
            name: None,
            renamed_from: Vec::new(),
            catch_up: 0,
            retry,
            required: None,
            starts: None,
            delay: None,
            start_within: None,
            is_continuous: false,
            is_disabled: false,
            reads_period: None,
        }
    }

    /// No completion record, so every run does its work. This is the default.
    #[must_use]
    pub const fn unnamed() -> Self {
        Self::new(Kind::Unnamed)
    }

    /// At most one run succeeds for each key. Keys follow the rules of a
    /// [`LeaseName`](crate::LeaseName).
    #[must_use]
    pub fn once(key: impl Into<String>) -> Self {
        Self::new(Kind::Once(Untyped::of_template(key.into(), None), None))
    }

    pub(crate) fn of_template(template: &'static str, key: Untyped) -> Self {
        Self::new(Kind::Once(key, Some(template)))
    }

    /// At most one run succeeds in each period, which is whole seconds and at most 365 days.
    ///
    /// Periods count from Thursday, 1970-01-01 00:00 UTC, by the database's clock. `offset` shifts
    /// them and must be shorter than `period`. A day with an offset of three hours starts at 03:00
    /// UTC, and a week with an offset of four days starts on Monday. The manual says
    /// which period a [new job](crate::manual::schedules#the-first-period) starts with.
    ///
    /// To keep calendar days and only run later, use [`delay`](Self::delay) instead of `offset`.
    ///
    /// The key is the ISO 8601 interval, such as `2026-11-30T03:00:00Z/P1D`. Changing `period` or
    /// `offset` changes the key. [The manual](crate::manual::schedules#change-a-schedule) describes
    /// which period runs next.
    #[must_use]
    pub const fn every(period: Duration, offset: Duration) -> Self {
        Self::new(Kind::Every { period, offset })
    }

    /// At most one run succeeds for each occurrence of a cron expression in an IANA time zone, as
    /// in `Work::cron("30 2 * * *", "Europe/Berlin")`. Needs the feature `cron`.
    ///
    /// The manual describes [the syntax](crate::manual::options#cron-schedules). An invalid
    /// expression or zone fails the run with [`ErrorKind::Config`]. The key is the nominal local
    /// time, such as `2027-03-28T02:30:00`, followed by `+2` in the second pass of a repeated hour.
    #[cfg(feature = "cron")]
    #[must_use]
    pub fn cron(expression: impl Into<String>, zone: impl Into<String>) -> Self {
        Self::new(Kind::Cron((expression.into(), zone.into())))
    }

    #[doc = page!("api/Work.delay")]
    #[must_use]
    pub fn delay(mut self, delay: impl Into<Option<Duration>>) -> Self {
        self.delay = delay.into();
        self
    }

    /// Runs up to this many missed occurrences, oldest first, before the latest one. The default
    /// is 0 and the maximum is 100. It requires `every` or `cron`.
    #[must_use]
    pub const fn catch_up(mut self, occurrences: u32) -> Self {
        self.catch_up = occurrences;
        self
    }

    /// The macro calls this for a scheduled job whose body calls `ctx.period()`.
    #[doc(hidden)]
    #[must_use]
    pub const fn reads_period(mut self) -> Self {
        self.reads_period = Some(true);
        self
    }

    /// The macro calls this for a scheduled job whose body neither does that nor passes `ctx` on.
    #[doc(hidden)]
    #[must_use]
    pub const fn ignores_period(mut self) -> Self {
        self.reads_period = Some(false);
        self
    }

    #[doc = page!("api/Work.required")]
    #[must_use]
    pub const fn required(mut self, is_required: bool) -> Self {
        self.required = Some(is_required);
        self
    }

    /// Makes nothing before this time due. For a new job, a time in the past makes the occurrences
    /// since then due. It requires `every` or `cron`.
    ///
    /// [`StartTime`] lists the accepted values.
    #[must_use]
    pub fn starts(mut self, time: impl StartTime) -> Self {
        self.starts = time.start();
        self
    }

    /// Passes over an occurrence that cannot start, or be retried, within this long after its time
    /// and its [`delay`](Self::delay): a second to 365 days. A trigger or a rerun still starts it.
    /// It requires `every` or `cron`.
    #[must_use]
    pub fn start_within(mut self, delay: impl Into<Option<Duration>>) -> Self {
        self.start_within = delay.into();
        self
    }

    #[doc = page!("api/Work.enabled")]
    #[must_use]
    pub const fn enabled(mut self, is_enabled: bool) -> Self {
        self.is_disabled = !is_enabled;
        self
    }

    /// Sets the name under which the job's schedule, attempts and history are stored: at most 100
    /// bytes. The default is the function's name without its module.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into().into());
        self
    }

    #[doc = page!("api/Work.renamed_from")]
    #[must_use]
    pub fn renamed_from(mut self, name: impl Into<String>) -> Self {
        self.renamed_from.push(name.into().into());
        self
    }

    /// Sets the delay after the first failed attempt, which doubles with each further one up to
    /// `cap`. Jitter shortens each delay by up to a tenth. The default is 30 seconds up to an hour.
    #[must_use]
    pub const fn backoff(mut self, first: Duration, cap: Duration) -> Self {
        self.retry.backoff = Some((first, cap));
        self
    }

    /// Gives a unit of work up after this many failed attempts by all replicas. The count, like the
    /// backoff, starts again whenever the work records a [step](crate::manual::steps) or batch.
    #[must_use]
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.retry.max_attempts = Some(attempts);
        self
    }

    /// Validates the schedule and the options. `path` is the job's `FencedJob::name`.
    pub(crate) fn policy(&self, path: &'static str) -> Result<Policy, Error> {
        let Self { catch_up, retry, start_within, is_continuous, .. } = *self;
        let schedule = match &self.kind {
            Kind::Unnamed | Kind::Once(..) => None,
            Kind::Every { period, offset } => Some(Schedule::every(*period, *offset)?),
            #[cfg(feature = "cron")]
            Kind::Cron(source) => Some(Schedule::cron(source)?),
            #[cfg(feature = "testing")]
            Kind::Fixed(_) => None,
        };
        let fixed_period = match &self.kind {
            #[cfg(feature = "testing")]
            Kind::Fixed(Ok((schedule, it))) => Some(schedule.period(schedule.times(it.at))),
            #[cfg(feature = "testing")]
            Kind::Fixed(Err(message)) => return Err(Error::new(ErrorKind::Config, message)),
            _ => None,
        };
        retry.check()?;
        if is_continuous && (retry.max_attempts.is_some() || !matches!(self.kind, Kind::Unnamed)) {
            let message = "a continuous job is never done or given up: remove `once`, `every`, \
                           `cron` and `max_attempts`";
            return Err(Error::new(ErrorKind::Config, message));
        }
        if catch_up > MAX_CATCH_UP {
            let message = format!("`catch_up` ({catch_up}) must be at most {MAX_CATCH_UP}");
            return Err(Error::new(ErrorKind::Config, message));
        }
        let delay = self.delay.unwrap_or_default();
        let of_schedules = [
            ("catch_up", catch_up > 0),
            ("delay", !delay.is_zero()),
            ("starts", self.starts.is_some()),
            ("start_within", start_within.is_some()),
        ];
        let of_schedules = of_schedules.into_iter().find(|(_, is_set)| *is_set);
        if let (Some((name, _)), None) = (of_schedules, &schedule) {
            let message =
                format!("`{name}` requires `cron` or `every`: add one, or remove `{name}`");
            return Err(Error::new(ErrorKind::Config, message));
        }
        let allowed = Duration::from_secs(1)..=LONGEST_PERIOD;
        if let Some(delay) = start_within.filter(|delay| !allowed.contains(delay)) {
            let message = format!("`start_within` ({delay:?}) must be a second to 365 days");
            return Err(Error::new(ErrorKind::Config, message));
        }
        let delay = schedule.as_ref().map_or(Ok(0), |it| delay::check(delay, it))?;
        let starts = self.starts.as_ref().zip(schedule.as_ref());
        let starts = starts.map_or(Ok(0), |(starts, schedule)| starts.resolve(schedule))?;
        if matches!((self.required, &self.kind), (Some(true), Kind::Unnamed)) {
            let message = "`required` requires `once`, `cron` or `every`: add one";
            return Err(Error::new(ErrorKind::Config, message));
        }
        let job = match &self.name {
            Some(name) => check_job(name).map(|()| name.clone())?,
            None => default_name(path),
        };
        let mut renamed_from = self.renamed_from.clone();
        if renamed_from.len() > MAX_FORMER_NAMES {
            let message = format!("`renamed_from` must have at most {MAX_FORMER_NAMES} names");
            return Err(Error::new(ErrorKind::Config, message));
        }
        renamed_from.iter().try_for_each(|name| check_job(name))?;
        // A name from configuration may be the former one again.
        renamed_from.retain(|name| *name != job);
        let required = self.is_required();
        if schedule.is_some() && !required && self.required.or(self.reads_period).is_none() {
            let message = "does a missed period matter? Add `.required(true)` to the job's `Work` \
                           if each period must be done, or `.required(false)` if the next run \
                           makes up for a missed one";
            return Err(Error::new(ErrorKind::Config, message));
        }
        let has_options = of_schedules.is_some() || retry.is_set() || !renamed_from.is_empty();
        let has_unique_name = schedule.is_some() || has_options;
        Ok(Policy {
            job,
            has_name_option: self.name.is_some(),
            renamed_from,
            schedule,
            catch_up,
            retry,
            required,
            starts,
            delay,
            waits_for_commits: self.delay.is_none() && self.reads_period != Some(false),
            start_within,
            has_unique_name,
            is_continuous,
            is_disabled: self.is_disabled,
            fixed_period,
        })
    }

    /// Known even if the work is invalid.
    pub(crate) fn is_required(&self) -> bool {
        let by_default = self.is_once() || self.catch_up > 0 || self.reads_period == Some(true);
        self.required.unwrap_or(by_default)
    }

    /// Replaces the schedule with one of its occurrences. The run reports any error.
    #[cfg(feature = "testing")]
    pub(crate) fn fixed(
        self,
        choose: impl FnOnce(&Schedule) -> Result<super::schedule::Occurrence, String>,
    ) -> Self {
        let Ok(Policy { schedule, .. }) = self.policy("") else { return self };
        let unscheduled = || "`testing::occurrence` requires a job with `cron` or `every`".into();
        let fixed = schedule.ok_or_else(unscheduled).and_then(|schedule| {
            let chosen = choose(&schedule)?;
            let times = schedule.times(chosen.at);
            if times.is_empty() || times.next == times.at {
                return Err("the occurrence's year is out of range".into());
            }
            Ok((schedule, chosen))
        });
        Self {
            kind: Kind::Fixed(fixed),
            catch_up: 0,
            starts: None,
            delay: None,
            start_within: None,
            reads_period: Some(false),
            ..self
        }
    }

    /// The occurrence after a [`fixed`](Self::fixed) one.
    #[cfg(feature = "testing")]
    pub(crate) fn next_occurrence(self) -> Option<Self> {
        let Kind::Fixed(Ok((schedule, chosen))) = &self.kind else { return None };
        Some(Self { kind: Kind::Fixed(Ok((schedule.clone(), schedule.after(chosen.at)?))), ..self })
    }

    /// For [`Scheduler::continuous`](crate::Scheduler::continuous).
    pub(crate) fn continuous(mut self) -> Self {
        self.retry.backoff.get_or_insert(CONTINUOUS_BACKOFF);
        Self { is_continuous: true, ..self }
    }

    pub(crate) fn has_keys(&self) -> bool {
        !matches!(self.kind, Kind::Unnamed)
    }

    pub(crate) fn is_once(&self) -> bool {
        matches!(self.kind, Kind::Once(..))
    }

    /// As [`Policy::job`], also for a job with invalid options.
    pub(crate) fn job_name(&self, path: &str) -> Arc<str> {
        let name = self.name.clone().filter(|name| check_job(name).is_ok());
        name.unwrap_or_else(|| default_name(path))
    }

    /// The rule by which the job's runs get their work keys. Two jobs with one rule get the same
    /// keys.
    pub(crate) fn rule(&self) -> Option<KeyRule> {
        match &self.kind {
            Kind::Once(_, template) => template.map(KeyRule::Template),
            Kind::Every { period, offset } => Some(KeyRule::Periods(*period, *offset)),
            _ => None,
        }
    }

    /// Validates the work. `kept` is the minimum retention of its completion record, or `None` for
    /// ever.
    pub(crate) fn query(self, kept: Option<Duration>) -> Result<Option<WorkQuery>, Error> {
        match self.kind {
            Kind::Unnamed | Kind::Every { .. } => Ok(None),
            #[cfg(feature = "cron")]
            Kind::Cron(_) => Ok(None),
            #[cfg(feature = "testing")]
            Kind::Fixed(fixed) => {
                let (_, it) = fixed.map_err(|message| Error::new(ErrorKind::Config, message))?;
                Ok(Some(WorkQuery { key: it.key.into(), kept: None }))
            }
            Kind::Once(key, _) => {
                let key = key.checked("work key")?;
                Ok(Some(WorkQuery { key: key.into(), kept }))
            }
        }
    }
}

/// The last segment of a path. A manual `FencedJob` may return any text, so this cannot fail.
fn default_name(path: &str) -> Arc<str> {
    // `type_name` ends in generic arguments, which have paths of their own.
    let path = path.split_once('<').filter(|_| path.ends_with('>')).map_or(path, |(path, _)| path);
    let name = path.rsplit("::").next().unwrap_or(path).replace(char::is_control, " ");
    let name = name[..name.floor_char_boundary(MAX_JOB_BYTES)].trim();
    if name.is_empty() { "job".into() } else { name.into() }
}

/// A job's validated schedule and retry options.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    /// The option `name`, or the last segment of the job's path.
    pub(crate) job: Arc<str>,
    pub(crate) has_name_option: bool,
    pub(crate) renamed_from: Vec<Arc<str>>,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) catch_up: u32,
    pub(crate) retry: Retry,
    pub(crate) required: bool,
    /// In microseconds since 1970; 0 without the option.
    pub(crate) starts: i64,
    /// In microseconds; 0 without the option.
    pub(crate) delay: i64,
    /// The job may read its period and has no `delay`, so it waits for the period's last commits.
    pub(crate) waits_for_commits: bool,
    pub(crate) start_within: Option<Duration>,
    /// Its schedule or its retries are found by its name, so no other job on its lease may have it.
    pub(crate) has_unique_name: bool,
    pub(crate) is_continuous: bool,
    pub(crate) is_disabled: bool,
    /// Set by the test kit. The work is then a `once` key without a schedule.
    pub(crate) fixed_period: Option<Period>,
}

impl Policy {
    /// Whether a run is planned from the job's rows, before it acquires the lease.
    pub(crate) fn is_planned(&self) -> bool {
        self.has_unique_name || self.required || self.is_disabled
    }
}

/// See [`Work::rule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRule {
    /// Of the option `once`, with `{}` for each placeholder.
    Template(&'static str),
    Periods(Duration, Duration),
}

/// The completion record that an acquire looks for.
#[derive(Clone, Debug)]
pub(crate) struct WorkQuery {
    pub(crate) key: Arc<str>,
    /// As in [`UnitOfWork`].
    pub(crate) kept: Option<Duration>,
}

/// The end of a period's key. It includes the length, because a day and a week can start together.
pub(crate) fn end_of_key(seconds: u64) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    match seconds {
        _ if seconds.is_multiple_of(DAY) => format!("Z/P{}D", seconds / DAY),
        _ if seconds.is_multiple_of(HOUR) => format!("Z/PT{}H", seconds / HOUR),
        _ if seconds.is_multiple_of(MINUTE) => format!("Z/PT{}M", seconds / MINUTE),
        _ => format!("Z/PT{seconds}S"),
    }
}

/// A unit of work, as its completion record names it.
#[derive(Clone, Debug)]
pub(crate) struct UnitOfWork {
    pub(crate) key: Arc<str>,
    /// The minimum retention of the completion record. `None`: for ever.
    pub(crate) kept: Option<Duration>,
}
