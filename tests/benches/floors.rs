//! The time of `raise-floor --all` on 100,000 released leases, and its effect on renewals.
//!
//! `cargo bench -p fence-tests --features servers --bench floors`, against the servers of the
//! tests.

mod runner;

use std::time::{Duration, Instant};

use fence_runtime::{
    Admin, Backend, Fence, LeaseName,
    admin::{MAX_PAGE_SIZE, StatusQuery},
};
use fence_tests::{
    parked::{HOUR, Parked, row},
    servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb},
};
use tokio::time::sleep;

const THOUSANDS: usize = 100;
const FLOOR: i64 = 1_800_000_000_000;
/// It sorts among the payouts, and is already above the floor.
const HELD: &str = "payout:50:held";
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

fn main() {
    runner::main(async {
        println!("| | plain SQL | selection | raise | longest time between renewals |");
        println!("|---|---|---|---|---|");
        measure("PostgreSQL", PostgresDb::open().await).await;
        measure("MySQL", MySqlDb::open().await).await;
        measure("MariaDB", MariaDb::open().await).await;
        measure("SQLite", SqliteDb::open().await).await;
    });
}

async fn measure<D: TestDb>(name: &str, db: D) {
    let replica = db.fence().await;
    fill(&db).await;
    let plain = plain_sql(&db).await;
    replica.admin().create_with_floor(&HELD.parse().unwrap(), FLOOR, HOUR, "why").await.unwrap();
    let held = Parked::renewed_every(&replica, HELD, HOUR, RENEWAL_INTERVAL).await;

    let admin = Admin::builder(db.pool_as("operator", 2)).build().await.unwrap();
    let started = Instant::now();
    let leases = select(&admin).await;
    let selection = started.elapsed();
    let mut gap = Duration::ZERO;
    tokio::select! {
        draining = admin.raise_floors(&leases, FLOOR, HOUR, "restored", |_| ()) => {
            assert_eq!(draining.unwrap(), []);
        }
        () = watch_renewals(&replica, &mut gap) => {}
    }
    let raise = started.elapsed() - selection;
    held.end().await;

    let raised = format!("SELECT count(*) FROM fenced_job_leases WHERE fence_token = {FLOOR}");
    assert_eq!(db.int(raised).await, THOUSANDS as i64 * 1000);
    println!("| {name} | {plain:.1?} | {selection:.1?} | {raise:.1?} | {gap:.0?} |");
}

async fn fill<D: TestDb>(db: &D) {
    for thousand in 0..THOUSANDS {
        let row = |n| format!("('payout:{thousand}:{n}', 'old', 1, {}, 'succeeded')", D::EXPIRED);
        let rows = Vec::from_iter((0..1000).map(row)).join(", ");
        let columns = "lease_name, owner_token, fence_token, leased_until, outcome";
        db.sql(format!("INSERT INTO fenced_job_leases ({columns}) VALUES {rows}")).await;
    }
}

/// The same writes in two statements. That is unsafe, because they ignore open transactions.
async fn plain_sql<D: TestDb>(db: &D) -> Duration {
    let started = Instant::now();
    db.sql("UPDATE fenced_job_leases SET fence_token = 2").await;
    db.sql(
        "INSERT INTO fenced_job_history
            (lease_name, fence_token, id, job, outcome, holder, started_at, kept_until)
         SELECT lease_name, 0, 'plain', '', 'raise_floor', '', 1, 9e15 FROM fenced_job_leases",
    )
    .await;
    started.elapsed()
}

/// As the command does before its prompt.
async fn select<DB: Backend>(admin: &Admin<DB>) -> Vec<LeaseName> {
    let mut query = StatusQuery::new().limit(MAX_PAGE_SIZE);
    let mut leases = Vec::new();
    loop {
        let page = admin.status(&query).await.unwrap();
        leases.extend(page.leases.into_iter().map(|it| LeaseName::new(it.name).unwrap()));
        match page.next {
            Some(cursor) => query = query.after(cursor),
            None => return leases,
        }
    }
}

async fn watch_renewals<DB: Backend>(replica: &Fence<DB>, longest: &mut Duration) {
    loop {
        let since_renewal = HOUR.saturating_sub(row(replica, HELD).await.remaining.unwrap());
        *longest = since_renewal.max(*longest);
        sleep(Duration::from_millis(50)).await;
    }
}
