//! After a long incident, the work of each report stays proportional to the size of the tables.
//! The tests count rows, and time nothing.

mod counters;
mod incident;

use fence_runtime::{
    Admin, Backend,
    admin::{Health, Selector, StatusQuery, UnfinishedQuery},
};
use fence_tests::{conformance, proxy::Proxy, servers::postgres};
use sqlx::ConnectOptions;

use self::{counters::Counted, incident::Incident};
use crate::support::fence;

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
    Counts,
    Leases,
}

const REPORTS: [Report; 6] = {
    use Report::*;
    [Jobs, OneJob, Periods, Unfinished, Counts, Leases]
};

conformance! { on postgres, sqlite, mysql, mariadb: reports_grow_linearly_with_an_incident }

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

/// First with the statistics from before the incident, and then with fresh ones.
async fn measure<D: Counted>(db: &D, incident: &Incident) -> Vec<(String, u64)> {
    incident.store(db).await;
    let mut counts = Vec::new();
    for statistics in ["stale", "fresh"] {
        // SQLite loads its statistics when it connects.
        let (pool, counter) = db.counting_pool().await;
        let admin = Admin::builder(pool).build().await.unwrap();
        for report in REPORTS {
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
        Report::Counts => {
            assert_eq!(admin.counts(&StatusQuery::new()).await.unwrap().unfinished, units);
        }
        Report::Leases => {
            let page = admin.status(&StatusQuery::new().attention().limit(5)).await.unwrap();
            assert_eq!(page.leases[4].health, Health::GivenUp);
        }
    }
}

#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn listing_all_unfinished_work_counts_it_once() {
    let db = postgres().await;
    Incident { tenants: 11, periods: 100, orders: 1 }.store(&db).await;
    let (proxy, options) = Proxy::before(&db, "operator").await;
    proxy.record();
    let listed = fence(options.to_url_lossy().as_str(), "unfinished --all --json", 0);
    assert_eq!(listed.each("work", "lease").len(), 1100);
    assert_eq!(proxy.recorded().concat().matches("SUM(w.units)").count(), 1);
}
