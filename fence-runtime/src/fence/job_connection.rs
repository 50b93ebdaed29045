//! Checks in `build` that a job can get a connection with fence's settings.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use super::startup::query;
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::OwnerToken,
    },
    db::{
        Conn, Pooler, Purpose,
        connection::{
            budget::Access,
            connector::{ConnectError, Unavailable, close},
            pool::{Connections, User},
            timeout::with_timeout,
        },
    },
    lease::state::shared::database_error,
};

/// A job connection that takes longer than this is compared with one that has no settings.
const SLOW_LOGIN: Duration = Duration::from_secs(1);

const LOST_OPTIONS: &str = "a pooler does not pass fence's start-up options to the server. If it \
    runs in session mode, add `.session_pooler()`; otherwise bypass it with `.direct(options)`";
const REJECTED: &str = "the pool's `after_connect` hook fails only on a job's connection, which \
    is read-only outside fenced transactions. To reject a standby, check `pg_is_in_recovery()` \
    instead of `transaction_read_only`, and do not write in the hook";

pub(super) async fn check(
    connections: &Arc<Connections>,
    other: &mut Conn,
    is_pooled: bool,
    timeout: Duration,
) -> Result<(), Error> {
    let dialect = connections.dialect();
    query(dialect, timeout, other.check_depth()).await?;
    let failed = |error: sqlx::Error| {
        if dialect.is_of_pooler(&error) {
            return Error::new(ErrorKind::Config, LOST_OPTIONS).because(error);
        }
        database_error(dialect, "could not open a job connection", error)
    };
    let is_rejected = || is_rejected_by_hook(connections, timeout).boxed();
    let taken = tokio::select! {
        biased;
        taken = connections.take(User::Run(OwnerToken::fresh(), Access::Transaction)) => taken,
        true = is_rejected() => return Err(Error::new(ErrorKind::Config, REJECTED)),
    };
    // A short `acquire_timeout` expires before the comparison has ended.
    if taken.as_ref().is_err_and(|error| Unavailable::of(error).is_some()) && is_rejected().await {
        return Err(Error::new(ErrorKind::Config, REJECTED));
    }
    let mut conn = taken.map_err(failed)?;
    if !is_pooled {
        let has_settings = with_timeout(timeout, dialect.has_settings(conn.conn())).await;
        if !has_settings.flatten().map_err(failed)? {
            return Err(Error::new(ErrorKind::Config, LOST_OPTIONS));
        }
    }
    // Not kept, so that `build` never needs more than two connections.
    conn.close().await;
    Ok(())
}

/// Whether `after_connect` accepts a plain connection, but none that is read-only from its start.
/// sqlx reports no error of that hook, and retries it until the pool's `acquire_timeout`.
async fn is_rejected_by_hook(connections: &Connections, timeout: Duration) -> bool {
    let settings = connections.job_settings();
    // Only PostgreSQL has start-up options, and a pooler gets none.
    if !connections.dialect().has_poolers() || settings.pooler != Pooler::None {
        return false;
    }
    sleep(SLOW_LOGIN).await;
    // Twice, because a busy server can make one login slow.
    for _ in 0..2 {
        let started = Instant::now();
        let Ok(plain) = connections.connector.connect(Purpose::Setup, timeout).await else {
            return false;
        };
        close(plain.detach()).await;
        let ample = SLOW_LOGIN + 4 * started.elapsed();
        let read_only = connections.connector.connect(Purpose::Jobs(settings), ample).await;
        if !matches!(read_only, Err(ConnectError::Hook)) {
            return false;
        }
    }
    true
}
