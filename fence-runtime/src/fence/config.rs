//! The options of a fence, apart from its pool and connect options.

use std::time::Duration;

use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{
            DEFAULT_RESPONSE_TIMEOUT, DEFAULT_TTL, MAX_RESPONSE_TIMEOUT, MIN_RESPONSE_TIMEOUT,
        },
        model::{lease::check_ttl, protect::Protect},
        telemetry::Telemetry,
        text::quoted,
    },
    db::{
        Dialect, Isolation, Pooler, Tables,
        connection::{budget::Size, service_pool::ServicePool},
    },
};

/// The allowed range of a retention.
const MIN_RETENTION: Duration = Duration::from_secs(60);
const MAX_RETENTION: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The methods of [`FenceBuilder`](super::builder::FenceBuilder) describe the fields.
pub(crate) struct Config {
    pub(super) dialect: Dialect,
    pub(super) holder: Option<String>,
    pub(super) telemetry: Telemetry,
    pub(super) schema: Option<String>,
    pub(super) table_prefix: String,
    pub(super) default_ttl: Duration,
    pub(super) isolation: Option<Isolation>,
    pub(crate) migrate: bool,
    /// An operator has confirmed new tables beside a lease table in use.
    pub(super) allows_second_fence: bool,
    pub(super) receipts: bool,
    pub(super) done_kept: Option<Duration>,
    pub(super) history: Option<Duration>,
    pub(crate) job_connections: Size,
    pub(super) session_pooler: bool,
    pub(super) transaction_pooler: bool,
    pub(super) response_timeout: Duration,
    pub(super) protect: Vec<Protect>,
    pub(super) unprotect: Vec<Protect>,
}

impl Config {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            holder: None,
            telemetry: Telemetry::default(),
            schema: None,
            table_prefix: String::new(),
            default_ttl: DEFAULT_TTL,
            isolation: None,
            migrate: false,
            allows_second_fence: false,
            receipts: false,
            done_kept: None,
            history: None,
            job_connections: Size::growing(dialect.has_one_writer()),
            session_pooler: false,
            transaction_pooler: false,
            response_timeout: DEFAULT_RESPONSE_TIMEOUT,
            protect: Vec::new(),
            unprotect: Vec::new(),
        }
    }

    pub(super) fn pooler(&self) -> Pooler {
        match (self.session_pooler, self.transaction_pooler) {
            _ if !self.dialect.has_poolers() => Pooler::None,
            (_, true) => Pooler::Transaction,
            (true, _) => Pooler::Session,
            _ => Pooler::None,
        }
    }

    pub(super) fn is_pooled(&self) -> bool {
        self.pooler() == Pooler::Transaction
    }

    /// Rejects invalid options before connecting.
    pub(super) fn check(&self, pool: &dyn ServicePool) -> Result<(), Error> {
        let wrong = |message: &str| Err(Error::new(ErrorKind::Config, message));
        check_ttl(self.default_ttl)?;
        check_name("holder", self.holder.as_deref())?;
        check_name("label", self.telemetry.label.as_deref())?;
        if self.job_connections.shared == 0 {
            return wrong("`fenced_connections` must be at least 1");
        }
        if self.done_kept.is_some_and(|time| time < MIN_RETENTION || time > MAX_RETENTION) {
            return wrong(
                "`forget_done_after` must be a minute to a hundred years; without it, work is done \
                 for ever",
            );
        }
        if self.history.is_some_and(|time| time < MIN_RETENTION || time > MAX_RETENTION) {
            return wrong("the retention of `history` must be a minute to a hundred years");
        }
        if !(MIN_RESPONSE_TIMEOUT..=MAX_RESPONSE_TIMEOUT).contains(&self.response_timeout) {
            return wrong("`response_timeout` must be between 100 ms and 60 s");
        }
        if self.transaction_pooler && (self.session_pooler || pool.is_bypassed()) {
            return wrong(
                "`.transaction_pooler()` excludes `.session_pooler()` and `.direct(options)`: keep \
                 one of them",
            );
        }
        if self.transaction_pooler && !self.is_pooled() && !self.dialect.has_one_writer() {
            return wrong(
                "`.transaction_pooler()` works only on PostgreSQL: bypass the proxy with \
                 `.direct(options)`",
            );
        }
        if pool.is_closed() {
            return wrong("the pool is closed: build the fence over one that is open");
        }
        Tables::new(self.dialect, self.schema.as_deref(), &self.table_prefix).map(drop)
    }
}

fn check_name(option: &str, name: Option<&str>) -> Result<(), Error> {
    let Some(name) = name else { return Ok(()) };
    if (1..=255).contains(&name.len()) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    let name = quoted(name, 255);
    let message = format!("{option} {name} must have 1 to 255 bytes and no control characters");
    Err(Error::new(ErrorKind::Config, message))
}
