//! Shares one connection among SeaORM's handles, whose methods take `&self`.
//!
//! Queries wait for each other. A stream keeps the connection between its rows, so a query beside
//! it fails: waiting would be a deadlock.
//!
//! The handles own the connection instead of borrowing it. With a lifetime in their types, the
//! compiler cannot prove that a job with a SeaORM stream is `Send`. A nested transaction can
//! therefore outlive its turn, and [`Lender::close`] takes the connection from it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{FutureExt, StreamExt, stream, stream::BoxStream};
use sea_orm::DbErr;
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet, time::Instant};
use tracing::Instrument;

use super::{
    Access,
    error::{exec_error, misuse, query_error},
    running::{Cancel, Running},
};
use crate::{
    db::{Backend, connection::pool::Connection, hidden_sqlx},
    lease::tx::{screen::Screen, silence::Watch},
};

pub(super) const CLOSED: &str = "the transaction around this nested one was used or ended while \
    it was open: end the nested transaction first";

const UNSETTLED: &str = "a nested SeaORM transaction failed or was cancelled";

/// Identifies a savepoint. `None` is the transaction itself.
pub(super) type Level = Option<u64>;

pub(super) struct Lender {
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    watch: Arc<Watch>,
    runtime: Handle,
    pub(super) screen: Screen,
    pub(super) access: Access,
}

struct State {
    /// `None` while it is lent, and after `close`.
    conn: Option<Connection>,
    /// The latest statement.
    running: Option<Arc<dyn Cancel>>,
    used: Instant,
    is_closed: bool,
    /// The open savepoints, outermost first.
    open: Vec<u64>,
    begun: u64,
    /// How many savepoints were dropped while the connection was lent.
    dropped: usize,
    /// How many statements that begin or end a savepoint have not succeeded.
    unsettled: usize,
}

/// The connection, until this value is dropped.
pub(super) struct Loan {
    lender: Arc<Lender>,
    /// `None` only while the value is being dropped.
    conn: Option<Connection>,
}

/// What to do with the innermost savepoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Control {
    Begin,
    Commit,
    Rollback,
}

impl Lender {
    pub(super) fn new(conn: Connection, watch: Arc<Watch>, screen: Screen, access: Access) -> Self {
        let runtime = conn.runtime().clone();
        let state = State {
            conn: Some(conn),
            running: None,
            used: Instant::now(),
            is_closed: false,
            open: Vec::new(),
            begun: 0,
            dropped: 0,
            unsettled: 0,
        };
        Self {
            turn: tokio::sync::Mutex::new(()),
            state: state.into(),
            watch,
            runtime,
            screen,
            access,
        }
    }

    /// Starts a statement whose rows are read later.
    pub(super) async fn stream<T: Send + 'static>(
        self: &Arc<Self>,
        level: Level,
        send: impl FnOnce(Loan) -> BoxStream<'static, sqlx::Result<T>> + Send + 'static,
    ) -> Result<Running<T>, DbErr> {
        let lender = self.clone();
        self.in_turn(async move { lender.start(level, query_error, send) }).await
    }

    /// Runs a statement with one result.
    pub(super) async fn run<T: Send + 'static, F>(
        self: &Arc<Self>,
        level: Level,
        error: fn(sqlx::Error) -> DbErr,
        send: impl FnOnce(Loan) -> F + Send + 'static,
    ) -> Result<T, DbErr>
    where
        F: Future<Output = sqlx::Result<T>> + Send + 'static,
    {
        let lender = self.clone();
        let result = self.in_turn(async move {
            let mut running =
                lender.start(level, error, |conn| stream::once(send(conn)).boxed())?;
            running.next().await.unwrap_or_else(|| Err(misuse(CLOSED)))
        });
        result.await
    }

    /// In a task, which ends with this future. A query that the job has stopped polling, as in the
    /// body of a loop over `buffered`, would otherwise keep its turn for ever.
    async fn in_turn<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl Future<Output = Result<T, DbErr>> + Send + 'static,
    ) -> Result<T, DbErr> {
        let (lender, mut task) = (self.clone(), JoinSet::new());
        let (done, mut result) = oneshot::channel();
        let work = async move {
            let _turn = lender.turn.lock().await;
            let _ = done.send(work.await);
        };
        // Boxed, so that tokio's task is compiled once and not for each kind of statement.
        task.spawn_on(work.in_current_span().boxed(), &self.runtime);
        task.join_next().await;
        let result = result.try_recv().ok();
        result.unwrap_or_else(|| Err(misuse("the driver panicked, or the runtime has shut down")))
    }

    /// Returns the ID of the latest savepoint.
    pub(super) async fn control<DB: Backend>(
        self: &Arc<Self>,
        level: Level,
        control: Control,
    ) -> Result<u64, DbErr> {
        let controlled = self.run(level, exec_error, move |mut conn| async move {
            conn.lender.state().unsettled += 1;
            match control {
                Control::Begin => hidden_sqlx::begin(conn.typed::<DB>(), None).await?,
                Control::Commit => hidden_sqlx::commit(conn.typed::<DB>()).await?,
                Control::Rollback => hidden_sqlx::rollback(conn.typed::<DB>()).await?,
            }
            Ok(conn.lender.state().settle(control, level))
        });
        controlled.await
    }

    /// Only the innermost level may run a statement: it would be rolled back with that level.
    fn start<T: Send>(
        self: &Arc<Self>,
        level: Level,
        error: fn(sqlx::Error) -> DbErr,
        send: impl FnOnce(Loan) -> BoxStream<'static, sqlx::Result<T>>,
    ) -> Result<Running<T>, DbErr> {
        let mut state = self.state();
        if state.is_closed {
            return Err(misuse(CLOSED));
        }
        if state.unsettled > 0 {
            return Err(misuse(UNSETTLED));
        }
        if level.is_some_and(|id| !state.open.contains(&id)) {
            return Err(misuse("this nested transaction was rolled back with the one around it"));
        }
        if level != state.open.last().copied() {
            return Err(misuse("a nested transaction is open: use that one, or end it first"));
        }
        let Some(conn) = state.conn.take() else {
            return Err(misuse(
                "a stream is open on this transaction: read it to its end or drop it first, or \
                 stream from `ctx.read()`",
            ));
        };
        let response = self.watch.stream(send(Loan { lender: self.clone(), conn: Some(conn) }));
        let running = Running::new(response.map(move |part| part.map_err(error)).boxed());
        state.running = Some(running.canceller());
        Ok(running)
    }

    /// Rolls back a savepoint that is still open, and those inside it.
    pub(super) fn abandon(&self, id: u64) {
        let mut state = self.state();
        if let Some(at) = state.open.iter().position(|open| *open == id) {
            state.dropped += state.open.split_off(at).len();
            state.roll_back_dropped();
        }
    }

    pub(super) fn last_used(&self) -> Instant {
        self.state().used
    }

    /// Returns the connection, and why its transaction can only be rolled back.
    pub(super) fn close(&self) -> (Option<Connection>, Option<&'static str>) {
        let mut state = self.state();
        state.is_closed = true;
        let running = state.running.take();
        // A loan needs the state when it is dropped.
        drop(state);
        if let Some(running) = running {
            running.cancel();
        }
        let mut state = self.state();
        let broken = match state.unsettled {
            0 => (!state.open.is_empty()).then_some("a nested SeaORM transaction was still open"),
            _ => Some(UNSETTLED),
        };
        (state.conn.take(), broken)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Notes the success of a statement that has begun a savepoint in `level`, or ended that level.
    fn settle(&mut self, control: Control, level: Level) -> u64 {
        // If a level around it was dropped meanwhile, the count of rollbacks is unknown.
        self.unsettled -= usize::from(self.open.last().copied() == level);
        match control {
            Control::Begin => {
                self.begun += 1;
                self.open.push(self.begun);
            }
            Control::Commit | Control::Rollback => drop(self.open.pop()),
        }
        self.begun
    }

    /// sqlx sends the rollbacks before the next statement. One too many would end the transaction.
    fn roll_back_dropped(&mut self) {
        let Some(conn) = self.conn.as_mut().filter(|_| self.unsettled == 0) else { return };
        for _ in 0..std::mem::take(&mut self.dropped) {
            conn.conn().start_rollback();
        }
    }
}

impl Loan {
    pub(super) fn typed<DB: Backend>(&mut self) -> &mut DB::Connection {
        self.conn
            .as_mut()
            .expect("a loan has its connection until it is dropped")
            .conn()
            .typed::<DB::FenceAdapter>()
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut state = self.lender.state();
        (state.conn, state.used) = (self.conn.take(), Instant::now());
        state.roll_back_dropped();
    }
}
