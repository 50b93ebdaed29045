//! A connection that a job or a lease query is using.

use std::{io, sync::Arc, time::Duration};

use tokio::{runtime::Handle, sync::OwnedSemaphorePermit};

use super::{Connections, User, is_timeout, is_unusable};
use crate::db::{
    Conn, Link, Tables,
    connection::{
        budget::Permit,
        idle::Live,
        timeout::{ToTheEnd, with_timeout},
    },
};

const THERE: &str = "a connection is there until it is consumed";

/// Counts a connection towards the limit of its kind.
pub(super) enum Admission {
    Job(Permit),
    LeaseQuery { _permit: OwnedSemaphorePermit },
}

/// A connection in use. Dropping it closes it: only [`finished`](Self::finished) keeps it.
pub(crate) struct Connection {
    /// `None` only while the value is being consumed.
    pub(super) live: Option<Live>,
    /// It was idle, and may have died unnoticed.
    pub(super) is_unverified: bool,
    pub(super) user: User,
    pub(super) home: Arc<Connections>,
    pub(super) runtime: Handle,
    pub(super) admission: Admission,
}

impl Connection {
    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Only a job's connection has one.
    pub(crate) fn permit(&mut self) -> &mut Permit {
        match &mut self.admission {
            Admission::Job(permit) => permit,
            Admission::LeaseQuery { .. } => unreachable!("a job gets only job connections"),
        }
    }

    pub(crate) fn response_timeout(&self) -> Duration {
        self.home.connector.response_timeout
    }

    /// Runs the first request after [`Connections::take`], with a timeout, and to its end even if
    /// the future is dropped. An idle connection that stays silent counts as disconnected.
    pub(crate) fn first_request<T, W>(
        self,
        request: impl FnOnce(Self) -> W,
    ) -> ToTheEnd<Result<T, sqlx::Error>>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, sqlx::Error>> + Send + 'static,
    {
        let dialect = self.home.dialect();
        let (home, runtime) = (self.home.clone(), self.runtime.clone());
        let may_be_silent = self.is_unverified && !dialect.has_one_writer();
        let timeout = if may_be_silent { home.silence_timeout() } else { self.response_timeout() };
        let request = request(self);
        ToTheEnd::new(runtime, async move {
            with_timeout(timeout, request).await.flatten().map_err(|error| {
                if is_timeout(&error) || is_unusable(dialect, &error) {
                    home.discard_idle();
                }
                match error {
                    sqlx::Error::Io(silence) if may_be_silent && is_timeout(&error) => {
                        io::Error::new(io::ErrorKind::ConnectionAborted, silence).into()
                    }
                    error => error,
                }
            })
        })
    }

    /// Lets the first request be slow without counting as a disconnect.
    pub(crate) fn assume_alive(&mut self) {
        self.is_unverified = false;
    }

    pub(crate) fn conn(&mut self) -> &mut Conn {
        self.live.as_mut().expect(THERE).conn.conn()
    }

    pub(crate) fn link<'c>(&'c mut self, tables: &'c Tables) -> Link<'c> {
        let live = self.live.as_mut().expect(THERE);
        Link { conn: live.conn.conn(), session: &mut *live.session, tables }
    }

    /// Keeps the connection for the next user. It must be outside of every transaction.
    pub(crate) fn finished(mut self) {
        if let Some(live) = self.live.take() {
            let _inside = self.runtime.enter();
            self.home.put_back(self.user, live);
        }
    }

    /// Resolves when the database has ended what was open on the connection.
    pub(crate) async fn close(mut self) {
        if let Some(live) = self.live.take() {
            live.close().await;
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(live) = self.live.take() {
            let _inside = self.runtime.enter();
            drop(live);
        }
        self.home.returned.notify_waiters();
    }
}
