//! A pause stops running jobs.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use fence_runtime::{
    Error, ErrorKind, RunError,
    admin::Health,
    testing::{self, Point},
};
use fence_tests::{
    ReadLeases,
    app::eventually,
    conformance,
    parked::{HOUR, OFTEN},
    stepper::Gate,
};

use super::*;
use crate::service::{DAY, lease};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_renewal_stops_a_backfill_at_no_cost,
    a_pause_of_another_name_stops_the_run,
    revoking_a_paused_run_costs_no_attempt,
}

mod logic {
    use super::*;
    conformance! { on sqlite:
        the_poll_stops_a_continuous_job,
        a_delay_holds_no_transaction_and_ends_at_a_shutdown,
        a_stopped_step_neither_succeeds_nor_gives_up,
    }
}

const ATTEMPTS: &str = "SELECT attempts FROM fenced_job_work";

/// Commits one batch, and then waits an hour for the next.
fn backfill<D: Settable>(work: Work, batches: &Arc<AtomicU32>) -> Bill<D> {
    let batches = batches.clone();
    let job = job(LEASE, move |ctx| {
        Box::pin(async move {
            let all = ctx.batches_with_delay("rows", 0_u32, HOUR, async |_, at| {
                assert_eq!(batches.fetch_add(1, SeqCst), at);
                anyhow::Ok(Some(at + 1))
            });
            all.await.map(drop)
        })
    });
    job.work(work.max_attempts(1)).renew(OFTEN)
}

async fn committed<D: Settable>(service: &Service<D>, batches: i64) {
    let stored = "SELECT COALESCE(max(batches), 0) FROM fenced_job_steps";
    eventually("a batch commits", async || service.db.int(stored).await == batches).await;
}

async fn the_renewal_stops_a_backfill_at_no_cost<D: Settable>(db: D) {
    let (service, batches) = (Service::new(db).await, Arc::default());
    let admin = &service.admin;
    for round in 1..=3 {
        let run = service.fence.start(backfill::<D>(payout(), &batches)).await.unwrap();
        committed(&service, round).await;
        match round {
            1 => admin.pause(&lease(), "why").await.unwrap(),
            2 => admin.pause_job("pay", "why").await.unwrap(),
            _ => admin.pause_all("why").await.unwrap(),
        }
        let error = within("it stops", run).await.unwrap_err().into_job().unwrap();
        assert_eq!(error.downcast::<Error>().unwrap().kind(), ErrorKind::Paused);
        assert_eq!((service.db.int(ATTEMPTS).await, batches.load(SeqCst).into()), (0, round));
        // However long the pause lasts, the work is neither overdue nor unfinished.
        service.wait(DAY).await;
        assert_eq!(service.status(LEASE).await, (Health::Paused, String::new()));
        assert_eq!(service.listed().await, [""; 0]);
        admin.resume(&lease(), "why").await.unwrap();
        admin.resume_job("pay", "why").await.unwrap();
    }
}

async fn a_pause_of_another_name_stops_the_run<D: Settable>(db: D) {
    let (mut service, batches) = (Service::new(db).await, Arc::default());
    let named = |name| Work::every(DAY, Duration::ZERO).name(name);
    for name in ["a", "b", "c"] {
        service.deploy(DAY, &named(name)).await;
    }
    service.wait(DAY).await;
    let run = service.fence.start(backfill::<D>(named("c"), &batches)).await.unwrap();
    committed(&service, 1).await;
    service.admin.pause_job("b", "why").await.unwrap();
    within("it stops", run).await.unwrap_err();
    assert_eq!(service.db.int(ATTEMPTS).await, 0);
}

async fn revoking_a_paused_run_costs_no_attempt<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let admin = &service.admin;
    admin.pause_unknown_job("other", "why").await.unwrap();
    for round in 0..4 {
        let gate = Gate::new("the job ignores the pause");
        let inside = gate.clone();
        let job: Bill<D> = job(LEASE, move |ctx| {
            Box::pin(async move {
                inside.stop().await;
                ctx.complete(async |_| Ok(())).await
            })
        });
        let run = service.fence.start(job.work(payout().max_attempts(1))).await.unwrap();
        match round {
            0 => admin.pause(&lease(), "why").await.unwrap(),
            1 => admin.pause_job("pay", "why").await.unwrap(),
            2 => admin.pause_all("why").await.unwrap(),
            _ => {}
        }
        assert_eq!(service.status(LEASE).await.1.starts_with("pausing"), round < 3);
        admin.revoke(&lease(), MINUTE, "why").await.unwrap();
        gate.open();
        assert!(run.await.unwrap_err().is_lost());
        assert_eq!(service.db.int(ATTEMPTS).await, i64::from(round == 3));
        admin.resume(&lease(), "why").await.unwrap();
        admin.resume_job("pay", "why").await.unwrap();
        admin.resume_all("why").await.unwrap();
    }
}

/// Its renewal is hours away.
async fn the_poll_stops_a_continuous_job<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let relay = || -> Bill<D> {
        let job = job(LEASE, |ctx| {
            Box::pin(async {
                ctx.stopping().await;
                Ok(())
            })
        });
        job.work(Work::unnamed().name("relay"))
    };
    service.fence.scheduler().continuous(relay).poll_interval(OFTEN).spawn();
    let is_held = async || {
        let lease = service.fence.lease_status(&lease()).await.unwrap();
        lease.is_some_and(|it| it.remaining.is_some())
    };
    eventually("it runs", &is_held).await;
    service.admin.pause_job("relay", "why").await.unwrap();
    eventually("it stops", async || !is_held().await).await;
    assert_eq!(service.status(LEASE).await.0, Health::Paused);
    service.admin.resume_job("relay", "why").await.unwrap();
    service.wait(MINUTE).await;
    eventually("it runs again", &is_held).await;
    assert!(service.fence.shutdown(MINUTE).await.is_empty());
}

async fn a_delay_holds_no_transaction_and_ends_at_a_shutdown<D: Settable>(db: D) {
    let (service, batches) = (Service::new(db).await, Arc::default());
    let run = service.fence.start(backfill::<D>(payout(), &batches)).await.unwrap();
    committed(&service, 1).await;
    // On SQLite, an open fenced transaction would block this.
    service.db.sql("CREATE TABLE others (id int)").await;
    assert!(within("it stops", service.fence.shutdown(HOUR)).await.is_empty());
    assert!(matches!(run.await, Err(RunError::Job(_))));
    assert_eq!((batches.load(SeqCst), service.db.int(ATTEMPTS).await), (1, 0));

    let too_long = job("other", |ctx| {
        Box::pin(ctx.batches_with_delay("rows", 0, HOUR + SECOND, async |_, _: u8| Ok(None)))
    });
    let error: RunError<Error> = service.db.fence().await.run(too_long).await.unwrap_err();
    assert!(error.to_string().contains("use `ctx.postpone`"), "{error}");
}

async fn a_stopped_step_neither_succeeds_nor_gives_up<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for gives_up in [true, false] {
        let job: Bill<D> = job(LEASE, move |ctx| {
            Box::pin(async move {
                match ctx.step("debit", async |_| anyhow::Ok(())).await {
                    Err(error) if gives_up => Err(ctx.give_up(error)),
                    _ => Ok(()),
                }
            })
        });
        let job = job.work(payout().max_attempts(1));
        let error = testing::pause(&service.fence, job, Point::Start).await.unwrap().unwrap_err();
        assert_eq!((error.is_given_up(), error.is_uncommitted()), (false, !gives_up));
        assert_eq!((service.db.int(ATTEMPTS).await, service.listed().await.len()), (0, 0));
    }
}
