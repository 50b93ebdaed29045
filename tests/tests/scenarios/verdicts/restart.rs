//! What a new process logs about the leases that a killed one has left. Until they expire, they
//! look the same as those of a job that is still running.

use std::future::{pending, ready};

use fence_tests::{
    jobs::token_of,
    parked::Parked,
    servers::{SqliteDb, sqlite},
};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb: a_new_scheduler_names_an_earlier_holder_once }

const INTERVAL: Duration = Duration::from_millis(10);

fn logged(part: &str) -> Vec<Line> {
    log::here().into_iter().filter(|line| line.message.contains(part)).collect()
}

async fn contended(times: usize) {
    eventually("the lease is contended", async || logged("lease contended").len() >= times).await;
}

async fn reported() {
    eventually("the holder is named", async || !logged("waiting for a lease").is_empty()).await;
}

fn assert_one_report(holder: &str) {
    let lines = logged("waiting for a lease");
    let [line] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(line.level, tracing::Level::INFO);
    assert_eq!(line.field("holder"), Some(holder));
    let seconds: f64 = line.field("expires_in").unwrap().trim_end_matches('s').parse().unwrap();
    assert!((3000.0..=3600.0).contains(&seconds), "{line:?}");
}

fn endless<D: TestDb>(tenant: u8) -> Payout<D> {
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO);
    job(format!("tenant:{tenant}"), |_| Box::pin(pending())).ttl(HOUR).work(yearly)
}

async fn restart_during<D: TestDb>(db: D, job: fn(u8) -> Payout<D>) {
    let app = App::new(db).await;
    let old = app.db.fence_as("old").await;
    let mut runs = Vec::new();
    for tenant in 0..5 {
        runs.push(old.start(job(tenant)).await.unwrap());
    }
    let scheduler = app.fence.scheduler().each(|| ready(Ok::<_, Error>(0..5)), job);
    tokio::select! {
        () = scheduler.poll_interval(INTERVAL).run() => unreachable!(),
        () = async { contended(5).await; reported().await } => assert_one_report("old"),
    }
}

async fn a_new_scheduler_names_an_earlier_holder_once<D: TestDb>(db: D) {
    restart_during(db, endless::<D>).await;
}

#[tokio::test]
async fn a_new_scheduler_names_a_holder_of_its_own_generation() {
    restart_during(sqlite().await, |tenant| endless::<SqliteDb>(tenant).generation(1)).await;
}

#[tokio::test]
async fn a_replica_that_wins_a_lease_later_is_not_reported() {
    let App { db, fence, lease } = App::new(sqlite().await).await;
    let each_second = || token_of(&lease).work(Work::every(Duration::from_secs(1), Duration::ZERO));
    tokio::join!(fence.scheduler().job(each_second).poll_interval(INTERVAL).run(), async {
        eventually("the job has run", async || !logged("has succeeded").is_empty()).await;
        let other = Parked::start(&db.fence_as("other").await, &lease, HOUR).await;
        contended(1).await;
        assert!(logged("waiting for a lease").is_empty());
        other.end().await;
        fence.shutdown(HOUR).await;
    });
}

#[tokio::test]
async fn repeated_jobs_name_an_earlier_holder_once() {
    let App { db, fence, .. } = App::new(sqlite().await).await;
    let old = db.fence_as("old").await;
    let _held = [Parked::start(&old, "a", HOUR).await, Parked::start(&old, "b", HOUR).await];
    tokio::select! {
        () = fence.repeat(INTERVAL, || token_of("a")) => unreachable!(),
        () = fence.repeat(INTERVAL, || token_of("b")) => unreachable!(),
        () = contended(2) => assert_one_report("old"),
    }
}
