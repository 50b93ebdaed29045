//! Format 7 opens with all its rows, and keeps what jobs and operators decided about their work.
//! `fixtures/README.md` describes the rows.

use fence_runtime::{
    Admin, Backend, Error, ErrorKind, Fence, FenceCtx, RunError, Work,
    admin::{HistoryQuery, Selector, StatusQuery},
};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    servers::TestDb,
    stepper::within,
};
use jiff::Timestamp;
use sqlx::AssertSqlSafe;

use super::{
    assert_migrated,
    format_6::{unfinished, upgrade},
    lines, load,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_opens_whole,
    completed_work_is_not_repeated,
    postponed_work_resumes_in_its_first_attempt,
    given_up_work_runs_only_after_a_retry,
    more_attempts_continue_only_exhausted_work,
    cancelled_work_stays_cancelled,
}

/// The setting of the jobs that wrote the fixture.
pub(super) const MAX_ATTEMPTS: u32 = 2;

const UNFINISHED: [&str; 5] = [
    "exhausted bill 2023-01-01T00:00:00: 1 given_up after 2",
    "given_up bill 2023-01-01T00:00:00: 1 given_up after 1",
    "once:exhausted pay payout: 1 given_up after 2",
    "once:given_up pay payout: 1 given_up after 1",
    "once:postponed pay payout: 1 not_retried after 0",
];

/// A period that was given up has an entry of its own, without a schedule.
const STATUS: &str = "\
cancelled is overdue
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
completed is overdue
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
exhausted is given_up
  bill (0 0 1 1 * Europe/Berlin), attempts: 2
  failed: the bank's reply: ü
  after debit
  bill (no schedule), attempts: 2
  failed: the bank's reply: ü
  after debit
given_up is given_up
  bill (0 0 1 1 * Europe/Berlin), attempts: 1
  failed: refused
  after debit
  bill (no schedule), attempts: 1
  failed: refused
  after debit
once:cancelled is ok
once:completed is ok
once:exhausted is given_up
  pay (no schedule), attempts: 2
  failed: the bank's reply: ü
  after debit
once:given_up is given_up
  pay (no schedule), attempts: 1
  failed: refused
  after debit
once:postponed is overdue
  pay (no schedule), attempts: 0
  after debit
  continues at 2023-01-02 09:00
postponed is overdue
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
  after debit
  continues at 2023-01-02 09:00";

const HISTORY: &str = "\
cancelled 2023-01-01T00:00:00 at 09:00 failed: the bank's reply: ü
cancelled 2023-01-01T00:00:00 at 09:01 cancel: it's a test
completed 2023-01-01T00:00:00 at 09:00 succeeded
exhausted 2023-01-01T00:00:00 at 09:00 failed: the bank's reply: ü
exhausted 2023-01-01T00:00:00 at 09:10 failed: the bank's reply: ü
exhausted 2023-01-01T00:00:00 at 09:10 given_up: attempt 2 was the last one allowed
given_up 2023-01-01T00:00:00 at 09:00 failed: refused
given_up 2023-01-01T00:00:00 at 09:00 given_up: the job has asked for no retry
once:cancelled payout at 09:00 failed: the bank's reply: ü
once:cancelled payout at 09:01 cancel: it's a test
once:completed payout at 09:00 succeeded
once:exhausted payout at 09:00 failed: the bank's reply: ü
once:exhausted payout at 09:10 failed: the bank's reply: ü
once:exhausted payout at 09:10 given_up: attempt 2 was the last one allowed
once:given_up payout at 09:00 failed: refused
once:given_up payout at 09:00 given_up: the job has asked for no retry
once:postponed payout at 09:00 postponed
postponed 2023-01-01T00:00:00 at 09:00 postponed";

/// What the test has added to the fixture's units of work. Later periods depend on today's date.
pub(super) const NEW_EFFECTS: &str = "SELECT lease, step, debit_id FROM effects
    WHERE writer = 'test' AND work_key IN ('2023-01-01T00:00:00', 'payout') ORDER BY 1, 2";
const NO_EFFECTS: [&str; 0] = [];

pub(super) const BILLED_IN_2024: &str = "SELECT lease FROM effects
    WHERE work_key = '2024-01-01T00:00:00' AND step = 'done' ORDER BY 1";

async fn it_opens_whole<D: TestDb>(db: D) {
    let admin = open(&db).await.admin();
    assert_migrated(&db).await;
    assert_eq!(unfinished(&admin).await, UNFINISHED);
    let status = status(&admin).await;
    assert!(status == STATUS, "{status}");
    let history = history(&admin).await;
    assert!(history == HISTORY, "{history}");
}

async fn completed_work_is_not_repeated<D: TestDb>(db: D) {
    let fence = open(&db).await;
    run_due(&fence, &["completed"], MAX_ATTEMPTS).await;
    assert_eq!(lines(&db, NEW_EFFECTS).await, NO_EFFECTS);
    assert_eq!(lines(&db, BILLED_IN_2024).await, ["completed"]);
}

async fn postponed_work_resumes_in_its_first_attempt<D: TestDb>(db: D) {
    let fence = open(&db).await;
    run_due(&fence, &["postponed"], MAX_ATTEMPTS).await;
    let resumed = ["once:postponed done old", "postponed done old"];
    assert_eq!(lines(&db, NEW_EFFECTS).await, resumed);
    assert_eq!(db.int("SELECT max(attempt) FROM effects WHERE writer = 'test'").await, 1);
    assert_eq!(lines(&db, BILLED_IN_2024).await, ["postponed"]);
}

async fn given_up_work_runs_only_after_a_retry<D: TestDb>(db: D) {
    let fence = open(&db).await;
    let leases = ["exhausted", "given_up"];
    run_due(&fence, &leases, MAX_ATTEMPTS).await;
    assert_eq!(lines(&db, NEW_EFFECTS).await, NO_EFFECTS);
    assert_eq!(lines(&db, BILLED_IN_2024).await, leases);

    for lease in leases {
        let selector = Selector::all().search(lease);
        let retried = fence.admin().retry(&selector, "fixed", |_| ()).await.unwrap();
        assert_eq!(retried.requested, 2);
    }
    run_due(&fence, &leases, MAX_ATTEMPTS).await;
    let continued = [
        "exhausted done old",
        "given_up done old",
        "once:exhausted done old",
        "once:given_up done old",
    ];
    assert_eq!(lines(&db, NEW_EFFECTS).await, continued);
}

async fn more_attempts_continue_only_exhausted_work<D: TestDb>(db: D) {
    let fence = open(&db).await;
    run_due(&fence, &["cancelled", "exhausted", "given_up"], MAX_ATTEMPTS + 1).await;
    // A higher limit reopens only the latest period of a schedule, and 2023 is no longer that.
    assert_eq!(lines(&db, NEW_EFFECTS).await, ["once:exhausted done old"]);
}

async fn cancelled_work_stays_cancelled<D: TestDb>(db: D) {
    let fence = open(&db).await;
    fence.admin().retry(&Selector::all(), "fixed", |_| ()).await.unwrap();
    run_due(&fence, &["cancelled"], MAX_ATTEMPTS).await;
    match fence.run(pay("cancelled", MAX_ATTEMPTS)).await {
        Err(RunError::Fence(error)) => assert_eq!(error.kind(), ErrorKind::Cancelled),
        other => panic!("{other:?}"),
    }
    assert_eq!(lines(&db, NEW_EFFECTS).await, NO_EFFECTS);
    assert_eq!(lines(&db, BILLED_IN_2024).await, ["cancelled"]);

    // Only a retry with the lease and the key starts it, after its step.
    for (lease, key) in [("cancelled", "2023-01-01T00:00:00"), ("once:cancelled", "payout")] {
        let selector = Selector::all().lease(&lease.parse().unwrap()).key(key);
        fence.admin().retry(&selector, "needed after all", |_| ()).await.unwrap();
    }
    run_due(&fence, &["cancelled"], MAX_ATTEMPTS).await;
    let continued = ["cancelled done old", "once:cancelled done old"];
    assert_eq!(lines(&db, NEW_EFFECTS).await, continued);
}

async fn open<D: TestDb>(db: &D) -> Fence<D::Db> {
    load(db, 7).await;
    upgrade(db).await
}

pub(super) async fn status<DB: Backend>(admin: &Admin<DB>) -> String {
    let mut shown = Vec::new();
    for report in admin.status(&StatusQuery::new()).await.unwrap().leases {
        shown.push(format!("{} is {}", report.name, report.health));
        for job in report.jobs {
            let schedule = job.schedule.as_deref().unwrap_or("no schedule");
            shown.push(format!("  {} ({schedule}), attempts: {}", job.job, job.attempts));
            if let Some(error) = job.last_error {
                shown.push(format!("  {error}"));
            }
            if let Some(step) = job.last_step {
                shown.push(format!("  after {}", step.name));
            }
            if let Some(time) = job.next_retry {
                // A backoff has jitter, so its seconds differ between the files of a fixture.
                let time = Timestamp::try_from(time).unwrap().strftime("%F %R");
                shown.push(format!("  continues at {time}"));
            }
        }
    }
    shown.join("\n")
}

pub(super) async fn history<DB: Backend>(admin: &Admin<DB>) -> String {
    let mut shown = Vec::new();
    for entry in admin.history(&HistoryQuery::new().limit(100)).await.unwrap().entries {
        let key = entry.work_key.as_deref().unwrap_or("(no key)");
        let time = Timestamp::try_from(entry.started_at).unwrap().strftime("%R");
        let mut line = format!("{} {key} at {time} {}", entry.lease, entry.outcome);
        if let Some(detail) = entry.detail {
            line += &format!(": {detail}");
        }
        shown.push(line);
    }
    shown.sort();
    shown.join("\n")
}

/// Runs all due work of `bill` and `pay` for these names.
pub(super) async fn run_due<DB: Backend>(
    fence: &Fence<DB>,
    names: &[&'static str],
    max_attempts: u32,
) {
    let list = || async { Ok::<_, Error>(names.to_vec()) };
    let scheduler = fence
        .scheduler()
        .each(list, move |name| bill(name, max_attempts))
        .each(list, move |name| pay(name, max_attempts));
    let runs = within("the due work ends", scheduler.run_due()).await.unwrap();
    assert_eq!(runs.failed + runs.contended + runs.rejected, 0, "{runs:?}");
    fence.released().await;
}

fn bill<DB: Backend>(name: &str, max_attempts: u32) -> Job<'static, DB, (), Error> {
    let work = Work::cron("0 0 1 1 *", "Europe/Berlin").catch_up(100);
    with_effects(name).work(work.name("bill").max_attempts(max_attempts))
}

fn pay<DB: Backend>(name: &str, max_attempts: u32) -> Job<'static, DB, (), Error> {
    let work = Work::once("payout").name("pay").max_attempts(max_attempts);
    with_effects(&format!("once:{name}")).work(work)
}

/// The job that wrote the fixture, except that it succeeds and its step returns `new`, not `old`.
fn with_effects<DB: Backend>(lease: &str) -> Job<'static, DB, (), Error> {
    job(lease, |ctx: &FenceCtx<DB, _>| {
        Box::pin(async move {
            let lease = ctx.lease_name();
            let key = ctx.work_key().unwrap();
            let attempt = ctx.attempt().unwrap();
            let insert = |step: &str, debit_id: &str| {
                AssertSqlSafe(format!(
                    "INSERT INTO effects
                     VALUES ('{lease}', '{key}', '{step}', 'test', {attempt}, '{debit_id}')"
                ))
            };
            let debit = insert("debit", "new");
            let step = ctx.step("debit", async |tx| {
                tx.terminal(sqlx::query(debit)).await?;
                Ok::<_, Error>("new".to_owned())
            });
            let debit_id = step.await?;
            let done = insert("done", &debit_id);
            ctx.complete(async |tx| tx.terminal(sqlx::query(done)).await).await.map(drop)
        })
    })
}
