//! Sessions driven step by step, and proof of who waits for whom.
//!
//! A [`Session`] owns one connection in a task of its own and runs one statement after the other. A
//! statement that is started is a [`Step`]: the test may wait until *the server's own lock view*
//! says that it [waits](Step::blocked), or take its [answer](Step::answer). Nothing here sleeps to
//! let something happen: views are asked again and again until they say what the test expects, and
//! after [`LIMIT`] the test fails with what the server says instead.
//!
//! ```ignore
//! let mut a = db.session("a").await;
//! let mut c = db.session("c").await;
//! c.ok("BEGIN; UPDATE runs SET note = 'c' WHERE run_id = 1").await;
//! let mut write = a.start("UPDATE runs SET status = 'done' WHERE run_id = 1");
//! write.blocked_by(&c).await;
//! c.ok("COMMIT").await;
//! assert_eq!(write.answer().await.unwrap().rows, 1);
//! ```
//!
//! A holder of a lease with a fenced transaction is driven in the same way:
//! [`Owner`](crate::owner::Owner). Other code runs as a [`Task`] of its own and meets the test at a
//! [`Gate`]; whether it waits for a lock is asked by the name of its connections
//! ([`TestDb::pool_as`](crate::servers::TestDb::pool_as)). SQLite has no lock view: there a
//! session's statement that would wait is [refused as busy](Refused::is_busy) at once.

mod answer;
mod view;

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use sqlx::{MySqlConnection, PgConnection, SqliteConnection};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};

pub use answer::{Answer, Answers, Done, Refused};
pub(crate) use answer::{
    code_of, read_mysql, read_postgres, read_sqlite, run_mysql, run_postgres, run_sqlite,
};
pub(crate) use view::by_name;
pub use view::{View, processes};

/// How long anything may take that a test expects to happen.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Waits for what must happen soon; panics with `what` when it does not.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(LIMIT, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what}: not within {LIMIT:?}"),
    }
}

/// A connection in a task of its own that takes one statement after the other. Dropped, the
/// connection closes once its statement has ended.
pub struct Session {
    who: String,
    pid: Option<i32>,
    view: View,
    statements: mpsc::UnboundedSender<(String, oneshot::Sender<Answer>)>,
}

impl Session {
    pub(crate) async fn postgres(who: &str, mut connection: PgConnection, view: View) -> Self {
        let pid = run_postgres(&mut connection, "SELECT pg_backend_pid()").await;
        let pid = pid.unwrap_or_else(|refused| panic!("the pid of {who}: {refused}")).int() as i32;
        let (statements, mut taken) =
            mpsc::unbounded_channel::<(String, oneshot::Sender<Answer>)>();
        tokio::spawn(async move {
            while let Some((sql, answer)) = taken.recv().await {
                _ = answer.send(run_postgres(&mut connection, &sql).await);
            }
        });
        Self { who: who.into(), pid: Some(pid), view, statements }
    }

    pub(crate) async fn mysql(who: &str, mut connection: MySqlConnection, view: View) -> Self {
        let pid = run_mysql(&mut connection, "SELECT connection_id()").await;
        let pid =
            pid.unwrap_or_else(|refused| panic!("the number of {who}: {refused}")).int() as i32;
        let (statements, mut taken) =
            mpsc::unbounded_channel::<(String, oneshot::Sender<Answer>)>();
        tokio::spawn(async move {
            while let Some((sql, answer)) = taken.recv().await {
                _ = answer.send(run_mysql(&mut connection, &sql).await);
            }
        });
        Self { who: who.into(), pid: Some(pid), view, statements }
    }

    pub(crate) fn sqlite(who: &str, mut connection: SqliteConnection) -> Self {
        let (statements, mut taken) =
            mpsc::unbounded_channel::<(String, oneshot::Sender<Answer>)>();
        tokio::spawn(async move {
            while let Some((sql, answer)) = taken.recv().await {
                _ = answer.send(run_sqlite(&mut connection, &sql).await);
            }
        });
        Self { who: who.into(), pid: None, view: View::none(), statements }
    }

    /// The server's number for this connection.
    #[track_caller]
    pub fn pid(&self) -> i32 {
        self.pid.expect("a SQLite connection has no pid")
    }

    /// Begins a statement (or several in one message) and does not wait for it.
    pub fn start(&mut self, sql: impl Into<String>) -> Step {
        let sql = sql.into();
        let backend = self.pid.map(|pid| format!("pid = {pid}")).unwrap_or_default();
        let (answer, step) = Step::new(format!("{}: {sql}", self.who), backend, self.view.clone());
        // If the channel is closed, `Step::answer` panics.
        _ = self.statements.send((sql, answer));
        step
    }

    /// Runs a statement that must end, with success or an error: nothing may block it.
    pub async fn run(&mut self, sql: impl Into<String>) -> Answer {
        self.start(sql).answer().await
    }

    /// Runs a statement that must succeed.
    pub async fn ok(&mut self, sql: impl Into<String>) -> Done {
        self.start(sql).ok().await
    }
}

/// Something that has one backend on the server.
pub trait HasPid {
    /// The server's number for this backend.
    fn pid(&self) -> i32;
}

impl HasPid for Session {
    #[track_caller]
    fn pid(&self) -> i32 {
        Self::pid(self)
    }
}

impl HasPid for i32 {
    fn pid(&self) -> i32 {
        *self
    }
}

/// A statement that was started.
#[must_use = "take its answer: what a statement did is the point of a step"]
pub struct Step {
    what: String,
    /// The SQL condition that selects the step's backends in the view of locks.
    backend: String,
    view: View,
    receiver: oneshot::Receiver<Answer>,
    answer: Option<Answer>,
}

impl Step {
    /// The sender for a step's answer, and the step.
    pub(crate) fn new(
        what: String,
        backend: String,
        view: View,
    ) -> (oneshot::Sender<Answer>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self { what, backend, view, receiver, answer: None })
    }

    /// Has it ended?
    pub fn is_finished(&mut self) -> bool {
        if self.answer.is_none() {
            self.answer = self.receiver.try_recv().ok();
        }
        self.answer.is_some()
    }

    /// Waits until the server says that this statement waits for a lock; returns the backends that
    /// it waits for.
    ///
    /// # Panics
    /// If the statement ends instead, or nothing of the kind happens within [`LIMIT`].
    pub async fn blocked(&mut self) -> Vec<i32> {
        let (view, what, backend) = (self.view.clone(), self.what.clone(), self.backend.clone());
        view.until_blocked(&what, &backend, || {
            self.is_finished().then(|| format!("it ended: {:?}", self.answer))
        })
        .await
        .waits_for
    }

    /// As [`blocked`](Self::blocked), and checks that the statement waits for `other`: directly, or
    /// behind backends that wait for `other`.
    pub async fn blocked_by(&mut self, other: &impl HasPid) {
        let (blockers, other) = (self.blocked().await, other.pid());
        if !self.view.leads_to(&blockers, other).await {
            let all = self.view.describe().await;
            panic!("{}: waits for {blockers:?}, not for {other}\n{all}", self.what);
        }
    }

    /// Its answer, once it has ended.
    ///
    /// # Panics
    /// If it does not end within [`LIMIT`]: the message shows whom it waits for.
    pub async fn answer(mut self) -> Answer {
        if let Some(answer) = self.answer.take() {
            return answer;
        }
        match tokio::time::timeout(LIMIT, &mut self.receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => panic!("{}: the session is gone", self.what),
            Err(_) => panic!(
                "{}: does not end within {LIMIT:?}\n{}",
                self.what,
                self.view.describe().await
            ),
        }
    }

    /// Its answer, which must not be an error.
    pub async fn ok(self) -> Done {
        let what = self.what.clone();
        self.answer().await.unwrap_or_else(|refused| panic!("{what}: {refused}"))
    }
}

/// Other code that runs beside the test, such as a job with a fenced transaction.
#[must_use = "take its result"]
pub struct Task<T> {
    who: String,
    view: View,
    handle: JoinHandle<T>,
}

impl<T: Send + 'static> Task<T> {
    /// Starts it. `who` is the name of its connections, for the view of locks.
    pub fn start(who: &str, view: &View, future: impl Future<Output = T> + Send + 'static) -> Self {
        // Boxed, so that tokio's task is not compiled anew for each type of future.
        let future: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(future);
        Self { who: who.into(), view: view.clone(), handle: tokio::spawn(future) }
    }

    /// Has it ended?
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }

    /// Waits until one of the task's connections waits for a lock; returns the pid of that
    /// connection.
    ///
    /// # Panics
    /// If the task ends instead, or nothing of the kind happens within [`LIMIT`].
    pub async fn blocked(&self) -> i32 {
        let over = || self.is_finished().then(|| "the task has ended".to_owned());
        self.view.until_blocked(&self.who, &by_name(&self.who), over).await.pid
    }

    /// The task's result, once it has ended. A panic of the task is resumed here.
    pub async fn done(self) -> T {
        match tokio::time::timeout(LIMIT, self.handle).await {
            Ok(Ok(value)) => value,
            Ok(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Ok(Err(error)) => panic!("{}: {error}", self.who),
            Err(_) => panic!(
                "{}: does not end within {LIMIT:?}\n{}",
                self.who,
                self.view.describe().await
            ),
        }
    }

    /// Drops the task's future at its next await.
    pub async fn abort(self) {
        self.handle.abort();
        _ = self.handle.await;
    }
}

/// A point that code under test stops at until the test lets it go on. Cheap to clone: both sides
/// hold one.
#[derive(Clone)]
pub struct Gate {
    name: &'static str,
    state: Arc<watch::Sender<GateState>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum GateState {
    Nobody,
    Stopped,
    Open,
}

impl Gate {
    /// A closed gate.
    pub fn new(name: &'static str) -> Self {
        Self { name, state: Arc::new(watch::Sender::new(GateState::Nobody)) }
    }

    /// Code under test: stops here until the gate is open.
    pub async fn stop(&self) {
        self.state.send_if_modified(|at| {
            *at == GateState::Nobody
                && std::mem::replace(at, GateState::Stopped) == GateState::Nobody
        });
        self.wait(GateState::Open).await;
    }

    /// Test: waits until the code under test has stopped here (or passed).
    pub async fn reached(&self) {
        let mut seen = self.state.subscribe();
        let reached = seen.wait_for(|at| *at != GateState::Nobody);
        _ = within(&format!("gate {:?}: nobody came", self.name), reached).await;
    }

    /// Test: lets the code under test go on.
    pub fn open(&self) {
        self.state.send_replace(GateState::Open);
    }

    async fn wait(&self, state: GateState) {
        let mut seen = self.state.subscribe();
        // `self` holds the sender, so the channel is open.
        _ = within(
            &format!("gate {:?}: nobody opened it", self.name),
            seen.wait_for(|at| *at == state),
        )
        .await;
    }
}
