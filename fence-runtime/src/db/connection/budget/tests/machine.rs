//! Runs a program against the real budget, on a paused clock and with the default timeouts.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{BoxFuture, try_join_all},
    stream,
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};

use super::program::{Code, Program, transaction};
use crate::{
    base::model::lease::OwnerToken,
    db::connection::budget::{
        Access, Budget, Growing, IdleTimeout, Permit, ServerSession, Size, as_one_job,
    },
};

/// Both the pool's `acquire_timeout` and the idle timeout of a transaction.
const TIMEOUT: Duration = Duration::from_secs(30);
const FOR_EVER: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    NoConnection,
    IdleTimeout,
    Hangs,
}

#[derive(Debug)]
pub(super) struct Report {
    /// How long each job took.
    pub(super) jobs: Vec<Result<Duration, Failure>>,
    pub(super) connections: usize,
}

impl Report {
    pub(super) fn failures(&self) -> Vec<Failure> {
        self.jobs.iter().filter_map(|job| job.err()).collect()
    }
}

struct Machine {
    budget: Arc<Budget>,
    open: AtomicUsize,
    /// The server refuses more connections than these.
    accepted: usize,
    /// How long it takes to open a further connection.
    login: Option<Duration>,
    /// Limits the connections in place of the budget, first come, first served as in sqlx.
    plain_pool: Option<Semaphore>,
}

struct Connection<'a> {
    permit: Permit,
    _of_plain_pool: Option<SemaphorePermit<'a>>,
}

pub(crate) struct OpenTransaction {
    busy_until: Mutex<Instant>,
}

impl ServerSession for OpenTransaction {
    fn idle_time(&self) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async { Some(self.busy_until.lock().unwrap().elapsed()) })
    }
}

impl OpenTransaction {
    fn execute(&self, time: Duration) -> Result<(), Failure> {
        let mut busy_until = self.busy_until.lock().unwrap();
        if busy_until.elapsed() >= TIMEOUT {
            return Err(Failure::IdleTimeout);
        }
        *busy_until = (Instant::now() + time).max(*busy_until);
        Ok(())
    }
}

pub(super) fn run(size: Size, program: &Program) -> Report {
    run_on_server(size, usize::MAX, program)
}

pub(super) fn run_on_server(size: Size, accepted: usize, program: &Program) -> Report {
    run_on(Machine { accepted, ..Machine::new(size) }, program)
}

pub(super) fn run_with_slow_logins(size: Size, program: &Program) -> Report {
    run_on(Machine { login: Some(Duration::from_millis(7)), ..Machine::new(size) }, program)
}

/// Idle transactions time out here too, because the manual states that limit.
pub(super) fn run_on_plain_pool(connections: usize, program: &Program) -> Report {
    let unlimited = Machine::new(Size::fixed(usize::MAX));
    run_on(Machine { plain_pool: Some(Semaphore::new(connections)), ..unlimited }, program)
}

fn run_on(machine: Machine, program: &Program) -> Report {
    let machine = Arc::new(machine);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    let tasks = program.iter().cloned().map(|(delay, code)| {
        let machine = machine.clone();
        runtime.spawn(async move {
            sleep(delay).await;
            let started = Instant::now();
            let ended = timeout(FOR_EVER, machine.job(&code, &[])).await;
            ended.unwrap_or(Err(Failure::Hangs)).map(|()| started.elapsed())
        })
    });
    let jobs = runtime.block_on(try_join_all(tasks)).unwrap();
    assert_eq!(machine.budget.lent(), 0);
    Report { jobs, connections: machine.open.load(Relaxed) }
}

impl Growing for Machine {
    fn open(&self) -> usize {
        self.open.load(Relaxed)
    }

    fn open_another(&self) -> BoxFuture<'_, sqlx::Result<()>> {
        Box::pin(async {
            if let Some(login) = self.login {
                sleep(login).await;
            }
            if self.open() >= self.accepted {
                return Err(sqlx::Error::PoolTimedOut);
            }
            self.open.fetch_add(1, Relaxed);
            Ok(())
        })
    }
}

impl Machine {
    fn new(size: Size) -> Self {
        let budget = Budget::new(size, "");
        Self { budget, open: 0.into(), accepted: usize::MAX, login: None, plain_pool: None }
    }

    async fn job(&self, code: &Code, inside: &[&OpenTransaction]) -> Result<(), Failure> {
        let run = OwnerToken::fresh();
        as_one_job(run, self.execute(run, code, inside)).await
    }

    async fn begin(&self, run: OwnerToken, access: Access) -> Result<Connection<'_>, Failure> {
        let mut of_plain_pool = None;
        if let Some(pool) = &self.plain_pool {
            let acquired = timeout(TIMEOUT, pool.acquire()).await;
            of_plain_pool = acquired.map_err(|_| Failure::NoConnection)?.ok();
        }
        let permit = self.budget.acquire(run, access, TIMEOUT, Some(self)).await;
        let permit = permit.map_err(|_| Failure::NoConnection)?;
        self.open.fetch_max(self.budget.lent(), Relaxed);
        sleep(Duration::from_millis(1)).await;
        permit.hand_over(None);
        Ok(Connection { permit, _of_plain_pool: of_plain_pool })
    }

    async fn heartbeat(&self, run: OwnerToken) -> Result<(), Failure> {
        loop {
            sleep(Duration::from_secs(2)).await;
            self.execute(run, &transaction(Code::Work(1)), &[]).await?;
        }
    }

    fn execute<'a>(
        &'a self,
        run: OwnerToken,
        code: &'a Code,
        inside: &'a [&'a OpenTransaction],
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            match code {
                Code::Work(milliseconds) => {
                    let time = Duration::from_millis(*milliseconds);
                    inside.iter().try_for_each(|open| open.execute(time))?;
                    sleep(time).await;
                }
                Code::Wait(milliseconds) => sleep(Duration::from_millis(*milliseconds)).await,
                Code::Reads(count, code) => {
                    let reads = (0..*count).map(|_| self.begin(run, Access::Read));
                    let mut reads = try_join_all(reads).await?;
                    reads.iter_mut().for_each(|read| read.permit.note_use());
                    self.execute(run, code, inside).await?;
                }
                Code::Transaction(body) | Code::Begin(body) => {
                    let connection = self.begin(run, Access::Transaction).await?;
                    let permit = &connection.permit;
                    let open = Arc::new(OpenTransaction { busy_until: Instant::now().into() });
                    let session = Arc::downgrade(&open);
                    permit.hand_over(Some(IdleTimeout { timeout: TIMEOUT, session }));
                    let inside = [inside, &[&open]].concat();
                    let body = self.execute(run, body, &inside);
                    match code {
                        Code::Transaction(_) => permit.closure().scope(body).await?,
                        _ => body.await?,
                    }
                    open.execute(Duration::ZERO)?;
                }
                Code::Sequence(parts) => {
                    for part in parts {
                        self.execute(run, part, inside).await?;
                    }
                }
                Code::Concurrent(parts) => {
                    try_join_all(parts.iter().map(|part| self.execute(run, part, inside))).await?;
                }
                Code::Buffered { at_once, items, body } => {
                    let items = stream::iter(0..items.len())
                        .map(|at| self.execute(run, &items[at], inside));
                    let mut results = items.buffer_unordered(*at_once);
                    while let Some(result) = results.next().await {
                        result?;
                        self.execute(run, body, inside).await?;
                    }
                }
                Code::WithHeartbeat(code) => tokio::select! {
                    biased;
                    ended = self.execute(run, code, inside) => ended?,
                    failed = self.heartbeat(run) => failed?,
                },
                Code::NestedRun(code) => self.job(code, inside).await?,
            }
            Ok(())
        })
    }
}
