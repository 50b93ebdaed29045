//! Checks that a pooler is absent, or fit for `.transaction_pooler()`.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use tracing::warn;

use super::startup::{not_checked, query};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{NOTIFICATION_TIMEOUT, POOLER_PROBE_TIMEOUT},
    },
    db::{
        Conn, Pooler, Purpose,
        connection::{
            connector::Connector,
            pool::{Connections, User},
            timeout::with_timeout,
        },
        probe::StatementName,
    },
};

/// Rejects a pooler in transaction mode. Uses no job connection, whose settings would reach the
/// pooler's other clients.
pub(super) async fn reject(
    connections: &Arc<Connections>,
    conn: &mut Conn,
    timeout: Duration,
) -> Result<(), Error> {
    let dialect = conn.dialect();
    let wrong = |cause: &str| {
        let fix = "Give fence the server's address with `.direct(options)`, or add \
                   `.transaction_pooler()` if only the pooler is reachable";
        Err(Error::new(ErrorKind::Config, format!("{cause}. {fix}")))
    };
    let transaction_mode = "the connections go through a pooler in transaction mode";
    if query(dialect, timeout, statement_name(conn)).await? == StatementName::OfPgBouncer {
        return wrong(transaction_mode);
    }
    // With `.session_pooler()`, fence makes its sessions read-only, so it needs proof that no other
    // client gets them. Otherwise it uses start-up options, which a pooler does not pass on.
    if connections.connector.pooler == Some(Pooler::Session) {
        let endpoint = connections.connector.pool.endpoint(Purpose::Setup);
        let proof = endpoint.keeps_session(conn, NOTIFICATION_TIMEOUT);
        if !query(dialect, timeout + NOTIFICATION_TIMEOUT, proof).await? {
            return wrong(
                "the pooler did not deliver a notification to an idle connection, so it seems to \
                 run in transaction mode",
            );
        }
    }
    match shares_sessions(connections, conn, true, timeout).await? {
        true => wrong(transaction_mode),
        false => Ok(()),
    }
}

async fn statement_name(conn: &mut Conn) -> sqlx::Result<StatementName> {
    let dialect = conn.dialect();
    conn.execute(dialect.begin_pinned()).await?;
    let name = dialect.statement_name(conn).await?;
    conn.execute(dialect.rollback_step()).await.map(|()| name)
}

/// Checks the pooler and the pool's hooks. No check depends on a session, so they also pass without
/// a pooler.
pub(super) async fn check(
    connections: &Arc<Connections>,
    conn: &mut Conn,
    has_schema: bool,
    timeout: Duration,
) -> Result<(), Error> {
    let wrong = |message: &str| Err(Error::new(ErrorKind::Config, message));
    let found = match with_timeout(timeout, inspect(&connections.connector, conn)).await.flatten() {
        Err(error) if error.to_string().contains("statement pooling") => {
            return wrong("the pooler runs in statement mode: set `pool_mode = transaction`");
        }
        found => found.map_err(|it| not_checked(conn.dialect(), it))?,
    };
    if let Some((hook, command)) = found.hook {
        return wrong(&format!(
            "the pool's `{hook}` hook runs {command:?}, which changes sessions that the pooler's \
             other clients share. Replace the hook, or SeaORM's `set_schema_search_path`, with \
             `ALTER ROLE … SET` or `SET LOCAL`; then reset the sessions with the pooler's RECONNECT"
        ));
    }
    if found.settings.iter().any(|it| it == "search_path") && !has_schema {
        return wrong(
            "a client has changed `search_path` in a session of the pooler, so the schema of the \
             lease table is ambiguous. Remove any pool hook that sets it, such as SeaORM's \
             `set_schema_search_path`, and run the pooler's RECONNECT; or name the schema with \
             `.schema(\"…\")`",
        );
    }
    // No error, because another application may have set them.
    if !found.settings.is_empty() {
        warn!(
            settings = found.settings.join(", "),
            "a client has changed settings in a session that the pooler's clients share. If a pool \
             hook sets them, use `ALTER ROLE … SET` or `SET LOCAL` instead"
        );
    }
    if found.sees_names && shares_sessions(connections, conn, false, timeout).await? {
        return wrong(
            "the pooler does not track prepared statements. Use PgBouncer 1.21 or later with \
             `max_prepared_statements` above 0. Otherwise add `statement-cache-capacity=0` to the \
             URL, and run every query of the service that has parameters inside a transaction",
        );
    }
    Ok(())
}

struct Findings {
    /// The name of a hook that changes its session, and its command.
    hook: Option<(&'static str, String)>,
    settings: Vec<String>,
    sees_names: bool,
}

/// The open transaction keeps the hooks on another server session, where their SQL stays visible.
async fn inspect(connector: &Connector, conn: &mut Conn) -> sqlx::Result<Findings> {
    let dialect = conn.dialect();
    conn.execute(dialect.begin_pinned()).await?;
    let settings = dialect.changed_settings(conn).await?;
    let hook = session_hook(connector, conn).boxed().await?;
    let sees_names = dialect.statement_name(conn).await? == StatementName::OfSqlx;
    conn.execute(dialect.rollback_step()).await?;
    Ok(Findings { hook, settings, sees_names })
}

/// Runs each hook once. A hook that fails, or gets no server connection in time, is not checked.
async fn session_hook(
    connector: &Connector,
    conn: &mut Conn,
) -> sqlx::Result<Option<(&'static str, String)>> {
    let dialect = conn.dialect();
    let id = fastrand::u64(..);
    let Ok(mut hooked) = connector.connect(Purpose::Hooks(id), POOLER_PROBE_TIMEOUT).boxed().await
    else {
        return Ok(None);
    };
    let found = dialect.session_command(conn, Some(hooked.conn()), id).await?;
    let mut found = found.map(|it| ("after_connect", it));
    if found.is_none() {
        hooked.release(None, POOLER_PROBE_TIMEOUT);
        hooked.released().await;
        found = dialect.session_command(conn, None, id).await?.map(|it| ("after_release", it));
    }
    if found.is_none() {
        let acquired = hooked.acquire(&*connector.pool, Purpose::Hooks(id));
        let _ = with_timeout(POOLER_PROBE_TIMEOUT, acquired).await;
        found = dialect.session_command(conn, None, id).await?.map(|it| ("before_acquire", it));
    }
    let _ = with_timeout(POOLER_PROBE_TIMEOUT, hooked.close()).await;
    Ok(found)
}

async fn shares_sessions(
    connections: &Arc<Connections>,
    other: &mut Conn,
    may_pin: bool,
    timeout: Duration,
) -> Result<bool, Error> {
    let dialect = connections.dialect();
    let mut conn =
        connections.take(User::LeaseQuery).await.map_err(|it| not_checked(dialect, it))?;

    let is_shared =
        query(dialect, timeout, dialect.shares_sessions(conn.conn(), other, may_pin)).await?;
    conn.close().await;
    Ok(is_shared)
}
