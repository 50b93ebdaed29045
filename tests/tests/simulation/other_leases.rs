//! A tenant's lease has missed a rename, so only other leases show which names are one job.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Stepped, Work, admin::Selector};
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{LEASE, Service},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_rollback_continues_for_a_newer_tenant,
    a_rollback_continues_for_a_tenant_that_was_away,
    a_tenant_returns_to_either_release_of_a_rollback,
    a_tenant_that_changes_lists_is_no_rename,
    a_shared_time_on_another_lease_is_no_rollback,
}

/// Its periods are not noted.
const OTHER: &str = "other";
const BOTH: &[&str] = &[OTHER, LEASE];

struct Replica<'a, D: Settable> {
    service: &'a Service<D>,
    tenants: Arc<Mutex<Vec<&'static str>>>,
    scheduler: Stepped<'a, D::Db>,
}

impl<'a, D: Settable> Replica<'a, D> {
    /// A new process, whose job is due at this hour of each day.
    async fn new(service: &'a Service<D>, name: &str, hour: u32) -> Self {
        let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
        let work = Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(9).name(name);
        let tenants = Arc::new(Mutex::new(Vec::new()));
        let listed = tenants.clone();
        let list = move || ready(anyhow::Ok(listed.lock().unwrap().clone()));
        let bill = move |lease| match lease {
            LEASE => service.job(lease, work.clone()),
            _ => job(lease, |_| Box::pin(ready(Ok(())))).work(work.clone()),
        };
        let scheduler = fence.scheduler().reload_interval(Duration::ZERO).each(list, bill);
        Self { service, tenants, scheduler: scheduler.stepped() }
    }

    /// At each of these steps it waits some hours, and works for these tenants.
    async fn work(&mut self, steps: &[(u32, &[&'static str])]) {
        for (hours, tenants) in steps {
            self.service.wait(HOUR * *hours + Duration::from_secs(1)).await;
            *self.tenants.lock().unwrap() = tenants.to_vec();
            within("the replica works", self.scheduler.step()).await;
        }
    }
}

/// Starts at 02:30 on 03-20. Both releases run side by side for a day.
async fn rename_edit_and_roll_back<D: Settable>(
    service: &Service<D>,
    returns_first: &[&'static str],
) {
    let mut renamed = Replica::new(service, "new", 2).await;
    renamed.work(&[(0, &[OTHER])]).await;
    service.admin.retire_selected(&Selector::all().job("old"), "renamed", |_| ()).await.unwrap();
    renamed.work(&[(0, BOTH), (24, BOTH)]).await;
    let mut new = Replica::new(service, "new", 15).await;
    new.work(&[(0, BOTH), (13, BOTH)]).await;
    assert_eq!(service.billed().last().unwrap(), "03-21 02:00..03-21 15:00");
    let mut old = Replica::new(service, "old", 2).await;
    old.work(&[(0, returns_first), (0, BOTH), (35, BOTH)]).await;
    new.work(&[(13, BOTH)]).await;
    assert_eq!(service.billed(), ["03-21 15:00..03-23 02:00", "03-23 02:00..03-23 15:00"]);
}

async fn a_rollback_continues_for_a_newer_tenant<D: Settable>(db: D) {
    let service = Service::new(db).await;
    Replica::new(&service, "old", 2).await.work(&[(0, &[OTHER]), (2, &[OTHER])]).await;
    rename_edit_and_roll_back(&service, BOTH).await;
}

async fn a_rollback_continues_for_a_tenant_that_was_away<D: Settable>(db: D) {
    let service = Service::new(db).await;
    Replica::new(&service, "old", 2).await.work(&[(0, BOTH), (2, BOTH), (0, &[OTHER])]).await;
    rename_edit_and_roll_back(&service, &[OTHER]).await;
}

async fn a_tenant_returns_to_either_release_of_a_rollback<D: Settable>(db: D) {
    for (first, at_once) in [(0, false), (1, false), (0, true)] {
        let service = Service::new(db.another().await).await;
        Replica::new(&service, "old", 2).await.work(&[(0, BOTH), (2, BOTH), (0, &[OTHER])]).await;
        Replica::new(&service, "new", 2).await.work(&[(0, &[OTHER])]).await;
        service.admin.retire(&OTHER.parse().unwrap(), Some("old"), "renamed").await.unwrap();
        let mut both =
            [Replica::new(&service, "new", 15).await, Replica::new(&service, "old", 2).await];
        for (at, tenants) in [(0, &[OTHER][..]), (1, &[OTHER]), (first, BOTH)] {
            both[at].work(&[(0, tenants)]).await;
        }
        // Plans that are made at once do not see each other's rows.
        let moved = |from: &str, to: &str| {
            format!(
                "UPDATE fenced_job_state SET lease_name = '{to}' WHERE lease_name = '{from}' \
                 AND job = 'new' AND {at_once}"
            )
        };
        service.db.sql(moved(LEASE, "hidden")).await;
        both[1 - first].work(&[(0, BOTH)]).await;
        service.db.sql(moved("hidden", LEASE)).await;
        both[0].work(&[(13, BOTH)]).await;
        both[1].work(&[(35, BOTH)]).await;
        let expected = ["03-20 02:00..03-20 15:00", "03-20 15:00..03-22 02:00"];
        assert_eq!(service.billed()[1..], expected, "{first} {at_once}");
    }
}

async fn a_tenant_that_changes_lists_is_no_rename<D: Settable>(db: D) {
    let service = Service::new(db).await;
    Replica::new(&service, "trial", 2).await.work(&[(0, BOTH), (0, &[])]).await;
    Replica::new(&service, "paid", 2).await.work(&[(0, &[OTHER])]).await;
    Replica::new(&service, "paid", 15).await.work(&[(72, &[LEASE]), (15, &[LEASE])]).await;
    assert_eq!(service.billed(), ["03-22 15:00..03-23 15:00"]);
}

async fn a_shared_time_on_another_lease_is_no_rollback<D: Settable>(db: D) {
    for is_retired in [false, true] {
        let service = Service::new(db.another().await).await;
        for name in ["a", "b"] {
            Replica::new(&service, name, 2).await.work(&[(0, &[OTHER])]).await;
        }
        if is_retired {
            service.admin.retire(&OTHER.parse().unwrap(), None, "it has left").await.unwrap();
        }
        for (name, hour) in [("b", 2), ("a", 4)] {
            Replica::new(&service, name, hour).await.work(&[(0, &[LEASE]), (2, &[LEASE])]).await;
        }
        assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-19 04:00..03-20 04:00"]);
    }
}
