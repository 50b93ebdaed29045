//! What an operator's commands do while a period waits for its delay.

use std::time::Duration;

use fence_runtime::{
    ErrorKind,
    admin::{Selector, WorkAction},
};
use fence_tests::{conformance, parked::HOUR};

use super::{MARCH_19, MARCH_20, NOTHING, closing, hour, lagging};
use crate::{
    clock::Settable,
    service::{LEASE, REQUESTS, Service, bill, lease},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_request_for_a_waiting_period_is_refused_with_its_start,
    a_trigger_means_the_latest_period_whose_delay_has_passed,
    a_trigger_repeats_no_period_whose_record_was_pruned,
    a_cancelled_period_does_not_displace_an_earlier_one,
    the_retry_of_a_listed_period_waits_for_its_delay,
    only_its_key_cancels_a_waiting_period,
    a_pause_hides_no_missed_period,
}

fn unit(prefix: &str) -> Selector {
    Selector::all().lease(&lease()).key_prefix(prefix)
}

async fn a_request_for_a_waiting_period_is_refused_with_its_start<D: Settable>(db: D) {
    const START: &str = "cannot start before 2027-03-21T03:00:00Z";
    let service = Service::new(db).await;
    let admin = &service.admin;
    assert_eq!(service.bills_after(HOUR * 3, &closing()).await, [MARCH_19]);
    service.wait(HOUR * 21).await;
    // The trigger stores the period's row, so the second round finds one.
    for _round in 0..2 {
        assert!(!service.schedule_status().await.accepts_trigger);
        for error in [
            admin.rerun(&lease(), None, "2027-03-21", "why").await.unwrap_err(),
            admin.rerun_afresh(&lease(), None, "2027-03-21", "why").await.unwrap_err(),
            admin.retry(&unit("2027-03-21"), "why", |_| ()).await.unwrap_err(),
            admin.unfinished_summary(&unit("2027-03-21").with_dismissed()).await.unwrap_err(),
            admin.trigger(&lease(), None, "why").await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.to_string().contains(START), "{error}");
        }
    }
    assert_eq!(admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 0);
    let advice = admin.advice(WorkAction::Retry, &bill()).await.unwrap();
    assert!(advice.concat().contains(START), "{advice:?}");
    assert_eq!(service.db.int(REQUESTS).await, 0);
    assert_eq!(service.bills_after(HOUR * 3, &closing()).await, [MARCH_20]);
}

async fn a_trigger_means_the_latest_period_whose_delay_has_passed<D: Settable>(db: D) {
    for is_required in [true, false] {
        let service = Service::new(db.another().await).await;
        let work = lagging().max_attempts(1).required(is_required);
        service.work(&work).await;
        service.fail(Some("no rates"));
        service.bills_after(HOUR * 5, &work).await;
        service.fail(None);
        assert!(service.schedule_status().await.accepts_trigger);
        let request = service.admin.trigger(&lease(), None, "why").await.unwrap();
        assert_eq!(request.work_key, "2027-03-20T01:00:00");
        assert_eq!(service.bills_after(Duration::ZERO, &work).await, [hour(0)]);
        service.assert_healthy_until("03-20 06:30").await;
    }
}

async fn a_trigger_repeats_no_period_whose_record_was_pruned<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = closing().required(false);
    assert_eq!(service.bills_after(HOUR * 3, &work).await, [MARCH_19]);
    assert_eq!(service.bills_after(HOUR * 21, &work).await, NOTHING);
    service.db.sql("DELETE FROM fenced_job_done").await;
    let request = service.admin.trigger(&lease(), None, "why").await.unwrap();
    assert!(request.work_key.starts_with("request/"), "{request:?}");
    assert_eq!(service.bills_after(Duration::ZERO, &work).await, NOTHING);
    assert_eq!(service.db.int(REQUESTS).await, 0);
    service.assert_healthy_until("03-21 03:00").await;
}

async fn a_cancelled_period_does_not_displace_an_earlier_one<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = lagging().catch_up(1);
    service.work(&work).await;
    service.wait(HOUR * 4).await;
    let third = Selector::all().lease(&lease()).key("2027-03-20T03:00:00");
    service.admin.cancel(&third, HOUR, "why").await.unwrap();
    for error in [
        service.admin.retry(&third, "why", |_| ()).await.unwrap_err(),
        service.admin.rerun(&lease(), None, "2027-03-20T03", "why").await.unwrap_err(),
    ] {
        let advice = "will not run by itself. Repeat the request after 2027-03-20T07:30:00Z";
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert_eq!(service.bills_after(HOUR * 2, &work).await, [hour(0), hour(1)]);
    assert_eq!(service.bills_after(HOUR, &work).await, NOTHING);
    assert_eq!(service.bills_after(HOUR, &work).await, [hour(3)]);
    service.assert_healthy_until("03-20 09:30").await;
}

async fn only_its_key_cancels_a_waiting_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    assert_eq!(service.bills_after(Duration::ZERO, &lagging()).await, NOTHING);
    assert_eq!(service.bills_after(HOUR * 3, &lagging()).await, NOTHING);
    assert_eq!(service.summary().await.open_work, 0);
    // One period is due, two wait with a row, and two without.
    service.wait(HOUR * 2).await;
    let all = Selector::all().lease(&lease());
    let cancelled = service.admin.cancel(&all, HOUR, "why").await.unwrap();
    assert_eq!(Vec::from_iter(cancelled.iter().map(|it| &it.work_key)), ["2027-03-20T01:00:00"]);
    assert_eq!(service.admin.open_work(&unit("2027-03-20")).await.unwrap().len(), 4);
}

async fn a_pause_hides_no_missed_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.scheduler().job(|| service.job(LEASE, closing())).stepped();
    replica.step().await;
    service.admin.pause_job("bill", "why").await.unwrap();
    for (hours, missed) in [(3, 0), (21, 0), (3, 1)] {
        service.wait(HOUR * hours).await;
        replica.step().await;
        assert_eq!(service.listed().await.len(), missed);
    }
}

async fn the_retry_of_a_listed_period_waits_for_its_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    // A replica without the delay misses a period, as an older release would.
    let undelayed = lagging().delay(None);
    service.work(&undelayed).await;
    assert_eq!(service.bills_after(HOUR * 2, &undelayed).await, [hour(1)]);
    assert_eq!(service.admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 1);
    assert_eq!(service.bills_after(HOUR * 2, &lagging()).await, NOTHING);
    assert_eq!(service.bills_after(HOUR, &lagging()).await, [hour(0)]);
    service.assert_healthy_until("03-20 07:30").await;
}
