//! A replica that `handover` controls through standard input. `.ci/compat` compiles it against the
//! releases of formats 5 and 6, the last release and the working tree. Features select their API.
//!
//! Usage: `service URL`

mod clock;
mod job;
#[path = "../protocol.rs"]
mod protocol;

use std::{
    future::ready,
    sync::{Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use fence_runtime::{Admin, Backend, Fence, LeaseName, Scheduler, admin::StatusQuery};
#[cfg(feature = "format-6")]
use fence_runtime::{
    Stepped,
    admin::{Selector, UnfinishedQuery},
};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, ColumnIndex, Decode, Executor, PgPool, Pool, Row, migrate::Migrate};
use tokio::task::{JoinHandle, LocalSet, spawn_blocking, spawn_local};

use crate::{
    job::runnable,
    protocol::{Action, Command, Job, Kind},
};

/// Shows which build has written a row. The last release is 10 and the working tree 11, whatever
/// their formats.
const FORMAT: u8 = cfg_select! {
    feature = "tree" => 11,
    feature = "release" => 10,
    feature = "format-6" => 6,
    _ => 5,
};
const TIMEOUT: Duration = Duration::from_secs(60);
const REASON: &str = "it's a test";

static JOBS: Mutex<Vec<Job>> = Mutex::new(Vec::new());

fn jobs(filter: fn(&Job) -> bool) -> Vec<Job> {
    JOBS.lock().unwrap().iter().filter(|job| filter(job)).cloned().collect()
}

/// A list may have only one schedule for each lease.
fn scheduler<DB: Backend>(fence: &Fence<DB>) -> Scheduler<'static, DB> {
    let lists: [fn(&Job) -> bool; 3] = [
        |job| matches!(job.kind, Kind::Cron(_) | Kind::EveryHours(_)) && job.name != "report",
        |job| job.name == "report",
        |job| matches!(job.kind, Kind::Once(_)),
    ];
    let mut scheduler = fence.scheduler().concurrency(1).reload_interval(Duration::ZERO);
    for list in lists {
        scheduler = scheduler.each(move || ready(anyhow::Ok(jobs(list))), runnable);
    }
    scheduler.poll_interval(Duration::from_millis(50))
}

struct Replica<DB: Backend> {
    fence: Fence<DB>,
    /// The scheduler between two commands.
    #[cfg(feature = "release")]
    idle: Option<Stepped<'static>>,
    #[cfg(feature = "release")]
    working: Option<JoinHandle<Stepped<'static>>>,
    #[cfg(not(feature = "release"))]
    idle: Option<Stepped<'static, DB>>,
    #[cfg(not(feature = "release"))]
    working: Option<JoinHandle<Stepped<'static, DB>>>,
}

/// Format 5 has no stepped scheduler, so this calls `run` instead.
#[cfg(not(feature = "format-6"))]
struct Stepped<'a, DB: Backend>(Fence<DB>, std::marker::PhantomData<&'a ()>);

#[cfg(not(feature = "format-6"))]
impl<DB: Backend> Stepped<'_, DB> {
    async fn step(&mut self) {
        for job in jobs(|job| job.kind != Kind::Continuous) {
            while self.0.run(runnable(job.clone())).await.is_ok() {}
        }
    }
}

impl<DB: Backend> Replica<DB> {
    fn start_work(&mut self) {
        let fence = &self.fence;
        #[cfg(feature = "format-6")]
        let new = || scheduler(fence).stepped();
        #[cfg(not(feature = "format-6"))]
        let new = || Stepped(fence.clone(), std::marker::PhantomData);
        let mut stepped = self.idle.take().unwrap_or_else(new);
        self.working = Some(spawn_local(async move {
            stepped.step().await;
            stepped
        }));
    }

    async fn await_work(&mut self) -> Result<Value> {
        tokio::select! {
            stepped = self.working.as_mut().context("nothing is running")? => {
                (self.idle, self.working) = (Some(stepped?), None);
                Ok(json!("idle"))
            }
            () = job::HOLDING.notified() => Ok(json!("holding")),
        }
    }

    fn serve(&self) {
        let scheduler = scheduler(&self.fence).reload_interval(TIMEOUT);
        #[cfg(feature = "format-6")]
        let scheduler = (jobs(|job| job.kind == Kind::Continuous).into_iter())
            .fold(scheduler, |it, job| it.continuous(move || runnable(job.clone())));
        spawn_local(scheduler.run());
    }

    async fn execute(&mut self, command: Command) -> Result<Value> {
        let admin = self.fence.admin();
        Ok(match command {
            Command::Work => {
                self.start_work();
                let reply = self.await_work().await?;
                if self.working.is_none() {
                    self.fence.released().await;
                }
                reply
            }
            Command::Release => {
                job::RELEASED.notify_one();
                self.await_work().await?
            }
            Command::Run(job) => {
                let ended = self.fence.run(runnable(job)).await;
                self.fence.released().await;
                json!(ended.map_or_else(|error| error.to_string(), |()| "ok".into()))
            }
            Command::Serve => {
                self.serve();
                Value::Null
            }
            Command::Stop => json!(self.fence.shutdown(TIMEOUT).await.len()),
            Command::Status => json!(admin.status(&StatusQuery::new().limit(1000)).await?.leases),
            Command::Act(lease, action) => act(&admin, &LeaseName::new(lease)?, action).await?,
            #[cfg(feature = "format-6")]
            Command::Unfinished => {
                json!(admin.unfinished(&UnfinishedQuery::new().limit(1000)).await?.work)
            }
            #[cfg(feature = "format-6")]
            Command::RetireName(job) => {
                json!(admin.retire_selected(&Selector::all().job(job), REASON, |_| ()).await?)
            }
            #[cfg(feature = "release")]
            Command::Migrations => json!(fence_runtime::migrate::steps::<DB>(None, "")?.len()),
            _ => bail!("format {FORMAT} lacks {command:?}"),
        })
    }
}

async fn act<DB: Backend>(admin: &Admin<DB>, lease: &LeaseName, action: Action) -> Result<Value> {
    Ok(match action {
        Action::Pause => json!(admin.pause(lease, REASON).await?),
        Action::Resume => json!(admin.resume(lease, REASON).await?),
        Action::Retire => json!(admin.retire(lease, None, REASON).await?),
        Action::RetireJob(job) => json!(admin.retire(lease, Some(&job), REASON).await?),
        Action::Trigger { job } => json!(admin.trigger(lease, job.as_deref(), REASON).await?),
        Action::Rerun { job, key } => {
            json!(admin.rerun(lease, job.as_deref(), &key, REASON).await?)
        }
        #[cfg(feature = "format-6")]
        Action::Retry { key } => {
            json!(admin.retry(&Selector::all().lease(lease).key(key), REASON, |_| ()).await?)
        }
        #[cfg(feature = "format-6")]
        Action::Dismiss { key } => json!(admin.dismiss(lease, None, Some(&key), REASON).await?),
        #[cfg(feature = "release")]
        Action::Cancel { key } => {
            json!(admin.cancel(&Selector::all().lease(lease).key(key), TIMEOUT, REASON).await?)
        }
        #[cfg(not(feature = "release"))]
        _ => bail!("format {FORMAT} lacks {action:?}"),
    })
}

/// Ends with standard input.
async fn serve<DB>(pool: Pool<DB>) -> Result<()>
where
    DB: Backend<Connection: Migrate>,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
    for<'r> String: Decode<'r, DB>,
    usize: ColumnIndex<DB::Row>,
{
    let mut replica = None;
    let mut execute = async |command| match command {
        Command::Clock(now) => Ok(json!(clock::NOW.swap(now, SeqCst))),
        Command::List(jobs) => {
            *JOBS.lock().unwrap() = jobs;
            Ok(Value::Null)
        }
        Command::Sql(sql) => {
            let rows = pool.fetch_all(AssertSqlSafe(sql)).await?;
            let texts = |row: &DB::Row| -> Vec<Option<String>> {
                (0..row.len()).map(|at| row.get_unchecked(at)).collect()
            };
            Ok(json!(Vec::from_iter(rows.iter().map(texts))))
        }
        Command::Start { migrate } => {
            let builder = Fence::builder(pool.clone()).holder(format!("format {FORMAT}"));
            #[cfg(feature = "release")]
            let builder = builder.isolation(fence_runtime::Isolation::ReadCommitted);
            let builder = builder.response_timeout(TIMEOUT).fenced_connections(2);
            let builder = builder.history(Duration::from_hours(24 * 365 * 100));
            let fence = if migrate { builder.migrate() } else { builder }.build().await?;
            replica = Some(Replica { fence, idle: None, working: None });
            Ok(Value::Null)
        }
        _ => replica.as_mut().context("send `Start` first")?.execute(command).await,
    };
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let command = serde_json::from_str(&line?)?;
        let reply = tokio::time::timeout(TIMEOUT * 2, execute(command)).await?;
        println!("{}", json!(reply.map_err(|error| format!("{error:#}"))));
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let url = std::env::args().nth(1).context("usage: service URL")?;
    let serve = async {
        match url.split(':').next() {
            Some("sqlite") => serve(clock::sqlite(&url)?).await,
            Some("mysql" | "mariadb") => serve(clock::mysql(&url).await?).await,
            _ => serve(PgPool::connect_lazy(&url)?).await,
        }
    };
    LocalSet::new().run_until(serve).await
}
