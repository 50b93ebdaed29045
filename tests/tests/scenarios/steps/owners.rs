//! Only the lease's current owner, or an operator, changes a work row.

use std::time::Duration;

use fence_runtime::{ErrorKind, RunError};
use fence_tests::{
    ReadLeases,
    app::eventually,
    conformance,
    jobs::half_done,
    proxy::{Mode, Proxy, Route},
    servers::ConnectOptionsOf,
    stepper::Gate,
};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_stale_owner_changes_no_row_at_its_first_step,
    of_a_dismissal_and_a_start_one_wins,
}

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: a_dismissal_outdates_a_planned_start }
    use super::a_dismissal_outdates_a_planned_start;
}

async fn stored(db: &impl TestDb) -> Vec<Vec<Option<String>>> {
    let mut rows = Vec::new();
    for table in ["schedules", "work", "steps"] {
        rows.extend(db.sql(format!("SELECT * FROM fenced_job_{table} ORDER BY 1, 2")).await.values);
    }
    rows
}

/// A first step makes the work required, and adds its row if it has none.
async fn a_stale_owner_changes_no_row_at_its_first_step<D: TestDb>(db: D) {
    let (old, new) = (fence_with_entries(&db).await, db.fence().await);
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO);
    let works = [Work::once("pay"), Work::once("pay").backoff(HOUR, HOUR), yearly.max_attempts(9)];
    for (at, work) in works.into_iter().enumerate() {
        for successor in ["fails", "succeeds", "is running", "is a revocation"] {
            let (lease, gate) = (format!("{at}: {successor}"), Gate::new("before the step"));
            let inside = gate.clone();
            let stale = job(&lease, move |ctx| {
                Box::pin(async move {
                    inside.stop().await;
                    debit::<D>(ctx).await
                })
            });
            let stale = old.start(stale.ttl(HOUR).work(work.clone())).await.unwrap();
            gate.reached().await;
            let expire = "UPDATE fenced_job_leases SET leased_until = acquired_at";
            db.sql(format!("{expire} WHERE lease_name = '{lease}'")).await;
            let next = job(&lease, move |_| {
                Box::pin(async move {
                    anyhow::ensure!(successor != "fails", "the bank is closed");
                    if successor == "is running" {
                        std::future::pending::<()>().await;
                    }
                    Ok(())
                })
            });
            let next = next.ttl(HOUR).work(work.clone());
            match successor {
                "is running" => drop(new.start(next).await.unwrap()),
                "is a revocation" => {
                    _ = new.admin().revoke(&lease.parse().unwrap(), HOUR, "why").await.unwrap()
                }
                _ => assert_eq!(new.run(next).await.is_ok(), successor == "succeeds"),
            }
            eventually("the successor's end is stored", async || {
                let status = new.lease_status(&lease.parse().unwrap()).await.unwrap().unwrap();
                status.remaining.is_some() == (successor == "is running")
            })
            .await;
            let before = stored(&db).await;
            gate.open();
            assert!(stale.await.unwrap_err().is_lost(), "{lease}");
            old.released().await;
            assert_eq!(stored(&db).await, before, "{lease}");
        }
    }
    assert_eq!(entries(&db).await, [""; 0]);
}

fn last_attempt() -> Work {
    Work::once("pay").max_attempts(1)
}

/// Continues [`half_done`] once the gate opens.
fn continuing<D: TestDb>(lease: &str, gate: &Gate) -> Job<'static, D::Db, String, anyhow::Error> {
    let gate = gate.clone();
    let job = job(lease, move |ctx| {
        Box::pin(async move {
            gate.stop().await;
            ctx.step("debit", async |_| anyhow::Ok("a second debit".to_owned())).await
        })
    });
    job.ttl(HOUR).work(last_attempt())
}

async fn assert_refused<E: std::fmt::Debug>(db: &impl TestDb, lease: &str, error: RunError<E>) {
    let RunError::Fence(error) = error else { panic!("{error:?}") };
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("--afresh"), "{error}");
    let row = format!("FROM fenced_job_work WHERE lease_name = '{lease}' AND state = 'dismissed'");
    assert_eq!(db.int(format!("SELECT attempts {row}")).await, 1);
    assert_eq!(db.int(format!("{RECORDS} WHERE lease_name = '{lease}'")).await, 2);
}

async fn of_a_dismissal_and_a_start_one_wins<D: TestDb>(db: D) {
    let (fence, admin) = (db.fence().await, db.fence().await.admin());
    let (mut rng, mut wins) = (fence_tests::seeded_rng(), [0, 0]);
    // The start's delay moves towards the moment at which the dismissal commits.
    let mut delay = Duration::from_millis(4);
    for round in 0..2 * fence_tests::rounds() {
        let (lease, gate) = (format!("payout:{round}"), Gate::new("the dismissal has returned"));
        fence.run(half_done(&lease).work(last_attempt())).await.unwrap_err();
        fence.released().await;
        let name = lease.parse().unwrap();
        let start = async {
            tokio::time::sleep(delay).await;
            // The dismissal's lock can make the lease look held.
            fence.start(continuing::<D>(&lease, &gate).wait(HOUR)).await
        };
        let (dismissed, started) = tokio::join!(admin.dismiss(&name, None, None, "why"), start);
        gate.open();
        let has_started = started.is_ok();
        assert_eq!(dismissed.unwrap(), u64::from(!has_started), "{lease}");
        match started {
            Ok(run) => assert_eq!(run.await.unwrap(), "IBAN"),
            Err(error) => assert_refused(&db, &lease, error).await,
        }
        wins[usize::from(has_started)] += 1;
        let factor = 1.0 + rng.f64();
        delay = if has_started { delay.mul_f64(factor) } else { delay.div_f64(factor) };
    }
    println!("the dismissal won {} times, and the start {} times", wins[0], wins[1]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work").await, wins[0]);
}

/// The start has read the row before the dismissal, and its acquire arrives afterwards.
async fn a_dismissal_outdates_a_planned_start<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (direct, (proxy, builder)) = (db.fence().await, Proxy::before_pool(&db, 2).await);
    let (fence, gate) = (builder.build().await.unwrap(), Gate::new("open"));
    direct.run(half_done(LEASE).work(last_attempt())).await.unwrap_err();
    direct.released().await;
    gate.open();
    proxy.set_at("fence_start", Mode::Hold);
    let (run, ()) = tokio::join!(fence.run(continuing::<D>(LEASE, &gate)), async {
        eventually("the acquire is sent", async || !proxy.is_armed()).await;
        let (admin, lease) = (direct.admin(), LEASE.parse().unwrap());
        assert_eq!(admin.dismiss(&lease, None, None, "why").await.unwrap(), 1);
        proxy.set(Mode::Pass);
    });
    assert_refused(&db, LEASE, run.unwrap_err()).await;
}
