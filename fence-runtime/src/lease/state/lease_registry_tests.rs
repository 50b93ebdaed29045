//! Eviction, and jobs that share a lease.

use std::time::Duration;

use super::{lease_registry::SeenLeases, name_cache::NAMES_KEPT};
use crate::base::model::{lease::LeaseName, work::Work};

#[test]
fn only_idle_computed_names_are_evicted() {
    let seen = SeenLeases::default();
    let [running, ended, busy] = ["running", "ended", "busy"].map(|name| name.parse().unwrap());
    let literal = LeaseName::new("literal").unwrap();
    let _run = seen.pin(&running);
    drop((seen.pin(&running), seen.pin(&ended)));
    let watched = [&running, &ended, &busy, &literal];
    for name in watched {
        seen.note_outdated(name, 7);
    }
    let others: Vec<_> = (0..3 * NAMES_KEPT).map(|n| n.to_string().parse().unwrap()).collect();
    for chunk in others.chunks(NAMES_KEPT / 2) {
        chunk.iter().for_each(|name| seen.note_token(name, 1));
        seen.note_token(&busy, 0);
    }
    assert_eq!(watched.map(|name| seen.highest_token(name)), [7, 0, 7, 7]);
    let kept = others.iter().filter(|name| seen.highest_token(name) == 1).count();
    assert!((NAMES_KEPT..=2 * NAMES_KEPT).contains(&kept), "{kept}");
}

fn checker() -> impl Fn(&'static str, Work) -> Result<(), String> {
    let (seen, lease) = (SeenLeases::default(), LeaseName::new("shared").unwrap());
    move |path, work| {
        seen.check_schedule(&lease, &work.policy(path).unwrap(), path, true)
            .map_err(|e| e.to_string())
    }
}

fn daily(hour: u64) -> Work {
    Work::every(Duration::from_hours(24), Duration::from_hours(hour)).ignores_period()
}

#[test]
fn a_path_that_returns_is_a_second_job() {
    let check = checker();
    assert_eq!(check("a::sync", daily(1)), Ok(()));
    assert_eq!(check("b::sync", daily(2)), Ok(()));
    assert_eq!(check("b::sync", daily(2)), Ok(()));
    for (path, hour) in [("a::sync", 1), ("b::sync", 2)] {
        assert!(check(path, daily(hour)).unwrap_err().contains("different `name`"));
    }
    assert_eq!(check("b::sync", daily(2).name("other")), Ok(()));
}

#[test]
fn a_schedule_that_returns_is_an_edit() {
    let check = checker();
    for hour in [1, 2, 1, 2] {
        assert_eq!(check("a::sync", daily(hour)), Ok(()));
    }
}

#[cfg(feature = "cron")]
#[test]
fn cron_jobs_on_one_lease_need_distinct_keys() {
    for (a, b, is_allowed) in [
        ("0 2 * * *", "0 3 * * *", true),
        ("0 2 1 * *", "0 2 L * *", true),
        ("0 2 * * MON#1", "0 2 8 * *", true),
        ("0 2 * * *", "0 2 1 * *", false),
        ("0 2 29 2 *", "0 * * * SUN", false),
    ] {
        let check = checker();
        assert_eq!(check("a", Work::cron(a, "UTC").ignores_period()), Ok(()));
        for _ in 0..2 {
            assert_eq!(
                check("b", Work::cron(b, "Asia/Tokyo").ignores_period()).is_ok(),
                is_allowed,
                "{a}, {b}"
            );
            assert_eq!(check("a", Work::cron(a, "UTC").ignores_period()), Ok(()));
        }
    }
}

#[cfg(feature = "cron")]
#[test]
fn cron_jobs_can_change_and_swap_their_times() {
    let check = checker();
    let steps = [("a", 1), ("a", 2), ("a", 1), ("b", 2), ("a", 2), ("b", 1), ("a", 2)];
    let allowed = steps.map(|(job, hour)| {
        check(job, Work::cron(format!("0 {hour} * * *"), "UTC").ignores_period()) == Ok(())
    });
    assert_eq!(allowed, [true, true, true, true, false, true, true]);
}
