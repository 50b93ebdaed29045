//! Checks where a sealed pool leads, before any of its sessions takes a marker.
//!
//! `build` has made these checks for the fence's own pool. A marker on a pooler's shared session
//! would make a drain end another client, and leave the job's own writes unfenced.

use sqlx08::Pool;
use tokio::time::timeout;

use super::login::{self, Source};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{DISCONNECT_TIMEOUT, LONGEST_GRACE_PERIOD, NOTIFICATION_TIMEOUT},
    },
    db::{
        Purpose,
        connection::{connector::Unavailable, timeout::with_timeout},
        markers,
        old_sqlx::{OldDatabase, to_own_error},
        probe::is_same_database,
    },
    lease::{fenced_pool::session::Sessions, sealed::Fenced, state::shared::database_error},
};

/// The SQLSTATE of a missing privilege on PostgreSQL, and on MySQL and MariaDB.
const DENIED: [&str; 2] = ["42501", "42000"];

/// Why a pool cannot be fenced.
enum Refusal {
    SharedSessions,
    OtherDatabase,
    Denied(sqlx::Error),
    /// A query of the probe has failed, so the next call probes again.
    Unchecked(sqlx::Error),
}

pub(super) async fn check<D: OldDatabase>(
    db: &Fenced<Pool<D>>,
    sessions: &Sessions,
) -> Result<(), Error> {
    let Sessions { shared, run, .. } = sessions;
    let refused = |message: &str| run.id.error(ErrorKind::Config, message);
    inspect(db, sessions).await.map_err(|refusal| match refusal {
        Refusal::SharedSessions => refused(
            "the `Fenced` pool goes through a pooler in transaction mode or statement mode, whose \
             clients share sessions. Seal a pool that connects to the server directly",
        ),
        Refusal::OtherDatabase => refused(
            "the `Fenced` pool leads to another server or database than the fence's pool. Build \
             the fence from the URL of the database that this pool uses after its connect hook",
        ),
        Refusal::Denied(error) => {
            let table = shared.tables.leases();
            let grant = sessions.sql.grant;
            let message = format!(
                "the login or role of the `Fenced` pool may not check the lease: grant it SELECT \
                 and UPDATE on {table}. If the fence has another login, that one needs {grant} \
                 to end the pool's sessions"
            );
            refused(&message).because(error)
        }
        Refusal::Unchecked(error) => run.id.named_in(database_error(
            shared.dialect(),
            "the `Fenced` pool could not be checked",
            error,
        )),
    })
}

async fn inspect<D: OldDatabase>(db: &Fenced<Pool<D>>, sessions: &Sessions) -> Result<(), Refusal> {
    let Sessions { shared, run, sql, .. } = sessions;
    let response_timeout = shared.connections.connector.response_timeout;
    let mut conn = connect(db).await?;
    let inspected = async {
        check_route(db, &mut conn, sessions).await?;
        // In a pool's hook, sqlx would hide this error and retry until its timeout. The pool
        // reports a lost lease itself.
        let attach = markers::attach(&mut conn, sql, &shared.tables, &run.id);
        match with_timeout(response_timeout, attach).await? {
            Err(error) if is_denied(&error) => Err(Refusal::Denied(error)),
            attached => Ok(attached.map(drop)?),
        }
    };
    let inspected = inspected.await;
    login::close(conn).await;
    inspected
}

/// Checks that `conn` has a session of its own, in the fence's database.
async fn check_route<D: OldDatabase>(
    db: &Fenced<Pool<D>>,
    conn: &mut D::Connection,
    sessions: &Sessions,
) -> Result<(), Refusal> {
    let connector = &sessions.shared.connections.connector;
    let dialect = connector.dialect();
    let response_timeout = connector.response_timeout;
    if dialect.has_poolers() {
        let mut other = connect(db).await?;
        let is_shared = dialect.shares_sessions(conn, &mut other, true);
        let is_shared = with_timeout(response_timeout, is_shared).await??;
        login::close(other).await;
        if is_shared {
            return Err(Refusal::SharedSessions);
        }
    }

    let own = connector.retry(|timeout| connector.connect(Purpose::Setup, timeout)).await;
    let mut own = own.map_err(sqlx::Error::from)?;
    let compared = async {
        if !is_same_database(own.conn(), conn).await? {
            return Err(Refusal::OtherDatabase);
        }
        // On a busy pooler, the two connections above can keep their sessions by chance.

        if !D::keeps_session(db.connect_options(), own.conn(), NOTIFICATION_TIMEOUT).await? {
            return Err(Refusal::SharedSessions);
        }
        Ok(())
    };
    let compared = with_timeout(response_timeout + NOTIFICATION_TIMEOUT, compared).await?;
    let _ = with_timeout(DISCONNECT_TIMEOUT, own.close()).await;
    compared
}

/// Connects as the service's pool would, with its hook and its timeout.
async fn connect<D: OldDatabase>(db: &Fenced<Pool<D>>) -> sqlx::Result<D::Connection> {
    // Adding `Duration::MAX` to an instant would panic.
    let acquire_timeout = db.pool_options().get_acquire_timeout().min(LONGEST_GRACE_PERIOD);
    let Ok(connected) = timeout(acquire_timeout, login::connect(db)).await else {
        let cause = format!(
            "it opened no connection within {acquire_timeout:?}. If the server is up, look for an \
             error of the pool's `after_connect` hook in the log, under the target `sqlx_core`"
        );
        return Err(Unavailable(cause).into());
    };
    connected.map_err(to_own_error)
}

/// On MySQL, the errors that ATTACH raises on purpose have the same SQLSTATE.
fn is_denied(error: &sqlx::Error) -> bool {
    error.as_database_error().is_some_and(|response| {
        response.code().is_some_and(|code| DENIED.contains(&&*code))
            && !response.message().contains("'fence: ")
    })
}

impl From<sqlx::Error> for Refusal {
    fn from(error: sqlx::Error) -> Self {
        // PgBouncer's statement mode shares sessions too, and rejects the probe's BEGIN.
        if error.to_string().contains("statement pooling") {
            return Self::SharedSessions;
        }
        Self::Unchecked(error)
    }
}
