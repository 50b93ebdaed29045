//! Session settings on MySQL and MariaDB.

use async_trait::async_trait;
use std::time::Duration;

use sqlx::{
    MySqlConnection,
    mysql::{MySqlConnectOptions, MySqlSslMode},
};

use super::{
    super::{
        Conn, Connecting, List, Opening, Purpose, SessionSettings, SessionState, Sessions,
        WrongServer, fetch,
        session::{OptionalTls, is_started, start_inside},
    },
    My, READ_ONLY,
    early_commit::Counters,
    errors::number_of,
    sql::{IF_PRIMARY, explain},
};
use crate::base::limits::READ_IDLE_TIMEOUT;

/// The longest `wait_timeout` that every platform accepts: almost 25 days.
const LONGEST_WAIT: u32 = 2_147_483;

impl Connecting for My {
    /// fence reads a count of zero as "no row matched". The service's queries keep its own choice.
    fn options(options: MySqlConnectOptions, purpose: Purpose) -> MySqlConnectOptions {
        match purpose {
            Purpose::Setup | Purpose::Renewal | Purpose::Leases => options.found_rows(true),
            _ => options,
        }
    }

    fn address(options: &MySqlConnectOptions) -> String {
        match options.get_socket() {
            Some(socket) => format!("socket {socket:?}"),
            None => format!("{}:{}", options.get_host(), options.get_port()),
        }
    }

    fn optional_tls(options: &MySqlConnectOptions) -> Option<OptionalTls<'_>> {
        let is_optional = matches!(options.get_ssl_mode(), MySqlSslMode::Preferred);
        (is_optional && options.get_socket().is_none())
            .then(|| OptionalTls { host: options.get_host(), turn_off: "sslmode=disabled" })
    }

    fn with_database(options: MySqlConnectOptions, name: &str) -> MySqlConnectOptions {
        options.database(name)
    }
}

#[async_trait]
impl Sessions for My {
    /// Without autocommit, a hook's query has begun a transaction, which would stay writable.
    fn make_read_only(&self) -> &'static str {
        "SET SESSION TRANSACTION READ ONLY; COMMIT AND NO CHAIN NO RELEASE"
    }

    async fn prepare(&self, conn: &mut Conn, purpose: Purpose) -> Result<(), sqlx::Error> {
        // The renewal connection is idle between runs, and the server must not abort it.
        let own = format!(
            "SET SESSION sql_safe_updates = 0, autocommit = 1, {READ_ONLY} = 0, \
             wait_timeout = {LONGEST_WAIT}, sql_select_limit = {}",
            u64::MAX
        );
        let sql = match purpose {
            // `build` reports a read-only server in its own words.
            Purpose::Setup => own,
            Purpose::Jobs(_) => format!("SET completion_type = {IF_PRIMARY}"),
            _ => format!(
                "{own}, {ISOLATION} = 'READ-COMMITTED', completion_type = {IF_PRIMARY} \
                 {NONZERO_LOCK_WAIT}"
            ),
        };
        fetch(conn, &sql).await.map(drop).map_err(explain)
    }

    fn own_session(&self, _: Purpose, _: bool) -> Box<dyn SessionState> {
        Box::new(Timeouts::default())
    }

    async fn start_session(
        &self,
        conn: &mut Conn,
        settings: &SessionSettings,
    ) -> Result<Box<dyn SessionState>, sqlx::Error> {
        Ok(Box::new(start_session(conn.typed::<Self>(), settings.idle_limit).await?))
    }

    /// The next start would take a job's timeouts for the session's own.
    fn suspend_session(&self, _: &mut dyn SessionState) -> Option<String> {
        Some(format!(
            "SET SESSION {READ_ONLY} = DEFAULT, autocommit = DEFAULT, \
             innodb_lock_wait_timeout = @fence_lock_limit, \
             {STATEMENT_TIMEOUT_SETTING} = @fence_statement_limit"
        ))
    }

    async fn resume_session(
        &self,
        conn: &mut Conn,
        timeouts: &mut dyn SessionState,
        settings: &SessionSettings,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let timeouts = timeouts.typed::<Self>();
        if is_started(conn) {
            timeouts.is_stale = true;
            return Ok(true);
        }
        self.prepare(conn, Purpose::Jobs(*settings)).await?;
        *timeouts = start_session(conn, settings.idle_limit).await?;
        Ok(false)
    }

    /// `max_connections`, `max_user_connections`, and the limit of an account.
    fn is_full(&self, error: &sqlx::Error) -> bool {
        matches!(number_of(error), Some(1040 | 1203 | 1226))
    }

    fn is_read_only(&self, error: &sqlx::Error) -> bool {
        matches!(number_of(error), Some(1290 | 1836 | 1874)) || WrongServer::is(error)
    }
}

const ISOLATION: &str = "/*!80000 transaction_isolation*//*M!100600 tx_isolation*/";
/// Only MariaDB allows a lock wait of zero, with which `SKIP LOCKED` fails at a locked row.
const NONZERO_LOCK_WAIT: &str =
    "/*M!100600 , innodb_lock_wait_timeout = GREATEST(@@innodb_lock_wait_timeout, 1)*/";
/// `{mark_session}`. The process list hides a session while it runs another user's routine or
/// trigger. A named lock shows to every user that the session still exists. A hook may release it.
pub(super) const MARK: &str = "\
    @fence_found = IS_USED_LOCK(CONCAT('fence_session_', CONNECTION_ID())) \
    OR GET_LOCK(CONCAT('fence_session_', CONNECTION_ID()), 0)";
/// `{restore_session}`: the assignments of a SET that undo what the pool's hooks may have changed.
pub(super) const RESTORE: &str = "\
    SESSION /*!80000 transaction_isolation*//*M!100600 tx_isolation*/ = 'READ-COMMITTED', \
    SESSION /*!80000 transaction_read_only*//*M!100600 tx_read_only*/ = 1, SESSION autocommit = 0";
/// How long a statement may take: milliseconds on MySQL, seconds with a fraction on MariaDB.
pub(super) const STATEMENT_TIMEOUT_SETTING: &str =
    "/*!80000 max_execution_time*//*M!100600 max_statement_time*/";

/// A session's current timeouts. MySQL cannot set them for a single transaction.
#[derive(Default)]
pub struct Timeouts {
    /// How long the session may stand idle, in seconds.
    idle: u64,
    /// A job has changed the other timeouts from the session's initial values.
    pub(super) of_job: bool,
    /// The pool's hooks have run since the settings were made.
    is_stale: bool,
    /// What the server has counted, unless a job or a hook has ended a transaction itself.
    pub(super) counters: Counters,
}

/// Outside of a fenced transaction the session is read-only and does not commit by itself: what
/// leaves such a transaction cannot write, and TRUNCATE and DDL, which would end it before they
/// run, are refused.
async fn start_session(
    conn: &mut MySqlConnection,
    idle_limit: Duration,
) -> Result<Timeouts, sqlx::Error> {
    let idle = seconds(idle_limit);
    let sql = format!(
        "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; \
         SET SESSION TRANSACTION READ ONLY; \
         SET {MARK}, @fence_lock_limit = @@SESSION.innodb_lock_wait_timeout, \
         @fence_statement_limit = @@SESSION.{STATEMENT_TIMEOUT_SETTING}, \
         SESSION wait_timeout = {idle}, autocommit = 0"
    );
    start_inside::<My>(conn, sql).await?;
    // The pool's `after_connect` hook may have run transactions.
    let counters = Counters::read(conn).await?;
    Ok(Timeouts { idle, counters, ..Timeouts::default() })
}

impl SessionState for Timeouts {
    /// A transaction's `wait_timeout` stays in force after it.
    fn idle_timeout(&self) -> Option<Duration> {
        (self.idle > 0).then(|| Duration::from_secs(self.idle) / 2)
    }
}

impl Timeouts {
    /// Returns the idle timeout if the session must be restored, which the caller then does.
    pub(super) fn take_stale(&mut self, opening: &Opening) -> Option<i64> {
        std::mem::take(&mut self.is_stale).then(|| {
            self.idle = seconds(opening.idle_limit);
            self.idle.cast_signed()
        })
    }

    /// A statement that gives the session the timeouts of this transaction; empty if it has them.
    pub(super) fn set_for(&mut self, opening: &Opening) -> List {
        let lock = opening.lock_limit.map(|limit| seconds(limit).to_string());
        let statement = opening.statement_limit.map(|limit| {
            let ms = limit.as_millis().clamp(1, i32::MAX as u128);
            format!("/*!80000 {ms}*//*M!100600 {ms} / 1000*/")
        });
        self.set(seconds(opening.idle_limit), lock, statement)
    }

    /// A statement that gives the session the timeouts of a read; empty if it has them.
    pub(super) fn set_for_read(&mut self) -> List {
        self.set(seconds(READ_IDLE_TIMEOUT), None, None)
    }

    fn set(&mut self, idle: u64, lock: Option<String>, statement: Option<String>) -> List {
        let of_job = lock.is_some() || statement.is_some();
        let mut settings = Vec::new();
        let is_stale = std::mem::take(&mut self.is_stale);
        if is_stale {
            settings.push(format!("{RESTORE}, {MARK}"));
        }
        if is_stale || idle != self.idle {
            settings.push(format!("SESSION wait_timeout = {idle}"));
        }
        if of_job || self.of_job {
            let lock = lock.unwrap_or_else(|| "@fence_lock_limit".into());
            let statement = statement.unwrap_or_else(|| "@fence_statement_limit".into());
            settings.push(format!("SESSION innodb_lock_wait_timeout = {lock}"));
            settings.push(format!("SESSION {STATEMENT_TIMEOUT_SETTING} = {statement}"));
        }
        (self.idle, self.of_job) = (idle, of_job);
        match settings.is_empty() {
            true => List::default(),
            false => List::text(format!("SET {}", settings.join(", "))),
        }
    }
}

/// A timeout as `wait_timeout` and `innodb_lock_wait_timeout` take it.
fn seconds(limit: Duration) -> u64 {
    limit.as_millis().div_ceil(1000).clamp(1, 31_536_000) as u64
}
