//! Stops a continuous job under test, and tells it from a slow job that would end by itself.
//!
//! Only a job without a work key can be continuous. It is stopped only while it looks for
//! `ctx.stopping()`, because a job that is busy with something else may be about to write.

use std::{
    future::pending,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use self::progress::{Pace, Progress, Rule};
use super::trial::SCENARIO_TIMEOUT;
use crate::{
    db::{
        Conn, Purpose,
        connection::{connector::close, hooks::Hooked},
        contents, recorder,
    },
    lease::state::{active_run::Run, injector::Injector, shared::FenceState},
};

mod progress;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A longer sleep between two polls is a stall of the machine, which has held up the job too.
const LONGEST_SLEEP: Duration = Duration::from_millis(200);
/// How often a job may postpone its work in one scenario. Without a work key, it is then a loop.
const MOST_POSTPONEMENTS: usize = 100;
/// How often such a loop postpones in its later scenarios.
const ROUNDS_OF_A_LOOP: usize = 4;

/// How long a run gets before it is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// Without a fault. The first such run shows how the job loops, and the others repeat it.
    Undisturbed,
    /// With a fault, or after one. A known loop gets little more than it has needed before.
    Brief,
    /// As long as a job about which nothing is known.
    Full,
}

#[derive(Clone, Copy)]
enum Loop {
    Runs(Pace),
    Postpones,
}

/// Follows all runs of one test.
pub(super) struct Watcher {
    shared: Arc<FenceState>,
    pub(super) exempt: Vec<String>,
    known: OnceLock<Loop>,
    may_be_continuous: AtomicBool,
    unreadable: OnceLock<String>,
}

/// The tables at one moment.
struct Sample {
    checksum: u64,
    /// The writes of a job with a fenced pool, or else the fenced commits.
    writes: u64,
}

impl Watcher {
    pub(super) fn new(shared: &Arc<FenceState>, exempt: Vec<String>) -> Arc<Self> {
        Arc::new(Self {
            shared: shared.clone(),
            exempt,
            known: OnceLock::new(),
            may_be_continuous: false.into(),
            unreadable: OnceLock::new(),
        })
    }

    /// Whether an undisturbed run had to be stopped.
    pub(super) fn is_loop(&self) -> bool {
        self.known.get().is_some()
    }

    /// Whether that run had never stopped writing.
    pub(super) fn is_endless_writer(&self) -> bool {
        matches!(self.known.get(), Some(Loop::Runs(Pace::Busy { .. }) | Loop::Postpones))
    }

    /// Whether to start the job again, after it has postponed its work this many times.
    pub(super) fn continues(&self, patience: Patience, postponed: usize) -> Result<bool, String> {
        if patience != Patience::Full && matches!(self.known.get(), Some(Loop::Postpones)) {
            return Ok(postponed <= ROUNDS_OF_A_LOOP);
        }
        if postponed <= MOST_POSTPONEMENTS {
            return Ok(true);
        }
        if patience == Patience::Undisturbed && self.may_be_continuous.load(SeqCst) {
            self.known.get_or_init(|| Loop::Postpones);
        }
        match self.known.get() {
            Some(Loop::Postpones) => Ok(false),
            _ => Err(format!("the job has postponed its work {MOST_POSTPONEMENTS} times")),
        }
    }

    /// Fails if a loop was stopped only because its writes could not be seen.
    pub(super) fn check_tables(&self) -> Result<(), String> {
        self.unreadable.get().cloned().map_or(Ok(()), Err)
    }

    /// The failure of a run that has timed out.
    pub(super) fn not_ended(&self) -> String {
        if self.may_be_continuous.load(SeqCst) {
            format!(
                "the job did not return within {SCENARIO_TIMEOUT:?}, and ignores `ctx.stopping()`. \
                 If it loops, end the loop on that signal, and await the signal beside each sleep"
            )
        } else {
            format!(
                "the job did not return within {SCENARIO_TIMEOUT:?}. Give it less work: with \
                 `once`, `every` or `cron`, it must end by itself"
            )
        }
    }

    /// Opens a connection beside the service's pool, whose connections a paused job may hold.
    pub(super) async fn connect(&self) -> Result<Box<dyn Hooked>, String> {
        let connector = &self.shared.connections.connector;
        let conn = Box::pin(connector.connect(Purpose::Setup, connector.acquire_timeout())).await;
        conn.map_err(|error| error.to_string())
    }

    /// Sets `ctx.stopping()` when the run has had its time. Poll it beside the run.
    pub(super) fn watch<'a>(&'a self, run: &'a Injector, patience: Patience) -> BoxFuture<'a, !> {
        Box::pin(async move {
            let started = run.started().await;
            if started.info.work_key.is_none() && !run.is_stopped() {
                self.may_be_continuous.store(true, SeqCst);
                self.stop_when_due(run, &started, patience).await;
            }
            pending().await
        })
    }

    async fn stop_when_due(&self, injector: &Injector, run: &Run, patience: Patience) {
        let mut conn = None;
        let mut progress = Progress::default();
        let mut checksum = None;
        let mut has_looked = false;
        let pace = loop {
            let sleeping = Instant::now();
            sleep(POLL_INTERVAL).await;
            progress.advance(sleeping.elapsed().min(LONGEST_SLEEP));
            let is_looking = injector.take_look();
            has_looked |= is_looking;
            if !has_looked && !self.is_loop() {
                continue;
            }
            let sampling = Instant::now();
            let sample = self.sample(&mut conn, injector, run).await;
            progress.advance(sampling.elapsed());
            match &sample {
                Ok(sample) if checksum.replace(sample.checksum) == Some(sample.checksum) => {
                    progress.idled(is_looking, injector.count_possible());
                }
                // A table that cannot be read may have changed. A job that ends by itself passes.
                sample => progress.wrote(sample.as_ref().map_or(0, |it| it.writes)),
            }
            if is_looking && let Some(pace) = progress.verdict(self.rule(injector, patience)) {
                if let (Err(error), None) = (sample, checksum) {
                    self.unreadable.get_or_init(|| error);
                }
                break pace;
            }
        };
        if patience == Patience::Undisturbed {
            self.known.get_or_init(|| Loop::Runs(pace));
        }
        injector.stop(progress.faults_until_last_write());
        if let Some(conn) = conn {
            close(conn).await;
        }
    }

    fn rule(&self, injector: &Injector, patience: Patience) -> Rule {
        match (self.known.get(), patience) {
            (Some(Loop::Runs(pace)), Patience::Undisturbed) => Rule::Repeat(*pace),
            (Some(Loop::Runs(pace)), Patience::Brief) if !injector.is_before_fault() => {
                Rule::Brief(*pace)
            }
            _ => Rule::Unknown,
        }
    }

    /// An error closes the connection, and so does a drop of the future.
    async fn sample(
        &self,
        kept: &mut Option<Box<Conn>>,
        injector: &Injector,
        run: &Run,
    ) -> Result<Sample, String> {
        let tables = &self.shared.tables;
        let mut conn = match kept.take() {
            Some(conn) => conn,
            None => self.connect().await?.detach(),
        };
        let sample = if run.lease.settings.fenced_pool {
            let writes = recorder::count_writes(&mut *conn, tables).await;
            let writes = writes.map_err(|error| error.to_string())?;
            Sample { checksum: writes, writes }
        } else {
            let checksum = self.checksum_on(&mut *conn).await?;
            Sample { checksum, writes: injector.count_commits() as u64 }
        };
        *kept = Some(conn);
        Ok(sample)
    }

    /// A checksum of all tables that are not exempt.
    pub(super) async fn checksum(&self) -> Result<u64, String> {
        let mut conn = self.connect().await?.detach();
        let checksum = self.checksum_on(&mut *conn).await;
        close(conn).await;
        checksum
    }

    async fn checksum_on(&self, conn: &mut Conn) -> Result<u64, String> {
        let mut hasher = DefaultHasher::new();
        contents::read(conn, &self.shared.tables, &self.exempt, None).await?.hash(&mut hasher);
        Ok(hasher.finish())
    }
}

/// Follows the error of a run in a failure.
pub(super) fn hint(run: &Injector) -> &'static str {
    if run.is_stopped() {
        ". The test had stopped its loop, which must then return `Ok`"
    } else {
        ""
    }
}
