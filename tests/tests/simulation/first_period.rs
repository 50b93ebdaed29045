//! A new job's first period is one that it owes.

use std::time::{Duration, UNIX_EPOCH};

use fence_runtime::Work;
use fence_tests::{conformance, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, Service, daily},
    world::START,
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_tenant_is_not_billed_for_the_day_before_its_sign_up,
    a_sweep_and_a_call_of_run_take_the_latest_period,
    a_call_at_the_jobs_own_time_takes_that_occurrence,
    frequent_calls_do_not_reach_back_to_the_end_of_a_delay,
    starts_gives_each_tenant_the_period_of_its_sign_up,
}

const MINUTE: Duration = Duration::from_mins(1);

fn each_day() -> Work {
    Work::every(DAY, Duration::ZERO).required(true)
}

async fn run_due<D: Settable>(service: &Service<D>, lease: &str, work: &Work) -> Vec<String> {
    service.scheduler().job(|| service.job(lease, work.clone())).run_due().await.unwrap();
    service.billed()
}

async fn a_tenant_is_not_billed_for_the_day_before_its_sign_up<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.wait(HOUR * 12).await;
    service.work_for(3, &each_day()).await;
    assert_eq!(run_due(&service, "platform", &each_day()).await, [""; 0]);
    service.wait(HOUR * 11).await;
    assert!(service.admin.check().await.unwrap().is_ok());

    service.wait(HOUR).await;
    service.work_for(4, &each_day()).await;
    assert_eq!(run_due(&service, "platform", &each_day()).await, ["03-20 00:00..03-21 00:00"; 4]);
    assert_eq!(service.listed().await, [""; 0]);
}

async fn a_sweep_and_a_call_of_run_take_the_latest_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let sweep = each_day().required(false);
    service.work(&sweep).await;
    service.fence.run(service.job("called", each_day())).await.unwrap();
    // A scheduler has registered this one, and waits.
    service.work_for(1, &each_day()).await;
    service.fence.run(service.job("t0", each_day())).await.unwrap();
    assert_eq!(run_due(&service, "platform", &sweep).await, ["03-19 00:00..03-20 00:00"; 4]);
}

async fn a_call_at_the_jobs_own_time_takes_that_occurrence<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let period = ["03-19 02:00..03-20 02:00"];
    let required = daily().required(true);
    service.wait(MINUTE * 95).await;
    assert_eq!(run_due(&service, "cron", &required).await, period);
    assert_eq!(run_due(&service, "sweep", &daily()).await, period);
    assert_eq!(
        run_due(&service, "every", &Work::every(DAY, HOUR * 2).required(true)).await,
        period
    );
    service.fence.run(service.job("run", required.clone())).await.unwrap();
    assert_eq!(service.billed(), period);
    let delayed = required.clone().delay(HOUR);
    assert_eq!(run_due(&service, "before its delay", &delayed).await, [""; 0]);
    service.work(&required).await;
    assert_eq!(service.billed(), [""; 0], "a standing scheduler was not called for it");

    service.wait(MINUTE).await;
    assert_eq!(run_due(&service, "too late", &required).await, [""; 0]);
    service.wait(MINUTE * 55).await;
    assert_eq!(run_due(&service, "before its delay", &delayed).await, period);
    assert_eq!(run_due(&service, "after its delay", &delayed).await, period);
    assert_eq!(service.listed().await, [""; 0]);
}

async fn frequent_calls_do_not_reach_back_to_the_end_of_a_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let delayed = each_day().delay(HOUR);
    for _ in 0..2 {
        assert_eq!(run_due(&service, "platform", &delayed).await, [""; 0]);
        service.wait(MINUTE * 31).await;
    }
}

async fn starts_gives_each_tenant_the_period_of_its_sign_up<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let now = UNIX_EPOCH + Duration::from_secs(START.unsigned_abs());
    // It signed up an hour ago, before midnight, and no replica has seen it since.
    service.work(&each_day().starts(now - HOUR)).await;
    assert_eq!(service.billed(), ["03-19 00:00..03-20 00:00"]);
    service.rewind(MINUTE * 28).await;
    let after_midnight = each_day().starts(now - MINUTE * 29);
    assert_eq!(run_due(&service, "platform", &after_midnight).await, [""; 0]);
    assert_eq!(service.listed().await, [""; 0]);
}
