//! Two services give unrelated jobs one lease and one time, which looks like a rename. Once their
//! times differ, each must have its own periods.

use std::{future::ready, sync::Mutex, time::Duration};

use fence_runtime::Work;
use fence_tests::{conformance, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{LEASE, Service, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    jobs_that_shared_a_time_part_when_one_moves,
    a_job_that_returns_at_another_time_has_its_own_periods,
    jobs_that_have_parted_stay_apart_after_an_absence,
    a_job_that_is_away_or_down_during_the_move_keeps_its_periods,
    a_tenant_that_was_retired_during_the_move_has_two_jobs,
    a_job_that_leaves_just_after_its_move_keeps_its_periods,
}

const NAMES: [&str; 2] = ["a", "b"];

/// A day from 00:30, on which each job is due at this hour or is not deployed. New processes work
/// at 00:30, 02:30 and 04:30. Returns the periods of each job.
async fn day<D: Settable>(service: &Service<D>, hours: [Option<u32>; 2]) -> [Vec<String>; 2] {
    let mut billed = [Vec::new(), Vec::new()];
    for wait in [2, 2, 20] {
        for at in 0..2 {
            if let Some(hour) = hours[at] {
                work(service, at, hour, false).await;
                billed[at].extend(service.billed());
            }
        }
        service.wait(HOUR * wait).await;
    }
    billed
}

async fn work<D: Settable>(service: &Service<D>, at: usize, hour: u32, leaves: bool) {
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let work = Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(9).name(NAMES[at]);
    let listed = Mutex::new(Some(work));
    let list = || ready(anyhow::Ok(listed.lock().unwrap().clone()));
    let scheduler = fence.scheduler().reload_interval(Duration::ZERO);
    let mut replica = scheduler.each(list, |it| service.job(LEASE, it)).stepped();
    for _ in 0..=u8::from(leaves) {
        service.wait(Duration::from_secs(1)).await;
        within("the replica works", replica.step()).await;
        fence.released().await;
        *listed.lock().unwrap() = None;
    }
}

fn period(day: u32, from: u32, to: u32) -> String {
    format!("03-{} 0{from}:00..03-{day} 0{to}:00", day - 1)
}

async fn jobs_that_shared_a_time_part_when_one_moves<D: Settable>(db: D) {
    for hours in [[2, 4], [4, 2], [2, 1], [1, 2]] {
        let service = Service::new(db.another().await).await;
        day(&service, [Some(2); 2]).await;
        assert_eq!(day(&service, hours.map(Some)).await, hours.map(|it| [period(21, 2, it)]));
        assert_eq!(day(&service, hours.map(Some)).await, hours.map(|it| [period(22, it, it)]));
    }
}

async fn a_job_that_returns_at_another_time_has_its_own_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    day(&service, [Some(2), None]).await;
    service.admin.retire(&lease(), Some("a"), "removed").await.unwrap();
    day(&service, [None, Some(2)]).await;
    day(&service, [Some(4), Some(2)]).await;
    assert_eq!(day(&service, [Some(4), Some(2)]).await, [[period(23, 4, 4)], [period(23, 2, 2)]]);
}

async fn a_job_that_leaves_just_after_its_move_keeps_its_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    day(&service, [Some(2); 2]).await;
    work(&service, 0, 4, true).await;
    day(&service, [None, Some(2)]).await;
    assert_eq!(day(&service, [Some(4), Some(2)]).await[0], [period(21, 2, 4), period(22, 4, 4)]);
}

async fn a_job_that_is_away_or_down_during_the_move_keeps_its_periods<D: Settable>(db: D) {
    for leaves in [true, false] {
        let service = Service::new(db.another().await).await;
        day(&service, [Some(2); 2]).await;
        work(&service, 1, 2, leaves).await;
        for hour in [2, 4] {
            day(&service, [Some(hour), None]).await;
        }
        let expected = [22, 23].map(|day| period(day, 2, 2));
        assert_eq!(day(&service, [Some(4), Some(2)]).await[1], expected, "{leaves}");
    }
}

async fn a_tenant_that_was_retired_during_the_move_has_two_jobs<D: Settable>(db: D) {
    let service = Service::new(db).await;
    day(&service, [Some(2); 2]).await;
    for at in 0..2 {
        work(&service, at, 2, true).await;
    }
    service.admin.retire(&lease(), None, "it has left").await.unwrap();
    day(&service, [Some(4), Some(2)]).await;
    assert_eq!(day(&service, [Some(4), Some(2)]).await, [[period(22, 4, 4)], [period(22, 2, 2)]]);
}

async fn jobs_that_have_parted_stay_apart_after_an_absence<D: Settable>(db: D) {
    let (service, hours) = (Service::new(db).await, [2, 4]);
    day(&service, [Some(2); 2]).await;
    day(&service, hours.map(Some)).await;
    for (at, hour) in hours.into_iter().enumerate() {
        work(&service, at, hour, true).await;
    }
    day(&service, [None; 2]).await;
    let expected = hours.map(|it| [22, 23].map(|day| period(day, it, it)));
    assert_eq!(day(&service, hours.map(Some)).await, expected);
}
