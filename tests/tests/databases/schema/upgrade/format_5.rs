//! Format 5 opens with all its rows, and a scheduler continues its work.
//! `fixtures/README.md` describes the rows.

use std::time::Duration;

use fence_runtime::{
    Admin, Backend, Error, Fence, FenceCtx, LeaseName, Protect, RunError, Work,
    admin::{HistoryOutcome, HistoryQuery, StatusQuery},
    fenced_job,
};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job, token_of},
    servers::TestDb,
    stepper::LIMIT,
};
use jiff::Timestamp;
use sqlx::AssertSqlSafe;

use super::{assert_continues, assert_migrated, builder, lines, load};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_continues_after_migrating,
}

/// Each is named after its state in the fixture.
const TENANTS: [&str; 5] = ["failed", "given_up", "open", "requested", "succeeded"];

async fn it_continues_after_migrating<D: TestDb>(db: D) {
    let db = &db;
    load(db, 5).await;
    let frozen = rows(db).await;
    let builder = builder(db).migrate().protect(Protect::table("invoices").lease("bill:{tenant}"));
    let builder = builder.response_timeout(LIMIT).default_ttl(Duration::from_hours(1));
    let fence = builder.history(Duration::from_hours(24)).build().await.unwrap();
    assert_migrated(db).await;
    assert_eq!(rows(db).await, frozen);
    assert_status(&fence.admin()).await;
    assert_history(&fence.admin()).await;

    assert_continues(db, &fence, 5).await;
    let older = fence.run(token_of("plan").generation(6)).await;
    assert!(matches!(&older, Err(RunError::Superseded(by)) if by.highest == 7), "{older:?}");
    assert_eq!(fence.run(export()).await.unwrap(), Some(2));
    assert_scheduler_continues(db, &fence).await;

    let insert = "INSERT INTO invoices (tenant) VALUES ('open')";
    for write in [insert, "UPDATE invoices SET attempt = 0", "DELETE FROM invoices"] {
        let error = db.try_sql(write).await.unwrap_err();
        assert!(error.message.contains("needs a fenced transaction"), "{error:?}");
    }
}

async fn rows<D: TestDb>(db: &D) -> Vec<String> {
    let mut rows = Vec::new();
    for table in ["leases", "receipts", "done", "generations", "state", "requests", "history"] {
        rows.extend(lines(db, &format!("SELECT * FROM fenced_job_{table} ORDER BY 1, 2, 3")).await);
    }
    rows
}

async fn assert_status<DB: Backend>(admin: &Admin<DB>) {
    let mut shown = Vec::new();
    for report in admin.status(&StatusQuery::new()).await.unwrap().leases {
        let token = report.lease.unwrap().fence_token;
        shown.push(format!("{} is {} at token {token}", report.name, report.health));
        for job in report.jobs {
            let (key, schedule) = (job.work_key.unwrap(), job.schedule.unwrap_or("once".into()));
            shown.push(format!("  {} ({schedule}) {key}", job.job));
            shown.extend(job.last_error.map(|it| format!("  attempt {} {it}", job.attempts)));
            shown.extend((job.backlog > 0).then(|| format!("  backlog {}", job.backlog)));
            shown.extend(job.skipped.map(|key| format!("  skipped {key}")));
            shown.extend(job.given_up.map(|key| format!("  gave up {key}")));
            shown.extend(job.requests.iter().map(|it| format!("  {}: {}", it.kind, it.reason)));
        }
    }
    let expected = "\
bill:failed is overdue at token 4
  bill (0 0 1 1 * Europe/Berlin) 2023-01-01T00:00:00
  attempt 1 failed: bank's closed
  backlog 1
bill:given_up is given_up at token 4
  bill (0 0 1 1 * Europe/Berlin) 2023-01-01T00:00:00
  attempt 1 failed: bank's closed
  gave up 2023-01-01T00:00:00
bill:open is overdue at token 4
  bill (0 0 1 1 * Europe/Berlin) 2023-01-01T00:00:00
  attempt 1 lost
bill:requested is given_up at token 4
  bill (0 0 1 1 * Europe/Berlin) 2023-01-01T00:00:00
  attempt 1 failed: bank's closed
  gave up 2023-01-01T00:00:00
  rerun: bank is open
bill:succeeded is overdue at token 4
  bill (0 0 1 1 * Europe/Berlin) 2023-01-01T00:00:00
  rerun: wrong rates
billing is ok at token 1
crashed:ü is failing at token 3
export is overdue at token 1
  export (once) 2022
  attempt 1 failed: disk full
nightly is ok at token 1
payouts is paused at token 1
plan is ok at token 1
report is overdue at token 3
  report (every 365d) 2022-12-19T00:00:00Z/P365D
  skipped 2021-12-19T00:00:00Z/P365D
  trigger: new data";
    assert_eq!(shown.join("\n"), expected);
}

async fn assert_history<DB: Backend>(admin: &Admin<DB>) {
    use HistoryOutcome::{Failed, GivenUp, Lost, Paused, Rerun, Skipped, Succeeded, Trigger};
    assert_eq!(admin.history(&HistoryQuery::new()).await.unwrap().entries.len(), 25);
    for (lease, expected) in [
        ("bill:failed", &[Failed, Failed, Succeeded][..]),
        ("bill:given_up", &[GivenUp, Failed, Succeeded, Succeeded]),
        ("bill:open", &[Lost, Succeeded, Succeeded]),
        ("bill:requested", &[Rerun, GivenUp, Failed, Succeeded, Succeeded]),
        ("bill:succeeded", &[Rerun, Succeeded, Succeeded, Succeeded]),
        ("export", &[Failed]),
        ("payouts", &[Paused]),
        ("report", &[Trigger, Succeeded, Skipped, Succeeded]),
    ] {
        let query = HistoryQuery::new().lease(&LeaseName::new(lease).unwrap());
        let entries = admin.history(&query).await.unwrap().entries;
        assert_eq!(entries.iter().map(|it| it.outcome).collect::<Vec<_>>(), expected, "{lease}");
    }
}

async fn assert_scheduler_continues<D: TestDb>(db: &D, fence: &Fence<D::Db>) {
    // Berlin's year starts before that of UTC, so this year's occurrence is due.
    let now = fence.admin().status(&StatusQuery::new()).await.unwrap().now;
    let this_year: i64 = Timestamp::try_from(now).unwrap().to_string()[..4].parse().unwrap();
    let expected = expected_invoices(this_year);
    let invoices =
        format!("SELECT * FROM invoices WHERE to_year <= {this_year} ORDER BY 1, 3, is_rerun");

    let report = Work::every(Duration::from_hours(365 * 24), Duration::ZERO).name("report");
    let scheduler = fence
        .scheduler()
        .each(|| async { Ok::<_, Error>(TENANTS) }, bill)
        .job(|| token_of("report").work(report.clone()))
        .poll_interval(Duration::from_millis(50));
    let reports = "SELECT count(*) FROM fenced_job_history \
                   WHERE job = 'report' AND fence_token > 3 AND outcome = 'succeeded'";
    tokio::join!(scheduler.run(), async {
        eventually("the scheduler has caught up", || async {
            lines(db, &invoices).await.len() >= expected.len()
                && db.int("SELECT count(request_id) FROM fenced_job_work").await == 0
                && db.int(format!("{reports} AND request_id IS NULL")).await > 0
        })
        .await;
        fence.shutdown(LIMIT).await
    });

    assert_eq!(lines(db, &invoices).await, expected);
    assert_eq!(db.int(format!("{reports} AND request_id IS NOT NULL")).await, 1);
    let crashed = "SELECT outcome FROM fenced_job_history \
                   WHERE lease_name = 'bill:open' AND fence_token = 4";
    assert_eq!(lines(db, crashed).await, ["lost"]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work WHERE required = 1").await, 0);
}

fn expected_invoices(this_year: i64) -> Vec<String> {
    let mut invoices = Vec::new();
    for tenant in TENANTS {
        for year in 2021..=this_year {
            let runs: &[(u8, bool)] = match (tenant, year) {
                ("failed", 2022 | 2023) | ("open", 2023) => &[(2, false)],
                ("given_up", 2023) => &[],
                ("requested", 2023) => &[(2, true)],
                ("succeeded", 2021) => &[(1, false), (1, true)],
                _ => &[(1, false)],
            };
            invoices.extend(runs.iter().map(|&(attempt, is_rerun)| {
                format!("{tenant} {} {year} {attempt} {}", year - 1, u8::from(is_rerun))
            }));
        }
    }
    invoices
}

#[fenced_job(lease = "export", once = "2022", max_attempts = 5)]
async fn export<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<Option<u32>, Error> {
    Ok(ctx.attempt())
}

fn bill<DB: Backend>(tenant: &'static str) -> Job<'static, DB, (), Error> {
    let attempts = if matches!(tenant, "given_up" | "requested") { 1 } else { 5 };
    let work = Work::cron("0 0 1 1 *", "Europe/Berlin").catch_up(100).max_attempts(attempts);
    let job = job(format!("bill:{tenant}"), move |ctx| {
        Box::pin(async move {
            let period = ctx.period()?;
            let (from, to) = (period.previous_local().year(), period.at_local().year());
            let (attempt, is_rerun) = (ctx.attempt().unwrap(), u8::from(ctx.rerun_id().is_some()));
            let insert = AssertSqlSafe(format!(
                "INSERT INTO invoices VALUES ('{tenant}', {from}, {to}, {attempt}, {is_rerun})"
            ));
            ctx.complete(async |tx| tx.terminal(sqlx::query(insert)).await).await.map(drop)
        })
    });
    job.work(work.name("bill"))
}
