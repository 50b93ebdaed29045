//! Schedule edits together with time zones, requests and generations.

use fence_runtime::RunError;
use fence_tests::{conformance, jobs::token_of};

use super::{
    clock::{Clock, Settable},
    *,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_new_zone_bills_each_month_once,
    a_zone_further_west_leaves_out_no_hour,
    a_request_from_before_an_edit_keeps_its_period,
    days_that_are_missed_after_an_edit_keep_their_periods,
    a_waiting_job_records_its_generation,
}

const PENDING: &str = "SELECT count(request_id) FROM fenced_job_work";
const HOURS: &str = "SELECT CAST((through - since) / 3600 AS DECIMAL) FROM effects";

async fn start<D: Settable>(db: &D, work: Work) -> (Clock<D>, Fence<D::Db>) {
    let clock = Clock::install(db, "2027-01-01 00:10").await;
    let fence = clock.replica(db, "a").await;
    assert!(fence.run(failing::<D>(LEASE, work)).await.unwrap_err().is_skipped());
    (clock, fence)
}

async fn a_new_zone_bills_each_month_once<D: Settable>(db: D) {
    let (billed, mut months) = tokio::sync::mpsc::unbounded_channel();
    let bill = move |zone: &str| -> TestJob<D> {
        let billed = billed.clone();
        job(LEASE, |ctx| {
            Box::pin(async move {
                let period = ctx.period()?;
                Ok(billed.send((period.previous_local().month(), period.at_local().month()))?)
            })
        })
        .work(Work::cron("30 2 1 * *", zone))
    };
    let (clock, fence) = start(&db, Work::cron("30 2 1 * *", "Europe/Berlin")).await;
    for month in 2..8 {
        clock.set(&db, &format!("2027-0{month}-02 00:00")).await;
        fence
            .run(bill(if month < 4 { "Europe/Berlin" } else { "America/New_York" }))
            .await
            .unwrap();
        assert_eq!(months.recv().await, Some((month - 1, month)));
    }
    tokio::spawn(scheduler(&fence).job(move || bill("America/New_York")).run());
    for month in [3, 4] {
        let key = format!("2027-0{month}-01");
        fence.admin().rerun(&LEASE.parse().unwrap(), None, &key, "again").await.unwrap();
        await_rows(&db, PENDING, &["0"]).await;
        assert_eq!(months.try_recv(), Ok((month - 1, month)));
    }
}

async fn a_zone_further_west_leaves_out_no_hour<D: Settable>(db: D) {
    let (clock, fence) = start(&db, Work::cron("@hourly", "UTC")).await;
    for hour in 1..=14 {
        clock.set(&db, &format!("2027-01-01 {hour:02}:10")).await;
        let work = Work::cron("@hourly", if hour <= 7 { "UTC" } else { "America/New_York" });
        _ = fence.run(writing::<D>(LEASE, work)).await;
    }
    assert_eq!(rows(&db, HOURS).await[6..], ["1", "1", "6"]);
}

async fn a_request_from_before_an_edit_keeps_its_period<D: Settable>(db: D) {
    let daily = |hour: u32| Work::cron(format!("0 {hour} * * *"), "UTC");
    let ((clock, fence), lease) = (start(&db, daily(2)).await, LEASE.parse().unwrap());
    clock.set(&db, "2027-01-01 12:00").await;
    fence.run(writing::<D>(LEASE, daily(2))).await.unwrap();
    clock.set(&db, "2027-01-02 12:00").await;
    fence.run(failing::<D>(LEASE, daily(2))).await.unwrap_err();
    fence.admin().trigger(&lease, None, "before the deploy").await.unwrap();
    tokio::spawn(scheduler(&fence).job(move || writing::<D>(LEASE, daily(3))).run());
    // The request can finish first. On the next day, the former schedule would still be due.
    let stored = "SELECT schedule FROM fenced_job_schedules";
    await_rows(&db, stored, &["0 3 * * * UTC"]).await;
    for day in 2..=5 {
        clock.set(&db, &format!("2027-01-0{day} 12:00")).await;
        let hours = &["24", "24", "25", "24", "24"][..day];
        await_rows(&db, HOURS, hours).await;
        await_rows(&db, PENDING, &["0"]).await;
        assert_eq!(rows(&db, HOURS).await, hours);
    }
    let mistyped = fence.admin().rerun(&lease, None, "2026-01-03", "a typo").await;
    assert!(mistyped.unwrap_err().to_string().contains("before the job was scheduled"));
}

async fn days_that_are_missed_after_an_edit_keep_their_periods<D: Settable>(db: D) {
    let (clock, fence) = start(&db, Work::cron("0 2 * * *", "UTC")).await;
    for (day, cron) in [(1, "0 2 * * *"), (4, "0 3 * * *")] {
        clock.set(&db, &format!("2027-01-0{day} 12:00")).await;
        fence.run(writing::<D>(LEASE, Work::cron(cron, "UTC"))).await.unwrap();
    }
    let periods = "SELECT outcome, CAST((due_at - previous_at) / 3600000000 AS DECIMAL) \
                   FROM fenced_job_history ORDER BY due_at";
    let expected = ["skipped 24", "skipped 24", "succeeded 24", "skipped 0"];
    assert_eq!(rows(&db, periods).await[1..], expected);
}

async fn a_waiting_job_records_its_generation<D: Settable>(db: D) {
    let work = || Work::cron("@daily", "UTC");
    let (_, fence) = start(&db, work()).await;
    tokio::spawn(scheduler(&fence).job(move || token_of(LEASE).work(work()).generation(2)).run());
    await_rows(&db, "SELECT generation FROM fenced_job_generations", &["2"]).await;
    let older = fence.run(token_of(LEASE).generation(1)).await;
    assert!(matches!(older, Err(RunError::Superseded(_))));
}
