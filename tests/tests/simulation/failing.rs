//! Which failing work a bulk retry selects, and what its request changes.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{Health, Selector, UnfinishedQuery},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, REQUESTS, Service, bill, daily},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    only_required_work_that_fails_under_a_scheduler_is_added,
    a_request_neither_lists_failing_work_nor_limits_its_attempts,
    one_attempt_is_awaited_beside_a_script_that_repeats_the_retry,
    a_payout_stays_awaited_while_its_backlog_lists_it,
}

fn required() -> Work {
    daily().name("bill").required(true).backoff(HOUR * 6, HOUR * 6)
}

async fn only_required_work_that_fails_under_a_scheduler_is_added<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let admin = &service.admin;
    let period = || Work::every(DAY, Duration::ZERO).required(true).starts("2027-03-20");
    let works = [
        ("period", period()),
        ("payout", Work::once("pay")),
        ("cancelled", period()),
        ("delayed", period().delay(HOUR * 9)),
        ("limited", period().max_attempts(9)),
        ("optional", period().required(false)),
    ];
    service.fail(Some("no rates"));
    let mut scheduler = service.scheduler().job(|| {
        let postpones = job("postponed", |ctx| Box::pin(async { Err::<(), _>(ctx.postpone(DAY)) }));
        postpones.work(period().name("postponed"))
    });
    for (name, work) in &works {
        let work = work.clone().name(*name).backoff(HOUR, HOUR);
        let service = &service;
        scheduler = scheduler.job(move || service.job(name, work.clone()));
    }
    scheduler.stepped().step().await;
    for (lease, work) in [("direct period", period()), ("direct payout", Work::once("pay"))] {
        let work = work.required(true).backoff(HOUR, HOUR);
        service.fence.run(service.job(lease, work)).await.unwrap_err();
    }
    service.fence.released().await;
    admin.cancel(&Selector::all().job("cancelled"), HOUR, "why").await.unwrap();

    let all = Selector::all().with_failing();
    let selected = admin.unfinished(&UnfinishedQuery::from(all.clone())).await.unwrap().work;
    let selected = Vec::from_iter(selected.iter().map(|it| format!("{} {}", it.lease, it.cause)));
    assert_eq!(selected, ["payout failing", "period failing"]);
    assert_eq!(admin.retry(&Selector::all(), "as before", |_| ()).await.unwrap().requested, 0);
    assert_eq!(admin.dismiss_selected(&all, "why", |_| ()).await.unwrap(), 0);
    assert_eq!(admin.retry(&all, "why", |_| ()).await.unwrap().requested, 2);
    assert_eq!(service.db.int(REQUESTS).await, 2);
}

async fn a_request_neither_lists_failing_work_nor_limits_its_attempts<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let retry = async || service.admin.retry(&bill().with_failing(), "why", |_| ()).await.unwrap();
    service.work(&required()).await;
    service.wait(HOUR * 2).await;
    service.fail(Some("no rates"));
    service.work(&required()).await;
    for attempts in 2..=6 {
        assert_eq!(retry().await.requested, 1);
        assert_eq!(retry().await.already_pending, 1);
        service.work(&required()).await;
        assert_eq!(service.summary().await.latest_failure.unwrap().attempts, Some(attempts));
        assert_eq!(service.status(LEASE).await.0, Health::Failing);
    }
    assert!(service.listed().await.is_empty());

    service.wait(HOUR * 7).await;
    let retried = retry().await;
    assert_eq!([retried.requested, retried.already_due], [0, 1]);
    service.fail(None);
    service.work(&required()).await;
    assert_eq!(retry().await, Default::default());
    service.work(&required()).await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
}

async fn one_attempt_is_awaited_beside_a_script_that_repeats_the_retry<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let admin = &service.admin;
    let all = &Selector::all().with_failing();
    let payout = &Work::once("pay").name("bill").backoff(HOUR, HOUR);
    service.fail(Some("no rates"));
    service.work(payout).await;
    let mut awaited = admin.failing_work(all).await.unwrap();
    // The first attempt ends before the command has stored its request, so it does not count.
    for pending in [1, 0, 0] {
        admin.retry(all, "a script", |_| ()).await.unwrap();
        service.work(payout).await;
        admin.retry(all, "the command, or the script", |_| ()).await.unwrap();
        assert_eq!(admin.pending_attempts(all, &mut awaited).await.unwrap().total, pending);
        assert_eq!(awaited.left(), 1);
    }
    service.fail(None);
    service.work(payout).await;
    admin.pending_attempts(all, &mut awaited).await.unwrap();
    assert_eq!(awaited.left(), 0);
}

async fn a_payout_stays_awaited_while_its_backlog_lists_it<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let admin = &service.admin;
    let all = &Selector::all().with_failing();
    let payout = &Work::once("pay").name("bill").backoff(HOUR / 60, HOUR);
    service.fail(Some("no rates"));
    service.work(payout).await;
    service.wait(HOUR / 30).await;
    let mut awaited = admin.failing_work(all).await.unwrap();
    service.wait(HOUR).await;
    assert_eq!(service.listed().await.len(), 1);
    assert_eq!(admin.pending_attempts(all, &mut awaited).await.unwrap().total, 1);
    service.work(payout).await;
    assert_eq!(admin.pending_attempts(all, &mut awaited).await.unwrap().total, 0);
    assert_eq!((service.listed().await.len(), awaited.left()), (0, 1));
}
