//! Format 6 opens with all its rows, and a scheduler continues its work.
//! `fixtures/README.md` describes the rows.

use std::time::Duration;

use fence_runtime::{
    Admin, Backend, Error, Fence, FenceCtx, Scheduler, Work,
    admin::{HistoryQuery, StatusQuery, UnfinishedQuery},
};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    servers::TestDb,
    stepper::{LIMIT, within},
};
use sqlx::AssertSqlSafe;

use super::{assert_migrated, builder, lines, load};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_opens_whole,
    a_scheduler_continues_it,
    run_due_continues_it,
}

pub(super) const UNFINISHED: [&str; 6] = [
    "given_up bill 2023-01-01T00:00:00: 1 given_up after 2",
    "once:failed pay payout: 1 not_retried after 1",
    "once:given_up pay payout: 1 given_up after 2",
    "range bill 2022-12-20T10:00:00Z/PT1H: 187 missed after 0",
    "range bill 2023-01-01T09:00:00Z/PT1H: 1 retired after 0",
    "retried bill 2023-01-01T00:00:00: 1 given_up after 2",
];

const RETRIED: &str = "SELECT lease, work_key, attempt FROM effects
                       WHERE format = 7 AND attempt > 1 ORDER BY lease";
/// The leases whose schedule has not caught up.
const BEHIND: &str = "SELECT lease FROM effects WHERE step = 'done' AND job <> 'pay'
                      GROUP BY lease HAVING max(work_key) < '2026' ORDER BY 1";
/// Those of them that are retired, or that the scheduler does not list.
const STOPPED: [&str; 3] = ["range", "report", "retired"];

pub(super) async fn upgrade<D: TestDb>(db: &D) -> Fence<D::Db> {
    let builder = builder(db).response_timeout(LIMIT).default_ttl(Duration::from_hours(1));
    builder.migrate().build().await.unwrap()
}

pub(super) async fn unfinished<DB: Backend>(admin: &Admin<DB>) -> Vec<String> {
    let work = admin.unfinished(&UnfinishedQuery::new()).await.unwrap().work;
    Vec::from_iter(work.iter().map(|it| {
        let (key, count, cause, attempts) = (&it.work_key, it.count, it.cause, it.attempts);
        format!("{} {} {key}: {count} {cause} after {attempts}", it.lease, it.job)
    }))
}

/// The rows of the old tables, which the import must leave as they are.
pub(super) async fn old_rows<D: TestDb>(db: &D) -> Vec<String> {
    let mut rows = lines(db, "SELECT * FROM fenced_job_state ORDER BY 1, 2, 3").await;
    rows.extend(lines(db, "SELECT * FROM fenced_job_requests ORDER BY 1").await);
    rows
}

async fn it_opens_whole<D: TestDb>(db: D) {
    load(&db, 6).await;
    let frozen = old_rows(&db).await;
    let admin = upgrade(&db).await.admin();
    assert_migrated(&db).await;
    assert_eq!(old_rows(&db).await, frozen);
    assert_eq!(unfinished(&admin).await, UNFINISHED);
    assert_eq!(admin.history(&HistoryQuery::new().limit(100)).await.unwrap().entries.len(), 54);

    let mut shown = Vec::new();
    for report in admin.status(&StatusQuery::new()).await.unwrap().leases {
        shown.push(format!("{} is {}", report.name, report.health));
        for job in report.jobs.into_iter().filter(|it| it.schedule.is_some()) {
            let schedule = job.schedule.unwrap();
            shown.push(format!("  {} ({})", job.job, schedule.split(':').next().unwrap()));
            shown.extend(job.obstacle.map(|it| format!("  {it}")));
            shown.extend(job.last_error.map(|it| format!("  attempt {} {it}", job.attempts)));
            shown.extend(job.last_step.map(|it| format!("  after {}", it.name)));
            shown.extend(job.requests.iter().map(|it| format!("  {}: {}", it.kind, it.reason)));
        }
    }
    let expected = "\
crashed is overdue
  bill (0 0 1 1 * Europe/Berlin)
  attempt 1 lost
  after debit
dismissed is overdue
  bill (0 0 1 1 * Europe/Berlin)
edited is overdue
  bill (0 0 1 7 * Europe/Berlin)
failed is overdue
  bill (0 0 1 1 * Europe/Berlin)
  attempt 1 failed: the bank's reply: ü
  after debit
given_up is given_up
  bill (0 0 1 1 * Europe/Berlin)
  attempt 2 failed: the bank's reply: ü
  after debit
left is ok
  bill (0 0 1 1 * Europe/Berlin)
  retired
once:dismissed is ok
once:failed is overdue
once:given_up is given_up
range is given_up
  bill (every 1h)
  retired
rejected is overdue
  bill (invalid)
  rejected
relay is overdue
  relay (continuous)
  attempt 1 failed: the bank's reply: ü
renamed is overdue
  charge (0 0 1 1 * Europe/Berlin)
report is overdue
  report (0 0 1 1 * Europe/Berlin)
  trigger: it's a test
rerun is overdue
  bill (0 0 1 1 * Europe/Berlin)
  rerun: it's a test
retired is ok
  bill (0 0 1 1 * Europe/Berlin)
  retired
retried is given_up
  bill (0 0 1 1 * Europe/Berlin)
  attempt 2 failed: the bank's reply: ü
  after debit
  retry: it's a test";
    let shown = shown.join("\n");
    assert!(shown == expected, "{shown}");
}

/// `renamed` is rolled back to its first name.
fn scheduler<DB: Backend>(fence: &Fence<DB>) -> Scheduler<'static, DB> {
    const YEARLY: [&str; 11] = [
        "crashed",
        "dismissed",
        "edited",
        "failed",
        "given_up",
        "left",
        "rejected",
        "renamed",
        "rerun",
        "retired",
        "retried",
    ];
    const ONCE: [&str; 3] = ["once:dismissed", "once:failed", "once:given_up"];
    let scheduler = fence.scheduler().each(|| async { Ok::<_, Error>(YEARLY) }, bill);
    scheduler.each(|| async { Ok::<_, Error>(ONCE) }, pay)
}

async fn a_scheduler_continues_it<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let mut scheduler = scheduler(&fence).stepped();
    let requests = "SELECT count(request_id) FROM fenced_job_work WHERE lease_name <> 'report'";
    within("the scheduler catches up", async {
        while db.int(requests).await > 0
            || lines(&db, BEHIND).await.len() > STOPPED.len()
            || lines(&db, RETRIED).await.len() < 4
        {
            scheduler.step().await;
        }
    })
    .await;
    assert_continued(&db, &fence).await;
}

/// The requests of `rerun` and `retried` compete with their schedules for the lease.
async fn run_due_continues_it<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let runs = within("it ends", scheduler(&fence).run_due()).await.unwrap();
    assert_eq!((runs.contended, runs.rejected), (0, 0), "{runs:?}");
    assert_continued(&db, &fence).await;
}

async fn assert_continued<D: TestDb>(db: &D, fence: &Fence<D::Db>) {
    let repeated = "SELECT lease, work_key, step FROM effects
                    GROUP BY lease, work_key, step HAVING count(*) > 1 ORDER BY 3";
    let rerun = ["rerun 2021-01-01T00:00:00 debit", "rerun 2021-01-01T00:00:00 done"];
    assert_eq!(lines(db, repeated).await, rerun);
    let expected = [
        "crashed 2023-01-01T00:00:00 2",
        "failed 2023-01-01T00:00:00 2",
        "once:failed payout 2",
        "retried 2023-01-01T00:00:00 3",
    ];
    assert_eq!(lines(db, RETRIED).await, expected);
    let after_a_gap = "SELECT DISTINCT lease, work_key FROM effects e
        WHERE format = 7 AND period_start > 1600000000 AND NOT EXISTS (SELECT 1 FROM effects
            WHERE lease = e.lease AND step = 'done' AND period_end = e.period_start) ORDER BY 1";
    let gaps = ["dismissed 2024-01-01T00:00:00", "given_up 2024-01-01T00:00:00"];
    assert_eq!(lines(db, after_a_gap).await, gaps);
    assert_eq!(lines(db, BEHIND).await, STOPPED);
    assert_eq!(
        db.int("SELECT count(*) FROM effects WHERE lease LIKE 'once:%' AND format = 7").await,
        1
    );
    assert_eq!(unfinished(&fence.admin()).await, [0, 2, 3, 4].map(|at| UNFINISHED[at]));
}

/// Runs `failed` until nothing is due. Its retry comes after the periods that have had no attempt.
pub(super) async fn catch_up<DB: Backend>(fence: &Fence<DB>) {
    loop {
        if let Err(error) = fence.run(bill("failed")).await {
            return assert!(error.is_skipped(), "{error}");
        }
    }
}

pub(super) fn bill<DB: Backend>(lease: &str) -> Job<'static, DB, (), Error> {
    let work =
        Work::cron(if lease == "edited" { "0 0 1 7 *" } else { "0 0 1 1 *" }, "Europe/Berlin");
    with_effects(lease, "bill", work.catch_up(100))
}

fn pay<DB: Backend>(lease: &str) -> Job<'static, DB, (), Error> {
    with_effects(lease, "pay", Work::once("payout"))
}

/// The job that wrote the fixture.
fn with_effects<DB: Backend>(
    lease: &str,
    name: &'static str,
    work: Work,
) -> Job<'static, DB, (), Error> {
    let job = job(lease, move |ctx: &FenceCtx<DB, _>| {
        Box::pin(async move {
            let seconds = |time| jiff::Timestamp::try_from(time).unwrap().as_second();
            let [start, end] =
                ctx.period().map_or([0; 2], |it| [it.previous(), it.at()].map(seconds));
            let (lease, key) = (ctx.lease_name(), ctx.work_key().unwrap());
            let attempt = ctx.attempt().unwrap();
            let [debit, done] = ["debit", "done"].map(|step| {
                AssertSqlSafe(format!(
                    "INSERT INTO effects
                     VALUES ('{lease}', '{name}', '{key}', '{step}', 7, {attempt}, {start}, {end})"
                ))
            });
            ctx.step("debit", async |tx| tx.terminal(sqlx::query(debit)).await.map(drop)).await?;
            ctx.complete(async |tx| tx.terminal(sqlx::query(done)).await).await.map(drop)
        })
    });
    job.work(work.name(name).max_attempts(2))
}
