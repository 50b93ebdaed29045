//! `once` work under the scheduler.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    Stepped, Work,
    admin::{Health, HistoryOutcome, HistoryQuery, Obstacle, Selector},
};
use fence_tests::{conformance, log, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, lease},
    steps::{Debits, End},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    replicas_share_the_backoff_of_items_on_one_lease,
    an_operator_retries_a_given_up_item,
    a_new_generation_resumes_every_item_of_a_lease,
    a_corrected_item_leaves_no_rejection,
    a_hung_item_is_overdue,
    finished_items_leave_no_state_and_no_noise,
    a_handler_does_not_unlist_a_failed_item,
    a_valid_item_hides_no_invalid_one,
}

/// The service's table of open payouts, and how their runs end.
#[derive(Clone)]
struct Payouts {
    open: Arc<Mutex<(Vec<u32>, End)>>,
    debits: Debits,
    options: fn(Work) -> Work,
}

impl Payouts {
    fn new(open: &[u32], options: fn(Work) -> Work) -> Self {
        Self {
            open: Arc::new(Mutex::new((open.to_vec(), End::Fails))),
            debits: Debits::default(),
            options,
        }
    }

    fn set(&self, open: &[u32], end: End) {
        *self.open.lock().unwrap() = (open.to_vec(), end);
    }

    fn job<D: Settable>(&self, id: u32) -> crate::service::Bill<D> {
        let work = (self.options)(Work::once(format!("payout:{id}")).name("pay"));
        self.debits.job::<D>(LEASE, work, self.open.lock().unwrap().1)
    }

    fn replica<D: Settable>(&self, service: &Service<D>) -> Stepped<'_> {
        let list = || ready(anyhow::Ok(self.open.lock().unwrap().0.clone()));
        service.scheduler().each(list, |id| self.job::<D>(id)).stepped()
    }
}

/// Items that met on their lease wait for up to two seconds.
async fn work<D: Settable>(service: &Service<D>, replica: &mut Stepped<'_>) {
    for _ in 0..3 {
        service.wait(Duration::from_secs(3)).await;
        replica.step().await;
        service.fence.released().await;
    }
}

const ATTEMPTS: &str = "SELECT max(attempts) * 10 + min(attempts) FROM fenced_job_work";

async fn replicas_share_the_backoff_of_items_on_one_lease<D: Settable>(db: D) {
    let (service, payouts) = (Service::new(db).await, Payouts::new(&[1, 2, 3], |it| it));
    let (mut a, mut b) = (payouts.replica(&service), payouts.replica(&service));
    work(&service, &mut a).await;
    work(&service, &mut b).await;
    assert_eq!(
        (service.db.int(ATTEMPTS).await, service.status(LEASE).await.0),
        (11, Health::Failing)
    );
    service.wait(Duration::from_secs(30)).await;
    work(&service, &mut b).await;
    work(&service, &mut a).await;
    assert_eq!(service.db.int(ATTEMPTS).await, 22);

    // The service has cancelled one of them half-way.
    payouts.set(&[1, 2], End::Succeeds);
    service.wait(HOUR).await;
    work(&service, &mut a).await;
    assert_eq!(payouts.debits.take().len(), 3);
    assert_eq!(service.listed().await, ["payout:3 not_retried x1 2 failed: closed"]);
}

async fn an_operator_retries_a_given_up_item<D: Settable>(db: D) {
    let (service, payouts) = (Service::new(db).await, Payouts::new(&[1], |it| it.max_attempts(2)));
    let (admin, all, mut replica) = (&service.admin, &Selector::all(), payouts.replica(&service));
    let pending = async || admin.pending_retries(all).await.unwrap().total;
    for attempts in [2, 4] {
        for _ in 0..3 {
            work(&service, &mut replica).await;
            service.wait(Duration::from_secs(61)).await;
        }
        assert_eq!(pending().await, 0);
        for new in [1, 0] {
            let retried = admin.retry(all, "the bank is back", |_| ()).await.unwrap();
            assert_eq!((retried.requested, retried.already_pending), (new, 1 - new));
            assert!(retried.obstacles.is_empty());
        }
        let listed = format!("payout:1 given_up x1 {attempts} failed: closed");
        assert_eq!((service.listed().await, pending().await), (vec![listed], 1));
    }
    payouts.set(&[1], End::Succeeds);
    admin.pause_job("pay", "why").await.unwrap();
    work(&service, &mut replica).await;
    assert_eq!(admin.retry(all, "why", |_| ()).await.unwrap().obstacles[&Obstacle::Paused], 1);
    admin.resume_job("pay", "why").await.unwrap();
    work(&service, &mut replica).await;
    assert_eq!((service.status(LEASE).await.0, pending().await), (Health::Ok, 0));
    assert_eq!(payouts.debits.take(), ["payout:1"]);
    let entries = admin.history(&HistoryQuery::new().lease(&lease())).await.unwrap().entries;
    assert_eq!(Vec::from_iter(entries.iter().map(|it| it.outcome)), [HistoryOutcome::Retry; 2]);
}

async fn finished_items_leave_no_state_and_no_noise<D: Settable>(db: D) {
    let (service, payouts) = (Service::new(db).await, Payouts::new(&[], |it| it));
    payouts.set(&[1, 2, 3, 4], End::Succeeds);
    service.fence.start(payouts.job::<D>(1)).await.unwrap().await.unwrap();
    log::capture();
    let earlier = log::here().len();
    let mut replica = payouts.replica(&service);
    work(&service, &mut replica).await;
    let token = service.db.fence_token(LEASE).await;
    // Its list is outdated.
    work(&service, &mut payouts.replica(&service)).await;
    payouts.set(&[], End::Succeeds);
    work(&service, &mut replica).await;
    assert_eq!((payouts.debits.take().len(), service.db.fence_token(LEASE).await), (4, token));
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_work").await, 0);
    let lines = log::here().into_iter().skip(earlier).filter(|it| it.level <= tracing::Level::INFO);
    let mut lines = Vec::from_iter(lines.map(|it| it.message));
    lines.retain(|it| it != "the job has succeeded");
    // The done items stayed in the list for several reloads, which is logged once.
    assert!(matches!(&*lines, [line] if line.contains("items are done")), "{lines:?}");
}

async fn a_handler_does_not_unlist_a_failed_item<D: Settable>(db: D) {
    let (service, payouts) = (Service::new(db).await, Payouts::new(&[], |it| it));
    payouts.set(&[1], End::FailsWithoutSteps);
    work(&service, &mut payouts.replica(&service)).await;
    let logged = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    logged.run(payouts.job::<D>(1)).await.unwrap_err();
    service.wait(HOUR).await;
    assert_eq!(service.listed().await, ["payout:1 not_retried x1 2 failed: closed"]);
}

async fn a_new_generation_resumes_every_item_of_a_lease<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for (generation, id, end) in [(1, 1, End::Fails), (2, 2, End::Succeeds), (2, 1, End::Succeeds)]
    {
        let job = || {
            debits.job::<D>(LEASE, Work::once(format!("payout:{id}")), end).generation(generation)
        };
        work(&service, &mut service.scheduler().job(job).stepped()).await;
        service.wait(HOUR).await;
        assert_eq!(service.listed().await.len(), usize::from((generation, id) != (2, 1)));
    }
    assert_eq!(debits.take(), ["payout:1", "payout:2"]);
}

async fn a_corrected_item_leaves_no_rejection<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for (ttl, health) in [(Duration::ZERO, Health::Overdue), (DAY, Health::Ok)] {
        let job = || debits.job::<D>(LEASE, Work::once("pay"), End::Succeeds).ttl(ttl);
        work(&service, &mut service.scheduler().job(job).stepped()).await;
        service.wait(HOUR).await;
        assert_eq!(service.status(LEASE).await.0, health);
    }
}

async fn a_hung_item_is_overdue<D: Settable>(db: D) {
    let service = &Service::new(db).await;
    let job = || {
        let job = fence_tests::jobs::job(LEASE, |_| {
            Box::pin(std::future::pending::<anyhow::Result<()>>())
        });
        job.work(Work::once("pay"))
    };
    let is_hung = async {
        let started = "SELECT count(*) FROM fenced_job_work";
        fence_tests::app::eventually("it starts", async || service.db.int(started).await == 1)
            .await;
        service.wait(HOUR * 13).await;
        let (health, cause) = service.status(LEASE).await;
        assert!(health == Health::Overdue && cause.starts_with("hung"), "{health} {cause}");
        assert_eq!(service.listed().await, [""; 0]);
    };
    tokio::select! {
        () = service.scheduler().job(job).run() => unreachable!(),
        () = is_hung => {}
    }
}

async fn a_valid_item_hides_no_invalid_one<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for keys in [vec![""], vec!["valid"]] {
        let (list, job) = (
            move || ready(anyhow::Ok(keys.clone())),
            |key| debits.job::<D>(LEASE, Work::once(key), End::Succeeds),
        );
        work(&service, &mut service.scheduler().each(list, job).stepped()).await;
        service.wait(HOUR).await;
        assert_eq!(service.status(LEASE).await.0, Health::Overdue);
    }
    assert_eq!(debits.take(), ["valid"]);
}
