//! After a long incident, the work of each report stays proportional to the size of the tables.
//! The tests count rows, and time nothing.

mod counters;
mod incident;
mod recovery;

use fence_runtime::{
    Admin, Backend,
    admin::{Health, Selector, StatusPage, StatusQuery, UnfinishedQuery},
};
use fence_tests::{
    conformance,
    proxy::Proxy,
    servers::{TestDb, postgres, sqlite},
};
use sqlx::ConnectOptions;

use self::{counters::Counted, incident::Incident};
use crate::support::{HOUR, fence, now, schedule};

const SMALL: Incident = Incident { tenants: 10, periods: 50, orders: 600 };
const LARGE: Incident = Incident { tenants: 20, periods: 200, orders: 4800 };
/// `LARGE` has eight times the rows. A report that is quadratic in a lease's periods reads 32 times
/// as many, and the rest is room for a change of plan.
const MOST_GROWTH: u64 = 16;

#[derive(Clone, Copy, Debug)]
enum Report {
    Jobs,
    OneJob,
    Periods,
    Unfinished,
    Leases,
    CountedLeases,
    PausedLeases,
}

const REPORTS: [Report; 7] = {
    use Report::*;
    [Jobs, OneJob, Periods, Unfinished, Leases, CountedLeases, PausedLeases]
};

conformance! { on postgres, sqlite, mysql, mariadb:
    reports_grow_linearly_with_an_incident,
    periods_that_are_newer_than_the_statistics_are_not_quadratic,
    a_report_reads_finished_leases_at_most_once,
    a_counted_page_equals_a_plain_one,
}

async fn reports_grow_linearly_with_an_incident<D: Counted>(db: D) {
    let large = measure(&db.another().await, &LARGE).await;
    let small = measure(&db, &SMALL).await;
    let mut faults = Vec::new();
    for ((name, few), (_, many)) in small.into_iter().zip(large) {
        println!("{name}: {few} and {many}");
        if few == 0 || many > few * MOST_GROWTH {
            faults.push(name);
        }
    }
    assert!(faults.is_empty(), "{faults:?}");
}

/// The planner expects no completion record with such a key.
async fn periods_that_are_newer_than_the_statistics_are_not_quadratic<D: Counted>(db: D) {
    // With a thousand, the table has so few pages that PostgreSQL prefers to scan it.
    let tenants = 3000;
    Incident { tenants, periods: 1, orders: 1 }.store(&db).await;
    db.sql(
        "INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at)
         SELECT w.lease_name, work_key, 1, ended_at FROM fenced_job_work w
         JOIN fenced_job_leases l ON l.lease_name = w.lease_name;
         DELETE FROM fenced_job_work",
    )
    .await;
    let (pool, counter) = db.counting_pool().await;
    let admin = Admin::builder(pool).build().await.unwrap();
    assert_eq!(admin.recent_periods("bill").await.unwrap().periods[0].done, tenants);
    let count = db.take_count(&counter).await;
    assert!(count < tenants * 500, "{count}");
}

async fn a_report_reads_finished_leases_at_most_once<D: Counted>(db: D) {
    let incident = Incident { tenants: 5, periods: 2, orders: 3000 };
    incident.store(&db).await;
    db.sql("UPDATE fenced_job_leases SET outcome = 'failed' WHERE lease_name = 'order:7'").await;
    let (pool, counter) = db.counting_pool().await;
    let admin = Admin::builder(pool).build().await.unwrap();
    let mut passes = Vec::new();
    for report in REPORTS {
        read(&admin, report, &incident).await;
        passes.push(db.take_stored_rows(&counter).await / incident.orders);
    }
    assert_eq!(passes.iter().max(), Some(&1), "{REPORTS:?}: {passes:?}");
    let others = admin.jobs(&Selector::all()).await.unwrap().jobs.remove(1);
    assert_eq!(others.latest_failure.unwrap().lease, "order:7");
}

/// The count names the leases of a page, in place of the query that `status` uses.
async fn a_counted_page_equals_a_plain_one<D: Counted>(db: D) {
    Incident { tenants: 3, periods: 1, orders: 4 }.store(&db).await;
    db.sql(schedule("unused", now() + HOUR)).await;
    let admin = db.fence().await.admin();
    admin.pause(&"order:2".parse().unwrap(), "a test").await.unwrap();
    let names = |page: &StatusPage| Vec::from_iter(page.leases.iter().map(|it| it.name.clone()));
    for (paused, with_pause) in [(1, 1), (5, 7)] {
        let mut next = Some(StatusQuery::new().health(Health::ALL).limit(2));
        while let Some(query) = next {
            let (counts, page) = admin.counted_status(&query).await.unwrap();
            assert_eq!((counts.total, counts.paused, counts.with_pause), (8, paused, with_pause));
            let plain = admin.status(&query).await.unwrap();
            assert_eq!((names(&page), &page.next), (names(&plain), &plain.next));
            next = page.next.map(|cursor| query.after(cursor));
        }
        admin.pause_all("a test").await.unwrap();
    }
}

/// First with the statistics from before the incident, and then with fresh ones.
async fn measure<D: Counted>(db: &D, incident: &Incident) -> Vec<(String, u64)> {
    incident.store(db).await;
    let mut counts = Vec::new();
    for statistics in ["stale", "fresh"] {
        // SQLite loads its statistics when it connects.
        let (pool, counter) = db.counting_pool().await;
        let admin = Admin::builder(pool).build().await.unwrap();
        // No lease is paused, so PostgreSQL 12 skips that report's joins at only one of the sizes.
        for report in REPORTS.into_iter().filter(|it| !matches!(it, Report::PausedLeases)) {
            read(&admin, report, incident).await;
            counts.push((format!("{report:?}, {statistics}"), db.take_count(&counter).await));
        }
        incident::analyze(db).await;
    }
    counts
}

async fn read<DB: Backend>(admin: &Admin<DB>, report: Report, incident: &Incident) {
    let units = incident.tenants * incident.periods;
    let bill = Selector::all().job("bill");
    match report {
        Report::Jobs => {
            let jobs = admin.jobs(&Selector::all()).await.unwrap().jobs;
            assert_eq!((jobs[0].unfinished, jobs[1].leases), (units, incident.orders));
        }
        Report::OneJob => {
            let job = admin.jobs(&bill).await.unwrap().jobs.remove(0);
            assert_eq!(job.latest_failure.unwrap().error, "failed: 503");
        }
        Report::Periods => {
            let periods = admin.recent_periods("bill").await.unwrap().periods;
            assert_eq!(periods[0].unfinished, incident.tenants);
        }
        Report::Unfinished => {
            assert_eq!(admin.unfinished(&UnfinishedQuery::from(bill)).await.unwrap().total, units);
        }
        Report::Leases => {
            let page = admin.status(&StatusQuery::new().attention().limit(5)).await.unwrap();
            assert_eq!(page.leases[4].health, Health::GivenUp);
        }
        Report::CountedLeases => {
            let query = StatusQuery::new().attention().limit(5);
            let (counts, page) = admin.counted_status(&query).await.unwrap();
            assert_eq!(counts.unfinished, units);
            assert_eq!(counts.given_up, incident.tenants);
            assert_eq!(counts.ok + counts.failing, incident.orders);
            assert_eq!(page.leases[4].health, Health::GivenUp);
        }
        Report::PausedLeases => {
            assert_eq!(admin.counts(&StatusQuery::new().paused()).await.unwrap().total, 0);
        }
    }
}

#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn listing_all_unfinished_work_does_not_count_it_for_each_page() {
    let db = postgres().await;
    Incident { tenants: 11, periods: 100, orders: 1 }.store(&db).await;
    let (proxy, options) = Proxy::before(&db, "operator").await;
    proxy.record();
    let listed = fence(options.to_url_lossy().as_str(), "unfinished --all --json", 0);
    assert_eq!(listed.each("work", "lease").len(), 1100);
    assert_eq!(listed.json()["total"], 1100);
    assert_eq!(proxy.recorded().concat().matches("SUM(w.units)").count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn work_beyond_the_summary_is_not_reported_as_other_errors() {
    let db = sqlite().await;
    Incident { tenants: 101, periods: 200, orders: 1 }.store(&db).await;
    let listed = fence(db.url(), "unfinished", 0);
    listed.has(&["20200 units", "20000  given_up", "200  more", "not examined"]).lacks("others");
}

#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn pruning_a_page_of_work_does_not_scan_the_completion_records() {
    let db = postgres().await;
    Incident { tenants: 10, periods: 60, orders: 2000 }.store(&db).await;
    incident::analyze(&db).await;
    let (proxy, builder) = Proxy::before_pool(&db, 1).await;
    let fence = builder.build().await.unwrap();
    proxy.record();
    fence.prune().await.unwrap();
    let sent = proxy.recorded().concat();
    let query = sent.split(';').find(|it| it.contains("version, has_steps")).unwrap();
    let plan = format!("{:?}", db.sql(format!("EXPLAIN {query}")).await.values);
    assert!(plan.contains("using fenced_job_done_pkey"), "{plan}");
}
