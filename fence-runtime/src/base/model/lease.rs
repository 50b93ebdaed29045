//! The words of the protocol: lease names, owner tokens, fencing tokens, and the options by which a
//! job's lease is kept.

use std::{borrow::Cow, fmt, num::NonZeroI64, str::FromStr, time::Duration};

pub use crate::base::model::name_rules::MAX_NAME_BYTES;
use crate::base::{
    error::{Error, ErrorKind},
    limits::{MAX_TTL, MIN_TTL},
    model::name_rules::{checked, invalid},
};

/// The longest renewal interval of a run with a generation: renewal detects a newer one.
const GENERATION_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The name of a lease: 1–190 bytes of UTF-8, without control characters and without white space at
/// either end.
///
/// Names are compared as bytes on every database: case, accents and Unicode normal forms make
/// different leases.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseName(Cow<'static, str>);

impl LeaseName {
    /// Validates a name.
    ///
    /// # Errors
    /// [`ErrorKind::Config`], with the rule that the name breaks.
    pub fn new(name: impl Into<Cow<'static, str>>) -> Result<Self, Error> {
        checked("lease name", name.into()).map(Self)
    }

    /// The name as stored in the database.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_literal(&self) -> bool {
        matches!(self.0, Cow::Borrowed(_))
    }
}

impl fmt::Display for LeaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for LeaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl FromStr for LeaseName {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        Self::new(name.to_owned())
    }
}

impl AsRef<str> for LeaseName {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// A random UUID that identifies one acquisition of a lease.
///
/// Acquisitions in the same process get different owner tokens, so a late request from an earlier
/// one cannot affect a later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OwnerToken(uuid::Uuid);

impl OwnerToken {
    pub(crate) fn fresh() -> Self {
        Self(uuid::Uuid::new_v4())
    }
}

impl fmt::Display for OwnerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0.as_hyphenated(), f)
    }
}

impl fmt::Debug for OwnerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The fencing token of one acquisition: a counter that starts at 1, rises with every takeover and
/// is never reset.
///
/// You cannot construct one. It comes from the database, through a [`FenceCtx`](crate::FenceCtx) or
/// a [`FencedTx`](crate::FencedTx), and binds to a query as a 64-bit integer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FenceToken(NonZeroI64);

impl FenceToken {
    pub(crate) fn from_database(token: i64) -> Result<Self, Error> {
        match NonZeroI64::new(token) {
            Some(token) if token.get() > 0 => Ok(Self(token)),
            _ => Err(Error::new(
                ErrorKind::Schema,
                format!(
                    "the lease row has the invalid fencing token {token}: tokens start at 1. Call \
                     `raise_floor` to repair it"
                ),
            )),
        }
    }

    /// The token as a number, for external systems that compare tokens.
    #[must_use]
    pub fn get(self) -> i64 {
        self.0.get()
    }
}

impl fmt::Display for FenceToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for FenceToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<FenceToken> for i64 {
    fn from(token: FenceToken) -> Self {
        token.get()
    }
}

/// A type that identifies the lease of a context and its fenced transactions. Implement it with the
/// [derive macro](macro@crate::Lease).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a lease",
    label = "not a lease",
    note = "make it one: `#[derive(Lease)] #[lease(name = \"group:name\")] struct …;`"
)]
pub trait Lease: Send + Sync + 'static {
    /// The name of this lease.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] when the name breaks a rule of [`LeaseName`].
    fn lease_name(&self) -> Result<LeaseName, Error>;

    /// The TTL for jobs that do not set `ttl`. `None` uses the default of the
    /// [`Fence`](crate::Fence).
    fn ttl(&self) -> Option<Duration> {
        None
    }

    /// The renewal interval for jobs that set neither `ttl` nor `renew`. `None` uses a third of the
    /// TTL.
    fn renew(&self) -> Option<Duration> {
        None
    }
}

/// The lease type of every job that names its lease with a string.
#[derive(Clone, Debug)]
pub struct Untyped {
    name: Cow<'static, str>,
    /// Why the values of its placeholders make no name that is theirs alone.
    wrong: Option<String>,
}

impl Untyped {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), wrong: None }
    }

    pub(crate) fn of_template(name: String, wrong: Option<String>) -> Self {
        Self { name: name.into(), wrong }
    }

    /// The name, by the rules of a lease's. `what` it is, for the error.
    pub(crate) fn checked(&self, what: &str) -> Result<Cow<'static, str>, Error> {
        match &self.wrong {
            None => checked(what, self.name.clone()),
            // Such a name could be that of something else.
            Some(why) => Err(invalid(what, &self.name, &format!(": {why}"))),
        }
    }
}

impl Lease for Untyped {
    fn lease_name(&self) -> Result<LeaseName, Error> {
        self.checked("lease name").map(LeaseName)
    }
}

/// What happens to a job whose lease is lost while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnLost {
    /// The job's future is dropped at its next await.
    ///
    /// A job that blocks its thread continues until it awaits, but its fenced writes are rejected
    /// once the lease is lost. It is logged after blocking for one TTL, at least 1 s. Spawned tasks
    /// and `spawn_blocking` threads keep running. They cannot hold the context, so they cannot make
    /// fenced writes.
    #[default]
    Drop,
    /// The job continues and can watch [`FenceCtx::lost`](crate::FenceCtx::lost). An open fenced
    /// transaction can still commit, because it blocks takeovers. New ones are rejected once the
    /// lease has expired by the database's clock. With a [fenced pool](crate::manual::fenced_pool),
    /// no step or completion commits after the loss.
    ///
    /// A [shutdown](crate::Fence::shutdown) still drops the job at the end of its grace period.
    Signal,
}

/// Options for acquiring and renewing a lease, as set by `#[fenced_job]`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseOptions {
    pub(crate) ttl: Option<Duration>,
    pub(crate) renew: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    pub(crate) max_runtime: Option<Duration>,
    pub(crate) progress_timeout: Option<Duration>,
    pub(crate) on_lost: OnLost,
    pub(crate) generation: Option<i64>,
    pub(crate) fenced_pool: bool,
}

impl LeaseOptions {
    /// The default options.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            ttl: None,
            renew: None,
            wait: None,
            max_runtime: None,
            progress_timeout: None,
            on_lost: OnLost::Drop,
            generation: None,
            fenced_pool: false,
        }
    }

    /// Sets the time after which the lease expires without renewal: [`MIN_TTL`] to [`MAX_TTL`].
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets the renewal interval. The default and maximum is a third of the TTL.
    #[must_use]
    pub const fn renew(mut self, every: Duration) -> Self {
        self.renew = Some(every);
        self
    }

    /// Sets how long `run` retries a contended lease. By default it does not wait.
    ///
    /// It polls about twice a second. There is no queue: the next holder is random, but a run that
    /// was often passed over polls more often. A loop that reacquires at once leaves the lease free
    /// for only milliseconds, so add a delay between runs. A free lease whose row is locked is
    /// retried for at least a second, even without `wait`. While another run with `wait` on
    /// the same fence has the lease, the waiting runs of a job share their queries. All lease
    /// queries of a fence share four connections, so thousands of runs that wait for another
    /// process can starve other queries.
    ///
    /// `run` also retries while the database is unreachable or a SQLite file is locked. When the
    /// wait ends, it returns the last error.
    #[must_use]
    pub const fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Stops renewal this long after acquisition, so that a hung job cannot hold the lease forever.
    /// By default there is no limit.
    ///
    /// The lease is then lost: no new fenced transaction begins, and the job is dropped or
    /// signalled. The lease is released once the job's future is dropped. If the job blocks its
    /// thread, the lease expires within one TTL.
    #[must_use]
    pub const fn max_runtime(mut self, limit: Duration) -> Self {
        self.max_runtime = Some(limit);
        self
    }

    #[doc = page!("api/LeaseOptions.progress_timeout")]
    #[must_use]
    pub const fn progress_timeout(mut self, timeout: Duration) -> Self {
        self.progress_timeout = Some(timeout);
        self
    }

    /// What happens to the job when its lease is lost.
    #[must_use]
    pub const fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.on_lost = on_lost;
        self
    }

    #[doc = page!("api/LeaseOptions.generation")]
    #[must_use]
    pub const fn generation(mut self, generation: i64) -> Self {
        self.generation = Some(generation);
        self
    }

    /// Lets the job use a [fenced pool](crate::manual::fenced_pool). Before the job starts, each
    /// run ends the sessions of earlier runs' pools. Off by default.
    #[must_use]
    pub const fn fenced_pool(mut self, is_enabled: bool) -> Self {
        self.fenced_pool = is_enabled;
        self
    }
}

/// The options of a job with every default filled in and every rule checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) ttl: Duration,
    pub(crate) renew: Duration,
    pub(crate) wait: Duration,
    pub(crate) max_runtime: Option<Duration>,
    pub(crate) progress_timeout: Option<Duration>,
    pub(crate) on_lost: OnLost,
    pub(crate) generation: Option<i64>,
    pub(crate) fenced_pool: bool,
}

impl Settings {
    pub(crate) fn new(
        options: LeaseOptions,
        lease: &impl Lease,
        default_ttl: Duration,
    ) -> Result<Self, Error> {
        let ttl = options.ttl.or_else(|| lease.ttl()).unwrap_or(default_ttl);
        check_ttl(ttl)?;
        // A lease type gives both together: where the job names another time to live, the type's
        // time between renewals may not fit it.
        let of_lease = if options.ttl.is_none() { lease.renew() } else { None };
        let renew = options.renew.or(of_lease).unwrap_or(ttl / 3);
        if renew.is_zero() || renew > ttl / 3 {
            let message = format!(
                "`renew` ({renew:?}) must be more than zero and at most a third of `ttl` ({ttl:?})"
            );
            return Err(Error::new(ErrorKind::Config, message));
        }
        let LeaseOptions {
            wait,
            max_runtime,
            progress_timeout,
            on_lost,
            generation,
            fenced_pool,
            ..
        } = options;
        let renew =
            if generation.is_some() { renew.min(GENERATION_RENEWAL_INTERVAL) } else { renew };
        for (name, limit) in [("max_runtime", max_runtime), ("progress_timeout", progress_timeout)]
        {
            if limit.is_some_and(|limit| limit.is_zero()) {
                return Err(Error::new(
                    ErrorKind::Config,
                    format!("`{name}` must be more than zero"),
                ));
            }
        }
        let wait = wait.unwrap_or_default();
        Ok(Self {
            ttl,
            renew,
            wait,
            max_runtime,
            progress_timeout,
            on_lost,
            generation,
            fenced_pool,
        })
    }

    /// Whether an option ends a run that hangs.
    pub(crate) fn has_time_limit(&self) -> bool {
        self.max_runtime.or(self.progress_timeout).is_some()
    }

    /// The timeout of one renewal, which leaves time for a retry. It does not depend on `renew`: a
    /// job that renews more often than its TTL needs must not get a timeout that a slow connection
    /// could never meet.
    pub(crate) fn renewal_timeout(&self) -> Duration {
        self.ttl / 3
    }
}

pub(crate) fn check_ttl(ttl: Duration) -> Result<(), Error> {
    if ttl < MIN_TTL || ttl > MAX_TTL {
        let message = format!("`ttl` ({ttl:?}) must be between {MIN_TTL:?} and {MAX_TTL:?}");
        return Err(Error::new(ErrorKind::Config, message));
    }
    Ok(())
}
