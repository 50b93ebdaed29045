//! A scheduler plans a backlog from memory, and still notices what an operator does meanwhile.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Admin, Work, admin::Selector};
use fence_tests::{conformance, jobs::job, parked::HOUR};
use tokio::sync::Barrier;

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_cancelled_period_does_not_run,
    a_pause_stops_the_backlog,
    a_change_of_the_schedule_row_is_not_hidden_by_a_success,
}

/// Works off the periods that end on 03-21 to 03-26. The third run does the action before it
/// completes. Returns the days on which the periods end that have run.
async fn catch_up<D: Settable>(
    service: &Service<D>,
    action: impl AsyncFn(&Admin<D::Db>),
) -> String {
    let work = Work::every(DAY, Duration::ZERO).name("bill").catch_up(10);
    service.scheduler().job(|| service.job(LEASE, work.clone())).run_due().await.unwrap();
    service.wait(DAY * 6).await;

    let (days, turn) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Barrier::new(2)));
    let bill = || {
        let (days, turn) = (days.clone(), turn.clone());
        let bill = job(LEASE, move |ctx| {
            Box::pin(async move {
                let day = ctx.work_key().unwrap()[8..10].to_owned();
                if day == "23" {
                    turn.wait().await;
                    turn.wait().await;
                }
                days.lock().unwrap().push(day);
                ctx.complete(async |_| anyhow::Ok(())).await
            })
        });
        bill.work(work.clone())
    };
    let operator = async {
        turn.wait().await;
        action(&service.admin).await;
        turn.wait().await;
    };
    let (runs, ()) = tokio::join!(service.scheduler().job(bill).run_due(), operator);
    assert_eq!(runs.unwrap().failed, 0);
    days.lock().unwrap().join(" ")
}

async fn a_cancelled_period_does_not_run<D: Settable>(db: D) {
    let cancel = async |admin: &Admin<D::Db>| {
        let next = Selector::all().lease(&lease()).key_prefix("2027-03-24");
        assert_eq!(admin.cancel(&next, HOUR, "billed by hand").await.unwrap().len(), 1);
    };
    assert_eq!(catch_up(&Service::new(db).await, cancel).await, "21 22 23 25 26");
}

async fn a_pause_stops_the_backlog<D: Settable>(db: D) {
    let pause = async |admin: &Admin<D::Db>| admin.pause_job("bill", "prices").await.unwrap();
    assert_eq!(catch_up(&Service::new(db).await, pause).await, "21 22 23");
}

/// Another replica has changed an option and the row's version. A plan that reads the row stores
/// this replica's option again.
async fn a_change_of_the_schedule_row_is_not_hidden_by_a_success<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let edit = async |_: &Admin<D::Db>| {
        service.db.sql("UPDATE fenced_job_schedules SET max_attempts = 7, version = 1").await;
    };
    assert_eq!(catch_up(&service, edit).await, "21 22 23 24 25 26");
    assert_eq!(service.db.int("SELECT count(max_attempts) FROM fenced_job_schedules").await, 0);
}
