//! The checks of a recipe. Its job adds 1 to `counters.n`, and then calls [`after_takeover`].

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Backend, Fence, FenceCtx, FencedJob, fenced_job, testing};
use sqlx09::{ColumnIndex, Decode, Executor, Pool, Row, Type, migrate::Migrate};
use tokio::{sync::oneshot, time::timeout};

pub const WRITE: &str = "UPDATE counters SET n = n + 1";
const REOPEN_PERIOD: &str = "DELETE FROM fenced_job_done";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Lets the test pause the helper after its first write.
struct Script {
    paused: oneshot::Sender<()>,
    resume: oneshot::Receiver<()>,
    report: oneshot::Sender<[bool; 2]>,
}

static SCRIPT: Mutex<Option<Script>> = Mutex::new(None);

/// Runs `writes` after the takeover, in a task that outlives the job. It tries a write on a
/// connection that it holds, and then on one from the pool.
pub async fn after_takeover(writes: impl Future<Output = [bool; 2]> + Send + 'static) {
    let Some(script) = SCRIPT.lock().unwrap().take() else { return };
    let task = tokio::spawn(async move {
        script.paused.send(()).unwrap();
        script.resume.await.unwrap();
        script.report.send(writes.await).unwrap();
    });
    task.await.unwrap();
}

#[fenced_job(lease = "accounts:trials", fenced_pool = true)]
async fn successor<DB: Backend>(_ctx: &FenceCtx<DB>) -> anyhow::Result<()> {
    Ok(())
}

/// The test's own connections to its database.
pub struct Observer<DB: Backend>(Pool<DB>);

impl<DB: Backend> Observer<DB>
where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
    for<'r> i64: Decode<'r, DB> + Type<DB>,
    usize: ColumnIndex<DB::Row>,
    DB::Connection: Migrate,
{
    pub async fn new(url: &str) -> Self {
        let pool = Pool::connect_lazy(url).unwrap();
        pool.execute("CREATE TABLE counters (n bigint)").await.unwrap();
        pool.execute("INSERT INTO counters VALUES (0)").await.unwrap();
        Self(pool)
    }

    async fn count(&self) -> i64 {
        self.0.fetch_one("SELECT n FROM counters").await.unwrap().get(0)
    }

    async fn fence(&self) -> Fence<DB> {
        let builder = Fence::builder(self.0.clone());
        builder.isolation(fence_runtime::Isolation::ReadCommitted).migrate().build().await.unwrap()
    }

    /// Checks that the printed `start` runs the job, and logs no warning.
    pub async fn assert_starts(&self, start: impl Future<Output = anyhow::Result<Fence<DB>>>) {
        let log = Arc::new(Log::default());
        let level = tracing_subscriber::filter::LevelFilter::WARN;
        tracing_subscriber::fmt().with_max_level(level).with_writer(log.clone()).init();
        let fence = start.await.unwrap();
        let written = async {
            while self.count().await == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, written).await.unwrap();
        assert!(fence.shutdown(TIMEOUT).await.is_empty());
        let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        // A slow machine makes sqlx log slow statements, and a start can cross a period's end.
        let mut warnings = log.lines().filter(|line| line.contains("fence_runtime"));
        assert!(warnings.all(|line| line.contains("occurrence skipped")), "{log}");
    }

    /// Checks a job with the test kit, and through a takeover.
    pub async fn assert_fenced<J>(&self, job: impl Fn() -> J)
    where
        J: FencedJob<Db = DB, Output = (), Error = anyhow::Error> + 'static,
    {
        let fence = self.fence().await;
        self.0.execute(REOPEN_PERIOD).await.unwrap();
        testing::assert_fenced(&fence, async || Ok(()), &job).await;

        self.0.execute(REOPEN_PERIOD).await.unwrap();
        let before = self.count().await;
        let (paused, is_paused) = oneshot::channel();
        let (resumed, resume) = oneshot::channel();
        let (report, reported) = oneshot::channel();
        *SCRIPT.lock().unwrap() = Some(Script { paused, resume, report });
        let stale = fence.start(job()).await.unwrap();
        timeout(TIMEOUT, is_paused).await.unwrap().unwrap();
        let expire = match DB::NAME {
            "MySQL" => "UPDATE fenced_job_leases SET leased_until = 0",
            _ => "UPDATE fenced_job_leases SET leased_until = '2000-01-01'",
        };
        self.0.execute(expire).await.unwrap();
        self.fence().await.run(successor()).await.unwrap();
        resumed.send(()).unwrap();
        assert_eq!(timeout(TIMEOUT, reported).await.unwrap().unwrap(), [false, false]);
        assert!(stale.await.unwrap_err().is_lost());
        assert_eq!(self.count().await, before + 1);
    }
}

#[derive(Default)]
struct Log(Mutex<Vec<u8>>);

impl io::Write for &Log {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(text)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
