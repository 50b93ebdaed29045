//! Work with steps is dismissed while its job has two names.

use fence_runtime::{
    Work,
    admin::{Health, HistoryOutcome, HistoryQuery, Selector},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, daily, lease},
    steps::{Debits, End, RECORDS},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    deleted_steps_take_the_requests_of_every_name,
    a_dismissal_stops_the_retries_of_a_new_name,
    a_new_name_takes_over_the_steps_of_a_dismissed_one,
    a_period_that_two_names_list_keeps_its_steps_until_both_are_dismissed,
    a_dismissal_outlasts_a_rename,
    a_dismissal_outlasts_an_edit_and_then_a_rename,
    a_dismissal_spares_another_schedule_with_the_same_key,
    a_dismissal_stops_a_name_that_came_after_an_edit,
    a_range_is_not_dismissed_while_a_new_name_runs_a_part,
    another_jobs_damaged_state_prevents_no_dismissal,
    repeat_honours_a_dismissal_under_another_name,
    a_required_name_runs_what_an_optional_one_gave_up,
    a_dismissal_holds_for_a_name_whose_attempts_were_retired,
    a_dismissal_holds_for_a_name_that_returns_with_another_schedule,
}

/// The old name is not retired, so nothing shows that the two are one job.
async fn deleted_steps_take_the_requests_of_every_name<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let [old, new] = ["old", "new"].map(|it| daily().name(it).max_attempts(1));
    let key = "2027-03-20T02:00:00";
    for _ in 0..2 {
        for work in [&old, &new] {
            debits.work(&service, work, End::SucceedsWithoutSteps).await;
        }
        service.wait(HOUR * 2).await;
    }
    service.admin.rerun(lease, Some("old"), key, "why").await.unwrap();
    debits.work(&service, &old, End::Fails).await;
    let pending = service.admin.rerun(lease, Some("new"), key, "why").await.unwrap();
    assert_eq!(service.admin.dismiss(lease, Some("old"), None, "why").await.unwrap(), 1);
    assert_eq!(service.db.int(RECORDS).await, 0);
    let history = service.admin.history(&HistoryQuery::default()).await.unwrap().entries;
    let skipped = history.into_iter().filter(|it| it.outcome == HistoryOutcome::Skipped);
    let skipped = Vec::from_iter(skipped.map(|it| [it.job, it.request_id, it.detail]));
    let expected = ["new", &pending.id, "an operator has dismissed it under the job `old`"];
    assert_eq!(skipped, [expected.map(|it| Some(it.to_owned()))]);
    debits.work(&service, &new, End::Succeeds).await;
    assert_eq!(debits.take(), [key]);
}

/// The operator may have undone its first step.
async fn a_dismissal_stops_the_retries_of_a_new_name<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    // With a step, the new name would take the `once` work off the old name's list.
    let cases = [
        (Work::once("pay").required(false), End::FailsWithoutSteps),
        (daily().starts("2027-03-19"), End::Fails),
    ];
    for (number, (work, end)) in cases.into_iter().enumerate() {
        let [old, new] = ["old", "new"].map(|it| format!("{it}{number}"));
        let named = |name: &str| work.clone().name(name.to_owned()).backoff(HOUR / 6, HOUR / 6);
        debits.work(&service, &named(&old), End::Fails).await;
        debits.work(&service, &named(&new), end).await;
        service.admin.retire(&lease(), Some(&old), "renamed").await.unwrap();
        service.wait(HOUR / 4).await;
        debits.work(&service, &named(&new), end).await;
        assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
        assert_eq!((service.db.int(RECORDS).await, service.status(LEASE).await.0), (0, Health::Ok));
        service.wait(HOUR / 4).await;
        debits.work(&service, &named(&new), End::Succeeds).await;
        let done = service.db.int("SELECT count(*) FROM fenced_job_done").await;
        assert_eq!((debits.take().len(), done), (1, 0));
    }
}

async fn a_new_name_takes_over_the_steps_of_a_dismissed_one<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = Work::once("pay").required(false).backoff(HOUR, HOUR);
    debits.work(&service, &work.clone().name("old").max_attempts(1), End::Fails).await;
    debits.work(&service, &work.name("new").required(true), End::FailsWithoutSteps).await;
    // Only a name that lists the work itself can keep it.
    service.wait(DAY).await;
    assert_eq!(service.admin.dismiss(&lease(), Some("old"), None, "why").await.unwrap(), 1);
    service.admin.retire(&lease(), None, "it must stay").await.unwrap();
    assert_eq!((service.listed().await.len(), service.db.int(RECORDS).await), (1, 1));
}

async fn a_period_that_two_names_list_keeps_its_steps_until_both_are_dismissed<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let [old, new] = [daily().name("old"), daily().name("new").max_attempts(1)];
    for work in [&old, &new] {
        debits.work(&service, work, End::Fails).await;
    }
    service.wait(HOUR * 2).await;
    for work in [&old, &new] {
        debits.work(&service, work, End::Fails).await;
    }
    service.admin.retire_selected(&Selector::all().job("old"), "why", |_| ()).await.unwrap();
    assert_eq!((service.listed().await.len(), debits.take().len()), (2, 1));
    for (job, records) in [("old", 1), ("new", 0)] {
        assert_eq!(service.admin.dismiss(&lease(), Some(job), None, "why").await.unwrap(), 1);
        assert_eq!(service.db.int(RECORDS).await, records);
    }
}

async fn a_dismissal_outlasts_a_rename<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for (number, work) in [Work::once("pay"), daily()].into_iter().enumerate() {
        let [old, new] =
            ["old", "new"].map(|it| work.clone().name(format!("{it}{number}")).max_attempts(1));
        debits.work(&service, &old, End::Fails).await;
        service.wait(DAY).await;
        debits.work(&service, &old, End::Fails).await;
        assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
        let new = if number == 0 { new } else { new.starts("2027-03-21") };
        debits.work(&service, &new, End::Succeeds).await;
        assert_eq!(debits.take().len(), 1);
    }
}

async fn a_dismissal_outlasts_an_edit_and_then_a_rename<D: Settable>(db: D) {
    for is_required in [false, true] {
        let (service, debits) = (Service::new(db.another().await).await, Debits::default());
        let job = |cron, name| Work::cron(cron, "UTC").name(name).required(is_required);
        let old = job("0 2 * * *", "old").starts("2027-03-19").max_attempts(1);
        debits.work(&service, &old, End::SucceedsWithoutSteps).await;
        service.wait(DAY).await;
        debits.work(&service, &old, End::Fails).await;
        assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
        for name in ["old", "new"] {
            debits.work(&service, &job("0 2 * 1-6 *", name), End::Succeeds).await;
        }
        assert_eq!(debits.take(), ["2027-03-20T02:00:00"]);
    }
}

/// The month's period is other work than the day's.
async fn a_dismissal_spares_another_schedule_with_the_same_key<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let report = daily().name("report").starts("2027-03-19").required(true).max_attempts(1);
    let payout = Work::cron("0 2 19 * *", "UTC").name("payout").starts("2027-03-19");
    let payout = payout.backoff(HOUR / 6, HOUR / 6);
    debits.work(&service, &payout, End::FailsWithoutSteps).await;
    debits.work(&service, &report, End::FailsWithoutSteps).await;
    assert_eq!(service.admin.dismiss(&lease(), Some("report"), None, "why").await.unwrap(), 1);
    service.wait(HOUR / 4).await;
    debits.work(&service, &payout, End::Succeeds).await;
    assert_eq!(debits.take(), ["2027-03-19T02:00:00"]);
}

async fn a_dismissal_stops_a_name_that_came_after_an_edit<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let job = |cron, name| Work::cron(cron, "UTC").name(name).backoff(HOUR / 6, HOUR / 6);
    let old = job("0 2 * * *", "old").starts("2027-03-19");
    debits.work(&service, &old, End::SucceedsWithoutSteps).await;
    service.wait(DAY).await;
    for work in [old, job("0 2 * 1-6 *", "old"), job("0 2 * 1-6 *", "new")] {
        debits.work(&service, &work, End::Fails).await;
    }
    service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    service.wait(HOUR / 4).await;
    debits.work(&service, &job("0 2 * 1-6 *", "new"), End::Succeeds).await;
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_done").await, 1);
}

async fn a_range_is_not_dismissed_while_a_new_name_runs_a_part<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let named = |name| Work::cron("* * * * *", "UTC").name(name).required(true);
    for _ in 0..2 {
        debits.work(&service, &named("old"), End::SucceedsWithoutSteps).await;
        service.wait(HOUR / 60).await;
    }
    let (started, has_started) = tokio::sync::oneshot::channel();
    let slow = job(LEASE, move |_| {
        Box::pin(async move {
            started.send(()).unwrap();
            std::future::pending::<anyhow::Result<()>>().await
        })
    });
    let dismissal = async {
        has_started.await.unwrap();
        service.wait(HOUR * 5).await;
        // As an older release stores it. With aliases, the running period is in no range.
        let older = "UPDATE fenced_job_state SET checkpoint = REPLACE(checkpoint, 'alias ', 'x ')";
        service.db.sql(older).await;
        service.admin.retire(&lease(), Some("old"), "renamed").await.unwrap();
        service.admin.dismiss(&lease(), Some("old"), None, "why").await.unwrap_err()
    };
    tokio::select! {
        _ = service.fence.run(slow.work(named("new")).ttl(DAY)) => unreachable!(),
        error = dismissal => assert!(error.to_string().contains("keeps changing"), "{error}"),
    }
}

async fn another_jobs_damaged_state_prevents_no_dismissal<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let bill = daily().name("bill").starts("2027-03-19").required(true).max_attempts(1);
    for work in [bill, Work::cron("0 5 * * *", "UTC").name("other")] {
        debits.work(&service, &work, End::FailsWithoutSteps).await;
    }
    service.db.sql("UPDATE fenced_job_state SET checkpoint = 'open x' WHERE job = 'other'").await;
    assert_eq!(service.admin.dismiss(&lease(), Some("bill"), None, "why").await.unwrap(), 1);
}

async fn repeat_honours_a_dismissal_under_another_name<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let pay =
        |name| debits.job::<D>(LEASE, Work::once("pay").name(name).max_attempts(1), End::Fails);
    service.fence.run(pay("old")).await.unwrap_err();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    let (polled, mut polls) = tokio::sync::watch::channel(0);
    let job = || {
        polled.send_modify(|polls| *polls += 1);
        pay("new")
    };
    tokio::select! {
        _ = service.fence.repeat(HOUR / 3_600_000, job) => unreachable!(),
        _ = polls.wait_for(|polls| *polls > 2) => {}
    }
    assert_eq!(debits.take(), ["pay"]);
}

async fn a_required_name_runs_what_an_optional_one_gave_up<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let old = daily().name("old").max_attempts(1);
    for end in [End::Succeeds, End::Succeeds, End::FailsWithoutSteps] {
        service.wait(DAY).await;
        debits.work(&service, &old, end).await;
    }
    debits.work(&service, &daily().name("new").required(true), End::Succeeds).await;
    assert_eq!(debits.take(), ["2027-03-21T02:00:00", "2027-03-22T02:00:00"]);
}

async fn a_dismissal_holds_for_a_name_whose_attempts_were_retired<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let named = |name| Work::once("pay").required(false).name(name);
    debits.work(&service, &named("old").max_attempts(1), End::Fails).await;
    debits.work(&service, &named("new"), End::FailsWithoutSteps).await;
    service.admin.retire(&lease(), None, "why").await.unwrap();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    service.wait(DAY).await;
    debits.work(&service, &named("new"), End::Succeeds).await;
    assert_eq!(debits.take(), ["pay"]);
}

async fn a_dismissal_holds_for_a_name_that_returns_with_another_schedule<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for end in [End::SucceedsWithoutSteps, End::Fails] {
        debits.work(&service, &daily().name("old").starts("2027-03-19"), end).await;
        service.wait(DAY).await;
    }
    service.rewind(DAY).await;
    debits.work(&service, &daily().name("new"), End::FailsWithoutSteps).await;
    service.admin.retire(&lease(), None, "why").await.unwrap();
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    service.wait(HOUR * 2).await;
    debits.work(&service, &Work::cron("0 23 * * *", "UTC").name("new"), End::Succeeds).await;
    assert_eq!(debits.take(), ["2027-03-20T02:00:00"]);
}
