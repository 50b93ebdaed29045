//! Opens a new connection for the keeper while the old one keeps renewing.
//!
//! A DNS name or a proxy can move to another server while the old server stays up. Only a new
//! connection follows that move. The old connection stays in use until the new one has worked, so a
//! slow or failed login costs no lease.

use std::{future::pending, mem, sync::Arc, thread, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, LocalBoxFuture},
};
use tokio::{
    runtime::Runtime,
    sync::oneshot,
    time::{Instant, timeout},
};
use tracing::Instrument;

use super::task::{Conn, await_response};
use crate::{
    base::limits::{DISCONNECT_TIMEOUT, LONGEST_GRACE_PERIOD, RENEWAL_TIMEOUT},
    db::{
        Link, Purpose, Tables,
        connection::{connector::close, pool::Connections},
    },
};

/// The shortest time between two attempts that the connection's age causes, even if `max_lifetime`
/// is shorter.
const LOGIN_INTERVAL: Duration = Duration::from_secs(10);
/// That time doubles after each failure, up to this. A server logs each login that it rejects.
const LONGEST_LOGIN_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Replacement {
    connections: Arc<Connections>,
    tables: Tables,
    /// The keeper's. A login keeps it alive, because tokio panics on a runtime that is gone.
    runtime: Arc<Runtime>,
    login: Login,
    /// When the keeper got its current connection.
    connected_at: Instant,
    /// The connection's age starts no login before this.
    next_login: Instant,
    /// How many attempts in a row have failed.
    failures: u32,
}

enum Login {
    None,
    Pending(LocalBoxFuture<'static, Result<Conn, String>>),
    /// The result waits until the keeper is between two tasks.
    Finished(Result<Conn, String>),
}

impl Replacement {
    /// A SQLite file cannot move to another server.
    pub(super) fn is_useful(&self) -> bool {
        !self.tables.dialect.has_one_writer()
    }

    pub(super) fn new(
        connections: Arc<Connections>,
        tables: Tables,
        runtime: Arc<Runtime>,
    ) -> Self {
        let now = Instant::now();
        Self {
            connections,
            tables,
            runtime,
            login: Login::None,
            connected_at: now,
            next_login: now,
            failures: 0,
        }
    }

    pub(super) fn note_new_connection(&mut self) {
        self.connected_at = Instant::now();
        self.failures = 0;
    }

    /// When the connection's age calls for a login. `None` during a login, and if the pool has no
    /// `max_lifetime`.
    pub(super) fn due(&self) -> Option<Instant> {
        if !self.is_useful() || !matches!(self.login, Login::None) {
            return None;
        }
        let lifetime = self.connections.connector.pool.max_lifetime()?;
        // Adding `Duration::MAX` to an instant would panic.
        let expiry = self.connected_at + lifetime.min(LONGEST_GRACE_PERIOD);
        Some(expiry.max(self.next_login))
    }

    /// Starts a login, unless there is one already.
    pub(super) fn start(&mut self) {
        if !matches!(self.login, Login::None) {
            return;
        }
        let now = Instant::now();
        let opening = open(self.connections.clone(), self.tables.clone());
        let opening = on_own_thread(self.runtime.clone(), opening.boxed());
        self.login =
            Login::Pending(await_response(opening, now, now + RENEWAL_TIMEOUT).boxed_local());
    }

    /// Drives a pending login, and resolves when it has finished. Dropping this does not cancel it.
    pub(super) async fn drive(&mut self) {
        let Login::Pending(login) = &mut self.login else { return pending().await };
        let result = login.await;
        self.failures = if result.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.next_login = Instant::now() + login_interval(self.failures);
        self.login = Login::Finished(result);
    }

    pub(super) fn take_result(&mut self) -> Option<Result<Conn, String>> {
        match mem::replace(&mut self.login, Login::None) {
            Login::Finished(result) => Some(result),
            unfinished => {
                self.login = unfinished;
                None
            }
        }
    }

    /// Waits briefly for a pending login, because MySQL blocks a host after many broken handshakes.
    pub(super) async fn cancel(&mut self) {
        if matches!(self.login, Login::Pending(_)) {
            let _ = timeout(DISCONNECT_TIMEOUT, self.drive()).await;
        }
        if let Login::Finished(Ok((conn, _))) = mem::replace(&mut self.login, Login::None) {
            close(conn).await;
        }
    }
}

fn login_interval(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    LOGIN_INTERVAL.saturating_mul(factor).min(LONGEST_LOGIN_INTERVAL)
}

/// A pool's hook may block, for example to fetch a token, and renewals must continue meanwhile. The
/// new socket still belongs to the keeper's runtime. Dropping this future cancels `login`.
async fn on_own_thread<T: Send + 'static>(
    runtime: Arc<Runtime>,
    login: BoxFuture<'static, Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    let (mut sender, result) = oneshot::channel();
    let login = login.in_current_span();
    let until_cancelled = async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            result = login => drop(sender.send(result)),
        }
    };
    let thread = thread::Builder::new().name("fence-login".into());
    thread.spawn(move || runtime.handle().block_on(until_cancelled))?;
    result.await.map_err(|_panicked| sqlx::Error::WorkerCrashed)?
}

/// Unlike [`Connections::for_renewal`], this takes no connection from jobs on a full server.
async fn open(connections: Arc<Connections>, tables: Tables) -> Result<Conn, sqlx::Error> {
    let mut conn = connections.connector.connect_for_renewal(RENEWAL_TIMEOUT).await?;
    let mut session = connections.connector.session(Purpose::Renewal);
    // An empty renewal fails on a read-only standby, and for a login without the privileges.
    let link = &mut Link { conn: &mut *conn, session: &mut *session, tables: &tables };
    if let Err(error) = connections.dialect().renew(link, &[]).await {
        close(conn).await;
        return Err(error);
    }
    Ok((conn, session))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_logins_back_off() {
        let seconds = [0, 1, 2, 3, 6, 7, u32::MAX].map(|it| login_interval(it).as_secs());
        assert_eq!(seconds, [10, 10, 20, 40, 320, 600, 600]);
    }
}
