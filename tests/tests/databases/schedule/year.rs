//! Three replicas run a daily and a monthly job in Berlin through 2027.

use std::{future::pending, sync::Arc};

use fence_tests::conformance;
use jiff::{ToSpan, civil::date};
use tokio::{sync::Notify, task::JoinHandle};

use super::{
    clock::{Clock, Settable},
    *,
};

// A crash here leaks the scheduler's future. On SQLite that can keep the file's write lock, which a
// real crash would release; the simulation covers crashes there.
conformance! { on postgres, mysql, mariadb: each_occurrence_has_one_effect_or_is_recorded }

fn work<D: TestDb>(lease: &str, cron: &str, crash: Arc<Notify>) -> TestJob<D> {
    job(lease, move |ctx| {
        Box::pin(async move {
            let at = ctx.period()?.at_local();
            if ctx.attempt() == Some(1) && at.day_of_year() % 30 == 0 {
                crash.notify_one();
                return pending().await;
            }
            anyhow::ensure!(ctx.attempt() > Some(1) || at.day() != 13, "a passing failure");
            anyhow::ensure!(at.date() != date(2027, 11, 11), "a bad day");
            write::<D>(ctx).await
        })
    })
    .work(Work::cron(cron, "Europe/Berlin").catch_up(2).max_attempts(3))
}

/// The task ends at a shutdown or a crash. After a crash, nothing is released.
async fn start<D: Settable>(
    db: &D,
    clock: &Clock<D>,
    daily: &'static str,
) -> (Fence<D::Db>, JoinHandle<()>) {
    let fence = clock.replica(db, "replica").await;
    let jobs = fence.clone();
    let process = async move {
        let crash = Arc::new(Notify::new());
        let jobs = scheduler(&jobs)
            .concurrency(1)
            .job(|| work::<D>("daily", daily, crash.clone()))
            .job(|| work::<D>("monthly", "30 2 1 * *", crash.clone()));
        let mut jobs = Box::pin(jobs.run());
        tokio::select! {
            () = &mut jobs => {}
            () = crash.notified() => std::mem::forget(jobs),
        }
    };
    (fence, tokio::spawn(process))
}

async fn each_occurrence_has_one_effect_or_is_recorded<D: Settable>(db: D) {
    let clock = Clock::install(&db, "2026-12-31 12:00").await;
    let (mut replicas, mut daily) = (Vec::<(Fence<D::Db>, JoinHandle<()>)>::new(), "30 2 * * *");
    let (mut crashes, mut unexpired) = (0, 0);
    let outages = [date(2027, 2, 10)..date(2027, 2, 12), date(2027, 5, 27)..date(2027, 6, 4)];
    for day in date(2026, 12, 31).series(1.day()).take(366) {
        if outages.iter().any(|outage| outage.contains(&day)) {
            for (fence, _) in replicas.drain(..) {
                fence.shutdown(HOUR).await;
            }
            continue;
        }
        let times: &[&str] = match (day.month(), day.day()) {
            (3, 28) | (10, 31) => &["00:00", "00:30", "01:00", "01:30", "02:00"],
            (8, 3..=5) => &["00:30", "01:30"],
            (9, 3..=5) => &["01:30"],
            _ => &["06:00"],
        };
        // Rolling deploys move the job by an hour, and back before summer time ends.
        if let (month @ (8 | 9), 3..=5) = (day.month(), day.day()) {
            daily = if month == 8 { "30 3 * * *" } else { "30 2 * * *" };
            replicas.remove(0).0.shutdown(HOUR).await;
        }
        if day.day() == 20 {
            let connections = db.view().pids("simulated").await;
            assert!(!connections.is_empty());
            for pid in connections {
                db.view().terminate(pid).await;
            }
        }
        for time in times {
            clock.set(&db, &format!("{day} {time}")).await;
            let settled = async {
                for poll in 1_u32.. {
                    let crashed = replicas.extract_if(.., |(_, task)| task.is_finished()).count();
                    (crashes, unexpired) = (crashes + crashed, unexpired + crashed);
                    while replicas.len() < 3 {
                        replicas.push(start(&db, &clock, daily).await);
                    }
                    let state = rows(&db, &state(&clock)).await;
                    let count = |what| state.iter().filter(|it| *it == what).count();
                    if count("idle") == 2 {
                        break;
                    }
                    if state.len() == 2 && count("due") == 0 && count("held") == unexpired {
                        clock.advance(&db, 70).await;
                        unexpired = 0;
                    } else if poll.is_multiple_of(100) {
                        clock.tick(&db).await;
                    }
                    tokio::time::sleep(POLL / 4).await;
                }
            };
            fence_tests::stepper::within(&format!("{day} {time} is settled"), settled).await;
        }
    }
    let lost = db.int("SELECT count(*) FROM fenced_job_history WHERE outcome = 'lost'").await;
    assert_eq!((crashes, lost), (12, 12));

    let missing = ["05-27", "05-28", "05-29", "05-30", "05-31", "06-01", "11-11"];
    let days = date(2027, 1, 1).series(1.day()).take(365).map(|day| day.to_string());
    let (missed, ran): (Vec<_>, Vec<_>) = days.partition(|day| missing.contains(&&day[5..]));
    let effects = |lease| {
        format!("SELECT substr(work_key, 1, 10) FROM effects WHERE lease = '{lease}' ORDER BY 1")
    };
    assert_eq!(rows(&db, &effects("daily")).await, ran);
    let months: Vec<_> = (1..=12).map(|month| format!("2027-{month:02}-01")).collect();
    assert_eq!(rows(&db, &effects("monthly")).await, months);
    let recorded = "FROM fenced_job_history WHERE fence_token = 0 AND previous_at < due_at";
    assert_eq!(
        rows(&db, &format!("SELECT substr(work_key, 1, 10) {recorded} ORDER BY 1")).await,
        missed
    );
    let seams = format!(
        "SELECT DISTINCT since - coalesce(lag(through) \
            OVER (PARTITION BY lease ORDER BY through), since) \
         FROM (SELECT lease, since * 1000000 AS since, through * 1000000 AS through FROM effects \
            UNION ALL SELECT lease_name, previous_at, due_at {recorded}) periods"
    );
    assert_eq!(rows(&db, &seams).await, ["0"], "periods neither overlap nor leave a gap");
}

/// What each job waits for: its run, a replica, time to pass, or nothing.
fn state<D: Settable>(clock: &Clock<D>) -> String {
    let now = clock.now();
    let lease_time =
        if D::NAME == "postgres" { "public.clock_timestamp()" } else { &now.to_string() };
    let open = "SELECT 1 FROM fenced_job_work w WHERE w.lease_name = s.lease_name \
                AND w.state IN ('waiting', 'running')";
    format!(
        "SELECT CASE WHEN leased_until > {lease_time} THEN 'held' \
            WHEN next_due_at <= {now} THEN 'due' \
            WHEN EXISTS ({open} AND (w.retry_at <= {now} OR w.attempts = 3)) THEN 'due' \
            WHEN EXISTS ({open}) THEN 'backoff' ELSE 'idle' END \
         FROM fenced_job_schedules s JOIN fenced_job_leases USING (lease_name)"
    )
}
