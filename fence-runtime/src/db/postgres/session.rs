//! Connect options and session settings on PostgreSQL.

use async_trait::async_trait;
use std::{collections::HashSet, time::Duration};

use sqlx::{
    PgConnection,
    postgres::{PgConnectOptions, PgListener, PgPoolOptions, PgSslMode},
};

use super::{
    super::{
        Conn, Connecting, List, Pooler, Purpose, SessionSettings, SessionState, Sessions,
        distribution::CommitId,
        has_raised,
        session::{OptionalTls, is_started, start_inside},
    },
    IDLE_TIMEOUT_SETTING, Pg, STALL_TIMEOUT_SETTING,
    errors::code_of,
    milliseconds,
};

/// How often PostgreSQL looks, in the middle of a statement, whether its client is still there.
pub(super) const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// The state of a connection.
#[derive(Default)]
pub struct Session {
    /// The statements that are prepared. `None`: this connection prepares none.
    pub(super) prepared: Option<HashSet<&'static str>>,
    /// The server's ID of the latest fenced transaction.
    pub(super) xid: i64,
    /// The role with which that transaction began.
    pub(super) role: String,
    pub(super) settings: SessionSettings,
    /// The pool's hooks have run since the settings were made.
    is_stale: bool,
    /// `{session_settings}` as fence has made them, once a transaction has read them.
    expected: Option<String>,
    /// A hook has changed the settings once, so they are restored after every hook.
    is_changed_by_hooks: bool,
}

impl Session {
    /// The server session lasts for one transaction.
    pub(super) fn is_pooled(&self) -> bool {
        self.settings.pooler == Pooler::Transaction
    }

    /// As [`restore`](Self::restore), unless [`confirm`](Self::confirm) can show that it is not
    /// needed. Few hooks change these settings, and sqlx does not show whether a pool has any.
    pub(super) fn restore_if_likely(&mut self) -> List {
        let is_likely = self.is_changed_by_hooks || self.expected.is_none();
        if is_likely { self.restore() } else { List::default() }
    }

    /// Whether the next transaction must read `{session_settings}`.
    pub(super) fn is_unconfirmed(&self) -> bool {
        !self.is_pooled() && (self.is_stale || self.expected.is_none())
    }

    /// Takes the settings that a transaction has read. False: it must begin again.
    pub(super) fn confirm(&mut self, found: Option<String>) -> bool {
        let Some(found) = found.filter(|_| self.is_unconfirmed()) else { return true };
        self.is_stale = *self.expected.get_or_insert_with(|| found.clone()) != found;
        self.is_changed_by_hooks |= self.is_stale;
        !self.is_stale
    }

    /// SQL that goes before BEGIN. It commits by itself, so a job's ROLLBACK cannot undo it.
    pub(super) fn restore(&mut self) -> List {
        match std::mem::take(&mut self.is_stale) {
            true => List::text(format!("BEGIN; {}; END", apply(&self.settings))),
            false => List::default(),
        }
    }
}

impl SessionState for Session {
    fn can_write_outside(&self) -> bool {
        self.is_pooled()
    }

    fn commit_id(&self) -> CommitId {
        CommitId::Transaction(self.xid)
    }
}

#[async_trait]
impl Connecting for Pg {
    /// Start-up options are safer than `SET`, because RESET and DISCARD ALL return to them.
    fn options(options: PgConnectOptions, purpose: Purpose) -> PgConnectOptions {
        match purpose {
            Purpose::Jobs(settings) if settings.pooler == Pooler::None => {
                options.options(parameters(&settings))
            }
            Purpose::ReadOnly(settings) if settings.pooler == Pooler::None => {
                options.options([("default_transaction_read_only", "on")])
            }
            Purpose::Hooks(id) => options.application_name(&super::probe::hook_name(id)),
            _ => options,
        }
    }

    fn address(options: &PgConnectOptions) -> String {
        match options.get_socket() {
            Some(socket) => format!("socket {socket:?}"),
            None => format!("{}:{}", options.get_host(), options.get_port()),
        }
    }

    fn optional_tls(options: &PgConnectOptions) -> Option<OptionalTls<'_>> {
        let is_optional = matches!(options.get_ssl_mode(), PgSslMode::Allow | PgSslMode::Prefer);
        (is_optional && options.get_socket().is_none())
            .then(|| OptionalTls { host: options.get_host(), turn_off: "sslmode=disable" })
    }

    fn with_database(options: PgConnectOptions, name: &str) -> PgConnectOptions {
        options.database(name)
    }

    /// A notification reaches an idle client only if that client still has its server session.
    async fn keeps_session(
        options: &PgConnectOptions,
        other: &mut Conn,
        timeout: Duration,
    ) -> Result<bool, sqlx::Error> {
        let channel = format!("fence_probe_{:016x}", fastrand::u64(..));
        let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(options.clone());
        let mut listener = PgListener::connect_with(&pool).await?;
        listener.listen(&channel).await?;
        other.execute(&format!("NOTIFY {channel}")).await?;
        let received = tokio::time::timeout(timeout, listener.recv()).await;
        drop(listener);
        pool.close().await;
        Ok(received.ok().transpose()?.is_some())
    }
}

#[async_trait]
impl Sessions for Pg {
    fn make_read_only(&self) -> &'static str {
        "SET default_transaction_read_only = on"
    }

    fn own_session(&self, _: Purpose, is_direct: bool) -> Box<dyn SessionState> {
        Box::new(Session { prepared: is_direct.then(HashSet::new), ..Session::default() })
    }

    async fn start_session(
        &self,
        conn: &mut Conn,
        settings: &SessionSettings,
    ) -> Result<Box<dyn SessionState>, sqlx::Error> {
        Ok(Box::new(start_session(conn.typed::<Self>(), settings).await?))
    }

    /// The hooks may keep or replace the connection, so fence cannot know what is prepared on it.
    fn suspend_session(&self, session: &mut dyn SessionState) -> Option<String> {
        let session = session.typed::<Self>();
        session.prepared = None;
        let set = if session.is_pooled() { "" } else { "SET default_transaction_read_only = off" };
        Some(format!("BEGIN; {set}"))
    }

    async fn resume_session(
        &self,
        conn: &mut Conn,
        session: &mut dyn SessionState,
        settings: &SessionSettings,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let session = session.typed::<Self>();
        if is_started(conn) {
            session.is_stale = !session.is_pooled();
            return Ok(true);
        }
        let prepared = session.prepared.take().map(|_| HashSet::new());
        *session = Session { prepared, ..start_session(conn, settings).await? };
        Ok(false)
    }

    fn is_starting(&self, error: &sqlx::Error) -> bool {
        code_of(error).as_deref() == Some("57P03")
    }

    fn is_full(&self, error: &sqlx::Error) -> bool {
        code_of(error).as_deref() == Some("53300") || has_raised(error, "(max_client_conn)")
    }

    /// A standby rejects `BEGIN READ WRITE` as an unsupported feature.
    fn is_read_only(&self, error: &sqlx::Error) -> bool {
        matches!(code_of(error).as_deref(), Some("25006" | "0A000"))
    }
}

async fn start_session(
    conn: &mut PgConnection,
    settings: &SessionSettings,
) -> Result<Session, sqlx::Error> {
    let session = Session { settings: *settings, ..Session::default() };
    if session.is_pooled() {
        return start_inside::<Pg>(conn, String::new()).await.map(|()| session);
    }
    start_inside::<Pg>(conn, apply(settings)).await?;
    Ok(Session { prepared: Some(HashSet::new()), ..session })
}

fn parameters(settings: &SessionSettings) -> Vec<(&'static str, String)> {
    let idle = milliseconds(settings.idle_limit).to_string();
    let mut all = vec![
        ("default_transaction_read_only", "on".to_owned()),
        (IDLE_TIMEOUT_SETTING, idle.clone()),
    ];
    if settings.checks_clients {
        all.push((
            "client_connection_check_interval",
            milliseconds(CLIENT_CHECK_INTERVAL).to_string(),
        ));
    }
    if settings.ends_stalled_clients {
        all.push((STALL_TIMEOUT_SETTING, idle));
    }
    all
}

/// Overrides what the pool's hooks may have set.
fn apply(settings: &SessionSettings) -> String {
    let statement = |(name, value): (&str, String)| match settings.pooler == Pooler::Session {
        true => format!("SET {name} = {value}"),
        false => format!("RESET {name}"),
    };
    parameters(settings).into_iter().map(statement).collect::<Vec<_>>().join("; ")
}
