//! Dismissed work that has committed steps, and commands that get a job's former name.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use fence_runtime::{ErrorKind, Fence, RunError, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job, token_of},
    parked::HOUR,
    servers::TestDb,
};

use crate::support::fence;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_retry_with_its_key_continues_dismissed_work,
    a_rerun_of_a_dismissed_period_must_be_afresh,
    once_work_is_rerun_afresh,
    running_work_is_not_rerun_afresh,
    a_retry_by_a_former_name_names_the_job_that_runs,
    retiring_a_former_name_changes_nothing,
    resume_names_the_former_name_that_is_paused,
}

const YEAR: Duration = Duration::from_hours(365 * 24);
const DEBITS: &str = "SELECT count(*) FROM debits";
const RECORDS: &str = "SELECT count(*) FROM fenced_job_steps";
const PENDING: &str = "SELECT count(request_id) FROM fenced_job_work";
const STATE: &str = "SELECT state FROM fenced_job_work";

/// Due at once, and then not for half a year.
fn yearly() -> Work {
    static OFFSET: std::sync::LazyLock<u64> = std::sync::LazyLock::new(|| {
        (SystemTime::UNIX_EPOCH.elapsed().unwrap() + YEAR / 2).as_secs() % YEAR.as_secs()
    });
    Work::every(YEAR, Duration::from_secs(*OFFSET))
}

/// A job that commits a debit, and then fails until the bank is open.
struct Payout<D: TestDb> {
    service: Fence<D::Db>,
    work: Work,
    is_open: Arc<AtomicBool>,
}

impl<D: TestDb> Payout<D> {
    /// Fails once and is dismissed. Also returns the work key.
    async fn dismissed(db: &D, work: Work) -> (Self, String) {
        db.sql("CREATE TABLE debits (cents int)").await;
        let work = work.name("pay_out").max_attempts(1);
        let payout = Self { service: db.fence().await, work, is_open: Arc::default() };
        payout.settle().await;
        let key = db.text("SELECT work_key FROM fenced_job_work").await.unwrap();
        fence(db.url(), "dismiss payout -m why", 4).has(&["their records are kept"]);
        fence(db.url(), "dismiss payout -y -m why", 0).has(&["Dismissed 1 unit"]);
        payout.is_open.store(true, SeqCst);

        // Neither the service nor a command without the key starts it.
        fence(db.url(), "retry payout -y -m why", 0).has(&["Nothing changed"]);
        payout.settle().await;
        match payout.service.run(payout.job()).await.unwrap_err() {
            RunError::Fence(error) if key == "pay" => {
                let names_both =
                    ["retry", "--afresh"].iter().all(|it| error.to_string().contains(it));
                assert!(error.kind() == ErrorKind::Config && names_both, "{error}");
            }
            // A schedule has moved on from its dismissed period.
            error => assert!(key != "pay" && matches!(error, RunError::NotDue(_)), "{error:?}"),
        }
        assert_eq!(db.text(STATE).await.as_deref(), Some("dismissed"));
        assert_eq!((db.int(DEBITS).await, db.int(RECORDS).await), (1, 1));
        fence(db.url(), "status --check", 0);
        (payout, key)
    }

    fn job(&self) -> Job<'static, D::Db, (), anyhow::Error> {
        let is_open = self.is_open.load(SeqCst);
        let job = job("payout", move |ctx| {
            Box::pin(async move {
                let debit = sqlx::query("INSERT INTO debits VALUES (2500)");
                ctx.step("debit", async |tx| tx.terminal(debit).await.map(drop)).await?;
                anyhow::ensure!(is_open, "the bank is closed");
                Ok(())
            })
        });
        job.ttl(HOUR).work(self.work.clone())
    }

    /// A new scheduler runs all that is due or requested.
    async fn settle(&self) {
        let list = self.service.scheduler().each(async || anyhow::Ok([()]), |()| self.job());
        list.stepped().step().await;
        self.service.released().await;
    }

    async fn assert_finishes(&self, db: &D, debits: i64) {
        self.settle().await;
        let left = format!("SELECT ({RECORDS}) + count(*) FROM fenced_job_work");
        assert_eq!((db.int(DEBITS).await, db.int(left).await), (debits, 0));
        assert!(self.service.run(self.job()).await.unwrap_err().is_done());
        fence(db.url(), "status --check", 0);
    }
}

async fn a_retry_with_its_key_continues_dismissed_work<D: TestDb>(db: D) {
    for (db, work) in [(db.another().await, Work::once("pay")), (db, yearly())] {
        let (payout, key) = Payout::dismissed(&db, work).await;
        let vague = format!("retry payout --key {} -y -m why", &key[..2]);
        for vague in [vague, format!("retry --all --key {key} -y -m why")] {
            crate::support::command(db.url(), &vague).output().unwrap();
        }
        let retry = format!("retry payout --key {key} -m why");
        fence(db.url(), &retry, 4).has(&["dismissed or cancelled", "This retries 1 unit"]);
        assert_eq!(db.int(PENDING).await, 0);
        fence(db.url(), &format!("{retry} -y"), 0).has(&["Requested a retry of 1 unit"]);
        payout.assert_finishes(&db, 1).await;
    }
}

async fn a_rerun_of_a_dismissed_period_must_be_afresh<D: TestDb>(db: D) {
    let (payout, key) = Payout::dismissed(&db, yearly()).await;
    let rerun = format!("rerun payout {} -m refunded", &key[..10]);
    fence(db.url(), &format!("{rerun} -y"), 2).has(&["dismissed", "retry", "--afresh"]);
    fence(db.url(), &format!("{rerun} --afresh"), 4).has(&[&key, "deletes the step records"]);
    assert_eq!((db.int(PENDING).await, db.int(RECORDS).await), (0, 1));
    let shown = ["writes must be undone", "Requested a rerun of pay_out", "is in its list"];
    fence(db.url(), &format!("{rerun} --afresh -y"), 0).has(&shown);
    assert_eq!((db.int(PENDING).await, db.int(RECORDS).await), (1, 0));
    payout.assert_finishes(&db, 2).await;
}

async fn once_work_is_rerun_afresh<D: TestDb>(db: D) {
    let (payout, _) = Payout::dismissed(&db, Work::once("pay")).await;
    fence(db.url(), "rerun payout pay -y -m refunded", 2).has(&["is dismissed", "fence retry"]);
    fence(db.url(), "rerun payout pa --afresh -y -m refunded", 2);
    assert_eq!((db.int(PENDING).await, db.int(RECORDS).await), (0, 1));
    fence(db.url(), "rerun payout pay --afresh -y -m refunded", 0).has(&["the bank is closed"]);
    payout.assert_finishes(&db, 2).await;
}

async fn running_work_is_not_rerun_afresh<D: TestDb>(db: D) {
    let waits = job::<D::Db, (), anyhow::Error>("payout", |ctx| {
        Box::pin(async {
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            std::future::pending().await
        })
    });
    let _run = db.fence().await.start(waits.ttl(HOUR).work(Work::once("pay"))).await.unwrap();
    eventually("the step is recorded", async || db.int(RECORDS).await == 1).await;
    fence(db.url(), "rerun payout pay --afresh -y -m refunded", 2).has(&["running"]);
    assert_eq!((db.int(PENDING).await, db.int(RECORDS).await), (0, 1));
}

/// Runs a required job under a name, in a process of its own. It has missed one period.
async fn deploy<D: TestDb>(db: &D, name: &str) {
    let work = yearly().name(name).required(true).starts(SystemTime::now() - 2 * YEAR);
    let service = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    service.scheduler().job(|| token_of("tenant").work(work.clone())).stepped().step().await;
    service.released().await;
}

async fn rename<D: TestDb>(db: &D) {
    fence(db.url(), "migrate", 0);
    deploy(db, "bill").await;
    deploy(db, "charge").await;
    assert_eq!(fence(db.url(), "jobs --json", 0).each("jobs", "job"), ["charge"]);
}

async fn a_retry_by_a_former_name_names_the_job_that_runs<D: TestDb>(db: D) {
    rename(&db).await;
    let note = "the job that will run is charge";
    fence(db.url(), "retry --job bill -m why", 4).has(&[note, "This retries 1 unit"]);
    fence(db.url(), "retry --job charge -m why", 4).lacks(note);
    fence(db.url(), "retry --job bill -y -m why", 0).has(&[note, "Requested a retry of 1 unit"]);
    deploy(&db, "charge").await;
    let runs = fence(db.url(), "history --outcome succeeded --json", 0);
    assert_eq!(runs.each("entries", "job"), ["charge", "bill"]);
    fence(db.url(), "status --check", 0);
}

async fn retiring_a_former_name_changes_nothing<D: TestDb>(db: D) {
    rename(&db).await;
    fence(db.url(), "retry --job charge -y -m why", 0);
    let stored = async || {
        let mut rows = Vec::new();
        for table in ["schedules", "names", "spans", "work"] {
            rows.push(db.sql(format!("SELECT * FROM fenced_job_{table}")).await.values);
        }
        rows
    };
    let before = stored().await;
    for command in ["retire --job bill -y -m renamed", "retire tenant --job bill -m renamed"] {
        fence(db.url(), command, 0).has(&["Nothing changed", "charge"]);
    }
    // The command stops before it calls these.
    let (admin, lease) = (db.fence().await.admin(), "tenant".parse().unwrap());
    admin.retire(&lease, Some("bill"), "renamed").await.unwrap();
    let selector = fence_runtime::admin::Selector::all().job("bill");
    assert_eq!(admin.retire_selected(&selector, "renamed", |_| ()).await.unwrap(), 0);
    assert_eq!(stored().await, before);
    assert_eq!(db.int(PENDING).await, 1);
}

async fn resume_names_the_former_name_that_is_paused<D: TestDb>(db: D) {
    rename(&db).await;
    for name in ["another --force", "bill"] {
        fence(db.url(), &format!("pause --job {name} -m why"), 0);
    }
    fence(db.url(), "resume --job charge -m why", 0).has(&["`fence resume --job bill -m REASON`"]);
    fence(db.url(), "resume --job bill -m why", 0).lacks("warning");
}
