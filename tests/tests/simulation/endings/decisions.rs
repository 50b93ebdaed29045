//! `ctx.give_up` and `ctx.postpone`.

use fence_runtime::{
    ErrorKind, RunError,
    admin::{Health, HistoryOutcome, HistoryQuery, Selector},
};
use fence_tests::{ReadLeases, app::eventually, conformance, parked::HOUR};

use super::{Reply::*, *};
use crate::service::{DAY, billing, daily, lease};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_refusal_gets_one_call_until_an_operator_retries,
    a_refused_period_is_listed_and_later_ones_run,
    a_postponement_uses_no_attempt_and_holds_on_all_replicas,
    run_reports_both_decisions_and_waits_for_a_postponement,
    repeat_obeys_both_decisions_without_retry_options,
}

mod logic {
    use super::*;
    conformance! { on sqlite:
        a_success_or_a_later_decision_counts,
        a_postponed_occurrence_obeys_its_schedule,
        a_postponed_request_waits_and_a_trigger_ends_the_delay,
        a_job_without_a_work_key_only_waits,
    }
}

async fn a_refusal_gets_one_call_until_an_operator_retries<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::new(&[Fails, Refuses]));
    let work = &payout().max_attempts(2);
    assert_eq!(provider.after(&service, SECOND, work, true).await, [1]);
    assert_eq!(provider.after(&service, HOUR, work, true).await, [2]);
    // The limit did not end it, although this was the last attempt.
    assert_eq!(provider.after(&service, HOUR, &payout().max_attempts(5), true).await, [0; 0]);
    assert_eq!(service.listed().await, ["pay given_up x1 2 failed: closed account"]);

    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    assert_eq!(provider.after(&service, SECOND, work, true).await, [3]);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_refused_period_is_listed_and_later_ones_run<D: Settable>(db: D) {
    let (mut service, provider) = (Service::new(db).await, Provider::new(&[Refuses]));
    service.fence =
        service.db.builder(service.pool.clone()).history(DAY * 9).build().await.unwrap();
    let work = &billing().max_attempts(5).catch_up(3);
    for (time, calls) in [(SECOND, 0), (HOUR * 2, 1), (HOUR * 2, 0), (DAY, 1)] {
        assert_eq!(provider.after(&service, time, work, false).await.len(), calls);
    }
    let listed = "03-19 02:00..03-20 02:00 given_up x1 1 failed: closed account";
    assert_eq!(service.listed().await, [listed]);
    let given_up = HistoryQuery::new().outcomes(&[HistoryOutcome::GivenUp]);
    let entries = service.admin.history(&given_up).await.unwrap().entries;
    assert_eq!(entries[0].detail.as_deref(), Some("the job has asked for no retry"));
}

async fn a_postponement_uses_no_attempt_and_holds_on_all_replicas<D: Settable>(db: D) {
    let throttles = Throttles(MINUTE * 6);
    let provider = Provider::new(&[Fails, throttles, throttles, throttles, Fails]);
    let (mut service, work) = (Service::new(db).await, &payout().max_attempts(3));
    service.fence = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    assert_eq!(provider.after(&service, SECOND, work, false).await, [1]);
    for _ in 0..3 {
        assert_eq!(provider.after(&service, MINUTE, work, false).await, [2]);
        assert_eq!(provider.after(&service, MINUTE * 6 - SECOND, work, false).await, [0; 0]);
        let (health, cause) = service.status(LEASE).await;
        assert!(health == Health::Ok && cause.starts_with("postponed"), "{health} {cause}");
        assert_eq!(service.fence.lease_status(&lease()).await.unwrap().unwrap().remaining, None);
    }
    // The second failure has the second backoff.
    assert_eq!(provider.after(&service, SECOND, work, false).await, [2]);
    assert_eq!(provider.after(&service, MINUTE, work, false).await, [3]);
    let postponed = HistoryQuery::new().outcomes(&[HistoryOutcome::Postponed]);
    assert_eq!(service.admin.history(&postponed).await.unwrap().entries.len(), 3);
}

async fn run_reports_both_decisions_and_waits_for_a_postponement<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let logged = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    let cases = [
        (&service.fence, payout(), false),
        (&service.fence, payout(), true),
        (&logged, payout(), false),
        (&service.fence, Work::every(DAY * 7, Duration::ZERO), false),
    ];
    for (at, (fence, work, has_steps)) in cases.into_iter().enumerate() {
        let provider = Provider::new(&[Throttles(HOUR), Refuses]);
        let run = async || fence.run(provider.job::<D>(&at.to_string(), &work, has_steps)).await;
        assert!(matches!(run().await, Err(RunError::Postponed { delay: HOUR, .. })), "{at}");
        service.wait(MINUTE).await;
        for _ in 0..2 {
            let Err(RunError::NotDue(not_due)) = run().await else { panic!("{at} has started") };
            assert_eq!(not_due.due_in.map(|it| it.as_secs_f64().round()), Some(59.0 * 60.0));
        }
        service.wait(HOUR).await;
        let Err(RunError::GivenUp(error)) = run().await else { panic!("{at} is not given up") };
        assert_eq!(error.to_string(), "closed account");
        assert_eq!(service.status(&at.to_string()).await.0, Health::GivenUp);
        assert_eq!(service.listed().await.len(), usize::from(at < 3), "`once` work is required");
        run().await.unwrap();
        assert_eq!(provider.calls().len(), 3);
    }
}

async fn repeat_obeys_both_decisions_without_retry_options<D: Settable>(db: D) {
    let service = &Service::new(db).await;
    let repeat = async |lease: &str, work: Work, reply| {
        let (provider, tries) = (Provider::new(&[reply]), Mutex::new(0));
        let job = || {
            *tries.lock().unwrap() += 1;
            provider.job::<D>(lease, &work, false)
        };
        tokio::select! {
            () = service.fence.repeat(Duration::ZERO, job) => unreachable!(),
            () = eventually("it is tried again", async || *tries.lock().unwrap() >= 3) => {}
        }
        assert_eq!(provider.calls().len(), 1, "{lease}");
    };
    tokio::join!(
        repeat("a", payout(), Refuses),
        repeat("b", payout(), Throttles(HOUR)),
        repeat("c", Work::every(DAY, Duration::ZERO), Refuses),
        repeat("d", Work::every(DAY, Duration::ZERO), Throttles(HOUR)),
    );
}

async fn a_success_or_a_later_decision_counts<D: Settable>(db: D) {
    /// It has no `From<Error>`.
    type Own = &'static str;
    let service = Service::new(db).await;
    let run = async |case: u8| {
        let job = job(case.to_string(), move |ctx| {
            Box::pin(async move {
                let too_long = DAY * 365 + SECOND;
                let _ = (ctx.postpone(HOUR), ctx.postpone(MINUTE));
                match case {
                    0 => ctx.give_up(()),
                    1 => assert_eq!(ctx.postpone(too_long).kind(), ErrorKind::Config),
                    2 => _ = (ctx.give_up(()), ctx.postpone(Duration::ZERO)),
                    3 => return Ok(()),
                    4 => ctx.complete(async |_| Ok::<_, fence_runtime::Error>(())).await.unwrap(),
                    _ => {}
                }
                Err::<(), Own>("own")
            })
        });
        format!("{:?}", service.fence.run(job.work(payout())).await)
    };
    assert_eq!(run(0).await, r#"Err(GivenUp("own"))"#);
    assert_eq!(run(1).await, r#"Err(Job("own"))"#);
    assert_eq!(run(2).await, r#"Err(Postponed { delay: 100ms, job: "own" })"#);
    assert_eq!(run(3).await, "Ok(())");
    assert_eq!(run(4).await, r#"Err(Job("own"))"#);
    assert_eq!(run(5).await, r#"Err(Postponed { delay: 3600s, job: "own" })"#);
    assert!(run(3).await.starts_with("Err(Done") && run(4).await.starts_with("Err(Done"));
}

async fn a_postponed_occurrence_obeys_its_schedule<D: Settable>(db: D) {
    for (work, has_steps, delay, listed) in [
        (billing(), false, DAY * 2, &["given_up x1 0 postponed"][..]),
        (billing().catch_up(1).start_within(HOUR), false, HOUR * 2, &["too_late x1 0 postponed"]),
        (billing().catch_up(1), false, DAY, &[]),
        (billing(), true, DAY, &[]),
    ] {
        let service = Service::new(db.another().await).await;
        let provider = Provider::new(&[Throttles(delay)]);
        let mut replica = provider.replica(&service, &work, has_steps);
        for time in [SECOND, MINUTE * 90, DAY + MINUTE] {
            after(&service, time, &mut replica).await;
        }
        let rows = service.listed().await;
        assert_eq!(Vec::from_iter(rows.iter().map(|it| &it[25..])), listed);
        assert_eq!(provider.calls().len(), 3 - listed.len());
    }
}

async fn a_postponed_request_waits_and_a_trigger_ends_the_delay<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, &daily().name("sync"));
    let provider = Provider::new(&[Throttles(HOUR * 9), Pays, Throttles(HOUR)]);
    provider.after(&service, SECOND, work, false).await;
    assert_eq!(provider.after(&service, HOUR * 2, work, false).await, [1]);
    // The first trigger is for the occurrence, the second for an extra run, which has one attempt.
    for _ in 0..2 {
        service.admin.trigger(&lease(), None, "why").await.unwrap();
        assert_eq!(provider.after(&service, SECOND, work, false).await, [1]);
    }
    assert_eq!(provider.after(&service, MINUTE, work, false).await, [0; 0]);
    assert_eq!(provider.after(&service, HOUR, work, false).await, [1]);
    assert_eq!(service.db.int(crate::service::WORK_ROWS).await, 0);
}

async fn a_job_without_a_work_key_only_waits<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, &Work::unnamed().name("relay"));
    let provider = &Provider::new(&[Refuses, Throttles(HOUR), Fails, Throttles(HOUR)]);
    let relay = service.scheduler().continuous(|| provider.job::<D>(LEASE, work, false));
    let mut replica = relay.stepped();
    for (time, calls, health) in
        [(SECOND, 1, Health::Failing), (SECOND * 2, 1, Health::Ok), (MINUTE * 59, 0, Health::Ok)]
    {
        after(&service, time, &mut replica).await;
        assert_eq!((provider.calls().len(), service.status(LEASE).await.0), (calls, health));
    }
    after(&service, MINUTE, &mut replica).await;
    assert_eq!(provider.calls().len(), 1);

    let plain = || provider.job::<D>("plain", &Work::unnamed(), false);
    let repeat = service.fence.repeat(Duration::ZERO, plain);
    // Without the postponement, the next run would start after a second.
    assert!(tokio::time::timeout(SECOND * 2, repeat).await.is_err());
    assert!(provider.calls().len() <= 1);
    assert_ne!(service.status("plain").await.0, Health::Failing);
}
