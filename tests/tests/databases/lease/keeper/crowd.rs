//! Many leases of one process.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use fence_runtime::Error;
use fence_tests::{
    app::eventually,
    conformance,
    jobs::job,
    parked::HOUR,
    proxy::Route,
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
    witness::whole_machine,
};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
};

use super::{keeper_behind_proxy, released};

conformance! { on postgres, mysql, mariadb:
    a_crowd_of_leases_is_renewed_in_a_handful_of_statements,
}

async fn a_crowd_of_leases_is_renewed_in_a_handful_of_statements<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    // So many that one statement cannot renew all of them.
    let leases = if D::NAME == "postgres" { 2_400 } else { 1_200 };
    const TICK: Duration = Duration::from_millis(1000);
    let _busy = whole_machine().await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let (end, ended) = watch::channel(false);
    let (at_once, running) = (Arc::new(Semaphore::new(20)), Arc::new(AtomicUsize::new(0)));
    let mut runs = JoinSet::new();
    for n in 0..leases {
        let permit = at_once.clone().acquire_owned().await.unwrap();
        let (mut ended, running) = (ended.clone(), running.clone());
        let parked = job(format!("tenant:{n}:billing"), move |_| {
            Box::pin(async move {
                drop(permit);
                running.fetch_add(1, Ordering::Relaxed);
                _ = ended.wait_for(|ended| *ended).await;
                Ok::<_, Error>(())
            })
        });
        runs.spawn(fence.run(parked.ttl(HOUR).renew(TICK)));
    }
    eventually("all are acquired", async || running.load(Ordering::Relaxed) == leases).await;

    let (now, clock) = match D::NAME {
        "postgres" => ("clock_timestamp()", "SELECT clock_timestamp()::text"),
        _ => (
            "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
            "SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
        ),
    };
    let held = format!(
        "SELECT count(*) FROM fenced_job_leases WHERE fence_token = 1 AND leased_until > {now}"
    );
    let (begin, before) = (Instant::now(), proxy.round_trips());
    for _ in 0..3 {
        // Each lease must be renewed after this moment.
        let now = db.text(clock).await.unwrap();
        let waiting = format!("SELECT count(*) FROM fenced_job_leases WHERE renewed_at < '{now}'");
        eventually("all are renewed", async || db.int(&waiting).await == 0).await;
        assert_eq!(db.int(&held).await, leases as i64);
    }
    let ticks = begin.elapsed().div_duration_f64(TICK) / 0.9;
    let statements = proxy.round_trips() - before;
    assert!((statements as f64) < 8.0 * ticks, "{statements} statements in {ticks:.1} ticks");
    assert!(runs.try_join_next().is_none(), "none has ended");

    let before = proxy.round_trips();
    end.send_replace(true);
    let ending = async {
        while let Some(run) = runs.join_next().await {
            run.unwrap().unwrap();
        }
        // A run waits only some seconds for its release, and a busy machine may need longer for
        // thousands of releases.
        fence.released().await;
    };
    within("all end", ending).await;
    assert_eq!(db.int(released::<D>()).await, leases as i64);
    let noted = "SELECT count(*) FROM fenced_job_leases WHERE outcome = 'succeeded' \
                 AND succeeded_at = ended_at";
    assert_eq!(db.int(noted).await, leases as i64);
    let statements = proxy.round_trips() - before;
    assert!(statements < 500, "{statements} statements for {leases} releases");
}
