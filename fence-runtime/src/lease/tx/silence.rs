//! Notices a job connection that has gone silent. sqlx has no read timeout, and a timeout would
//! also end a statement that is only slow. So another connection checks the server session.

// SQLite has no network.
#![cfg_attr(not(any(feature = "mysql", feature = "postgres")), allow(dead_code))]

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
    task::AtomicWaker,
};
use tokio::time::sleep;

use crate::{
    base::limits::LEAST_CONNECT_TIMEOUT,
    db::{
        Conn, Tables, Values,
        connection::{
            budget::{IdleTimeout, ServerSession},
            pool::Connections,
        },
        idle_time, is_executing,
        statement::Syntax,
    },
    lease::state::{lease_query::run_query, shared::FenceState},
};

/// A response may be on its way, so the session must be idle in this many checks in a row.
const IDLE_CHECKS: u8 = 3;
const MIN_INTERVAL: Duration = Duration::from_millis(400);

/// Why no response can arrive on a connection any more.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    Silent,
    /// See [`Errors::is_stuck_on_binds`](crate::db::Errors::is_stuck_on_binds).
    WrongBinds,
}

impl Failure {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Silent => "the connection went silent",
            Self::WrongBinds => "an earlier query had too few or too many bound values",
        }
    }

    /// The error of a statement on that connection.
    pub(super) fn error(self) -> sqlx::Error {
        let reason = self.reason();
        match self {
            Self::Silent => {
                let message = format!("{reason}: the server is not executing this statement");
                io::Error::new(io::ErrorKind::TimedOut, message).into()
            }
            Self::WrongBinds => sqlx::Error::InvalidArgument(format!(
                "{reason}, so sqlx cannot use this connection again. Bind one value for each `?`"
            )),
        }
    }
}

/// Watches the connection of one transaction.
pub(crate) struct Watch {
    connections: Arc<Connections>,
    pub(super) tables: Arc<Tables>,
    pub(super) session: Values,
    interval: Duration,
    failure: OnceLock<Failure>,
}

/// The waker of a statement. It notes that the socket has made progress.
#[derive(Default)]
pub(crate) struct Traffic {
    is_seen: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Traffic {
    fn wake(self: Arc<Self>) {
        self.is_seen.store(true, Relaxed);
        self.task.wake();
    }
}

impl Watch {
    pub(super) fn new(shared: &FenceState, session: Values, ttl: Duration) -> Arc<Self> {
        let (connections, tables) = (shared.connections.clone(), shared.tables.clone());
        let interval = MIN_INTERVAL.max(ttl / 4);
        Arc::new(Self { connections, tables, session, interval, failure: OnceLock::new() })
    }

    /// Lets the pool end a deadlock before the server ends this transaction. SQLite ends none.
    pub(super) fn idle_timeout(self: &Arc<Self>, timeout: Duration) -> Option<IdleTimeout> {
        let session = Arc::downgrade(self);
        (!self.tables.dialect.has_one_writer()).then_some(IdleTimeout { timeout, session })
    }

    /// After a failure, nothing more may be sent on the connection.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure.get().copied()
    }

    fn fail(&self, failure: Failure) {
        self.failure.get_or_init(|| failure);
    }

    /// Ends a statement's response with an error if the connection goes silent.
    pub(super) fn stream<'e, T: Send + 'e>(
        self: &Arc<Self>,
        mut response: BoxStream<'e, sqlx::Result<T>>,
    ) -> BoxStream<'e, sqlx::Result<T>> {
        let dialect = self.tables.dialect;
        if dialect.has_one_writer() {
            return response;
        }
        let (watch, traffic) = (self.clone(), Arc::<Traffic>::default());
        let mut silence = self.clone().silence(Some(traffic.clone()));
        let (waker, mut has_failed) = (Waker::from(traffic.clone()), false);
        Box::pin(stream::poll_fn(move |cx| {
            if has_failed {
                return Poll::Ready(None);
            }
            if watch.failure().is_none() {
                traffic.task.register(cx.waker());
                let next = response.poll_next_unpin(&mut Context::from_waker(&waker));
                if let Poll::Ready(Some(Err(error))) = &next
                    && dialect.is_stuck_on_binds(error)
                {
                    watch.fail(Failure::WrongBinds);
                    has_failed = true;
                }
                if next.is_ready() {
                    traffic.is_seen.store(true, Relaxed);
                    return next;
                }
                ready!(silence.as_mut().poll(cx));
            }
            has_failed = true;
            Poll::Ready(Some(Err(watch.failure().unwrap_or(Failure::Silent).error())))
        }))
    }

    /// As [`stream`](Self::stream), for a single result.
    pub(super) async fn future<T: Send>(
        self: Arc<Self>,
        response: impl Future<Output = sqlx::Result<T>> + Send,
    ) -> sqlx::Result<T> {
        let mut response = self.stream(Box::pin(stream::once(response)));
        response.next().await.unwrap_or(Err(sqlx::Error::RowNotFound))
    }

    /// Reads the responses that sqlx still expects, before a rollback of statements on the
    /// bare connection. fence has not seen their errors, so on MySQL sqlx may be stuck as in
    /// [`Failure::WrongBinds`]. Only the idle session shows that, so the checks follow quickly.
    /// A slow network looks the same, so call this only when the whole transaction is ending.
    pub(super) async fn drain(&self, conn: &mut Conn) {
        if conn.dialect().syntax() != Syntax::MySql {
            return;
        }
        let quick = Arc::new(Self {
            connections: self.connections.clone(),
            tables: self.tables.clone(),
            session: self.session.clone(),
            interval: MIN_INTERVAL,
            failure: self.failure.clone(),
        });
        // The error of a statement that the job has dropped does not prevent a rollback.
        let _ = quick.clone().future(conn.flush()).boxed().await;
        if let Some(failure) = quick.failure() {
            self.fail(failure);
        }
    }

    /// Resolves when the session is gone. If a `statement` is known to be waiting, it also resolves
    /// when the session stays idle.
    pub(crate) fn silence(
        self: Arc<Self>,
        statement: Option<Arc<Traffic>>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let has_traffic =
                || statement.as_ref().is_some_and(|it| it.is_seen.swap(false, Relaxed));
            let (mut idle_checks, mut has_failed) = (0, false);
            while idle_checks < IDLE_CHECKS {
                sleep(self.interval).await;
                if has_traffic() {
                    idle_checks = 0;
                    continue;
                }
                // In a task, so that it ends even if the job stops polling its statement.
                match tokio::spawn(self.clone().check().boxed()).await.ok().flatten() {
                    _ if has_traffic() => idle_checks = 0,
                    Some(None) => break,
                    Some(Some(false)) if statement.is_some() => idle_checks += 1,
                    Some(Some(_)) => idle_checks = 0,
                    // The connection for the check may be silent too.
                    None if !std::mem::replace(&mut has_failed, true) => {
                        self.connections.discard_idle()
                    }
                    None => {}
                }
            }
            self.fail(Failure::Silent);
            self.connections.discard_idle();
        })
    }

    /// The result of [`is_executing`], unless the query fails.
    async fn check(self: Arc<Self>) -> Option<Option<bool>> {
        let found =
            run_query(&self.connections, &self.tables, "", self.session.clone(), |link, it| {
                Box::pin(is_executing(link, it))
            });
        tokio::time::timeout(self.interval.max(LEAST_CONNECT_TIMEOUT), found).await.ok()?.ok()
    }
}

impl ServerSession for Watch {
    fn idle_time(&self) -> BoxFuture<'_, Option<Duration>> {
        let found =
            run_query(&self.connections, &self.tables, "", self.session.clone(), |link, it| {
                Box::pin(idle_time(link, it))
            });
        Box::pin(async { found.await.ok()? })
    }
}
