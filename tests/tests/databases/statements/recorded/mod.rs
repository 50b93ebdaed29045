//! Typical calls send exactly the statements in `expected/`: the same text and values, in the same
//! order and messages, on the same connections. [`transcript`] describes the files.
//!
//! After a deliberate change of fence's SQL, rewrite them with `FENCE_TEST_RECORD=1`.
//!
//! Two clocks stand still, so that the statements do not depend on the machine's speed. The
//! database's clock moves only when a scenario moves it. tokio's clock never does, so there is no
//! background poll, pruning or timeout, and no idle connection expires. A scenario must therefore
//! not need a delay to end, and must not let two connections send at once.

mod admin;
mod masks;
mod runs;
mod schedules;
mod setup;
mod tap;
mod transcript;
mod wire;

use std::{
    cell::RefCell,
    sync::{atomic::Ordering::SeqCst, mpsc},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fence_runtime::{Error, Fence, FenceBuilder, FenceCtx, Isolation, LeaseName};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    owner::Named,
    parked::HOUR,
    recording::assert_recorded,
    servers::TestDb,
    witness,
};
use futures_util::future::LocalBoxFuture;
use sqlx::Pool;
use tokio::{runtime, sync::oneshot, task};

use self::{
    tap::{Message, Tap, Tapped},
    transcript::Transcript,
};
use crate::settable_clock::Now;

conformance! { on postgres, sqlite, mysql, mariadb:
    setup_sends_the_recorded_statements,
    runs_send_the_recorded_statements,
    schedules_send_the_recorded_statements,
    admin_sends_the_recorded_statements,
}

/// 2030-01-01 00:30 UTC.
const START: i64 = 1_893_457_800;
/// In real time. A scenario that takes longer is waiting for tokio's clock.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(120);
const WRITE: &str = "INSERT INTO counters VALUES (1)";

async fn setup_sends_the_recorded_statements<D: Tapped>(db: D) {
    compare(db, "setup", &[Variant::RealClock], |stage| Box::pin(setup::play(stage))).await;
}

async fn runs_send_the_recorded_statements<D: Tapped>(db: D) {
    compare(db, "runs", Variant::of_runs::<D>(), |stage| Box::pin(runs::play(stage))).await;
}

async fn schedules_send_the_recorded_statements<D: Tapped>(db: D) {
    let variants = Variant::of_runs::<D>();
    compare(db, "schedules", variants, |stage| Box::pin(schedules::play(stage))).await;
}

async fn admin_sends_the_recorded_statements<D: Tapped>(db: D) {
    compare(db, "admin", &[Variant::Usual], |stage| Box::pin(admin::play(stage))).await;
}

/// How the database of a scenario is set up.
#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Usual,
    /// fence calls no stored procedures on MySQL and MariaDB.
    WithoutRoutines,
    /// On MySQL and MariaDB, the simulated clock would be written into triggers and constraints.
    RealClock,
}

impl Variant {
    fn of_runs<D: Tapped>() -> &'static [Self] {
        if D::NAME == "mysql" { &[Self::Usual, Self::WithoutRoutines] } else { &[Self::Usual] }
    }
}

type Scenario<D> = fn(&Stage<D>) -> LocalBoxFuture<'_, ()>;

async fn compare<D: Tapped>(db: D, subject: &str, variants: &[Variant], scenario: Scenario<D>) {
    // The renewal thread has a real clock. A stall of a second there can change what follows.
    witness::real_time_without_server(Duration::from_secs(8)).await;
    let mut transcript = Transcript::default();
    for &variant in variants {
        if variant == Variant::WithoutRoutines {
            transcript.begin_part("without stored procedures");
        }
        let stage = Stage::new(db.another().await, variant, transcript).await;
        task::block_in_place(|| play_without_timers(scenario, &stage));
        transcript = stage.transcript.into_inner();
    }
    // MySQL and MariaDB share the other files. On MariaDB, a scheduled job starts without a CALL,
    // and `uninstall` checks its rights in another way.
    let database = if matches!(subject, "schedules" | "setup") { db.product() } else { D::NAME };
    let file = format!("tests/databases/statements/recorded/expected/{subject}.{database}.txt");
    assert_recorded(&file, transcript.text());
}

fn play_without_timers<D: Tapped>(scenario: Scenario<D>, stage: &Stage<D>) {
    let runtime = runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        // tokio advances a paused clock whenever it is idle, unless a blocking task is running.
        let (_playing, ended) = mpsc::channel::<()>();
        let blocking = task::spawn_blocking(move || ended.recv_timeout(SCENARIO_TIMEOUT));
        tokio::select! {
            biased;
            _ = blocking => {
                let transcript = stage.transcript.borrow();
                panic!("the scenario hangs after the step {:?}", transcript.last_step());
            }
            () = scenario(stage) => {}
        }
    });
}

/// A database, and a pool whose statements are recorded.
struct Stage<D: Tapped> {
    db: D,
    now: Now,
    pool: Pool<D::Db>,
    tap: Tap,
    transcript: RefCell<Transcript>,
}

impl<D: Tapped> Stage<D> {
    async fn new(db: D, variant: Variant, transcript: Transcript) -> Self {
        db.use_routines(variant != Variant::WithoutRoutines).await;
        db.sql("CREATE TABLE counters (n int)").await;
        let now = Now::default();
        let clock = (variant != Variant::RealClock).then_some(&now);
        let (pool, tap) = db.tap(clock).await;
        if let Some(now) = clock {
            db.move_clock(now, START).await;
        }
        Self { db, now, pool, tap, transcript: transcript.into() }
    }

    fn builder(&self) -> FenceBuilder<D::Db> {
        let builder = Fence::builder(self.pool.clone()).holder("replica");
        builder.isolation(Isolation::ReadCommitted).default_ttl(HOUR)
    }

    /// Builds a fence, and leaves the statements of that out.
    async fn start(&self, builder: FenceBuilder<D::Db>) -> Fence<D::Db> {
        let fence = builder.migrate().build().await.unwrap();
        self.skip();
        fence
    }

    /// Records what was sent since the previous step.
    fn record(&self, step: &str) {
        self.record_edited(step, |_| {});
    }

    fn record_edited(&self, step: &str, edit: impl FnOnce(&mut Vec<Message>)) {
        let mut sent = self.tap.take();
        edit(&mut sent);
        self.transcript.borrow_mut().add(step, &sent);
    }

    /// As [`record`](Self::record). The step's name shows whether the call has failed.
    fn record_call<T>(&self, step: &str, result: Result<T, Error>) {
        match result {
            Ok(_) => self.record(step),
            Err(error) => {
                println!("{step}: {error}");
                self.record(&format!("{step}: fails with {:?}", error.kind()));
            }
        }
    }

    /// As [`record`](Self::record), once the renewal thread has nothing left to release.
    async fn record_run(&self, step: &str, fence: &Fence<D::Db>) {
        fence.released().await;
        self.record(step);
    }

    /// Leaves out what was sent since the previous step.
    fn skip(&self) {
        self.tap.take();
    }

    /// Moves the database's clock.
    async fn advance(&self, time: Duration) {
        self.db.move_clock(&self.now, time.as_secs().cast_signed()).await;
    }

    /// The time by the database's clock.
    fn time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.now.load(SeqCst).cast_unsigned())
    }
}

type AnyJob<D> = Job<'static, <D as TestDb>::Db, (), anyhow::Error>;

/// How a job ends.
#[derive(Clone, Copy)]
enum End {
    Returns,
    Completes,
    Fails,
    GivesUp,
    Postpones,
}

impl End {
    fn job<D: Tapped>(self, lease: &str) -> AnyJob<D> {
        job(lease, move |ctx| Box::pin(self.reach::<D>(ctx)))
    }

    async fn reach<D: Tapped>(self, ctx: &FenceCtx<D::Db, Named>) -> anyhow::Result<()> {
        match self {
            Self::Returns => Ok(()),
            Self::Completes => ctx.complete(async |_| Ok(())).await,
            Self::Fails => anyhow::bail!("the bank is closed"),
            Self::GivesUp => Err(ctx.give_up(anyhow::anyhow!("no such account"))),
            Self::Postpones => Err(ctx.postpone(Duration::from_mins(10)).into()),
        }
    }
}

/// A job that holds its lease until the sender that it passes on is dropped.
fn held<D: Tapped>(lease: &str, end: End) -> (AnyJob<D>, oneshot::Receiver<oneshot::Sender<()>>) {
    let (started, has_started) = oneshot::channel();
    let waiting = end.job::<D>(lease).after(async move {
        let (go_on, wait) = oneshot::channel();
        started.send(go_on).unwrap();
        _ = wait.await;
    });
    (waiting, has_started)
}

fn lease(name: &str) -> LeaseName {
    LeaseName::new(name.to_owned()).unwrap()
}
