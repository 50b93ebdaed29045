//! A job that stops early and returns `Ok` has not done its work.

use std::time::Duration;

use fence_runtime::{Error, ErrorKind, Fence, FenceCtx, OnLost, RunError, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job},
    owner::Named,
    parked::HOUR,
    servers::TestDb,
    stepper::{Gate, within},
};

conformance! { on postgres, mysql, mariadb, sqlite:
    the_next_replica_pays_the_rest_after_a_deploy,
    work_continues_after_a_pause,
    work_continues_after_an_expiry_that_the_job_has_noticed,
    a_shutdown_leaves_other_successes_alone,
}

const TABLE: &str = "CREATE TABLE paid (n integer)";
const PAY: &str = "INSERT INTO paid VALUES (1)";
const PAID: &str = "SELECT count(*) FROM paid";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;
type Payout<D> = Job<'static, <D as TestDb>::Db, (), Error>;

/// How a job learns that it should stop.
#[derive(Clone, Copy, Debug)]
enum Signal {
    IsStopping,
    Stopping,
    IsLost,
    Lost,
    Check,
    Progress,
}

impl Signal {
    async fn wait<D: TestDb>(self, ctx: &Ctx<D>) {
        match self {
            Self::IsStopping => eventually("the stop", async || ctx.is_stopping()).await,
            Self::Stopping => ctx.stopping().await,
            Self::IsLost => eventually("the loss", async || ctx.is_lost()).await,
            Self::Lost => ctx.lost().await,
            Self::Check => eventually("an error", async || ctx.check().await.is_err()).await,
            Self::Progress => {
                eventually("an error", async || ctx.progress("1 of 20").await.is_err()).await;
            }
        }
    }
}

fn one_attempt() -> Work {
    Work::once("pay").max_attempts(1)
}

/// Pays the first of 20 rows, and returns `Ok` at the signal.
fn interrupted<D: TestDb>(lease: &str, signal: Signal) -> Payout<D> {
    let payout = job(lease, move |ctx| {
        Box::pin(async move {
            ctx.execute(sqlx::query(PAY)).await?;
            signal.wait::<D>(ctx).await;
            Ok(())
        })
    });
    payout.work(one_attempt()).ttl(HOUR).renew(Duration::from_millis(50))
}

fn the_rest<D: TestDb>(lease: &str) -> Payout<D> {
    let payout = job(lease, |ctx| {
        Box::pin(async move {
            for _ in 1..20 {
                ctx.execute(sqlx::query(PAY)).await?;
            }
            Ok(())
        })
    });
    payout.work(one_attempt()).ttl(HOUR)
}

/// Runs the job, and awaits `stop` after its first row.
async fn stop_halfway<D: TestDb>(
    db: &D,
    fence: &Fence<D::Db>,
    payout: Payout<D>,
    stop: impl Future,
) -> RunError<Error> {
    let stop = async {
        eventually("the first row is paid", async || db.int(PAID).await == 1).await;
        stop.await;
    };
    let (ended, ()) = within("the job", async { tokio::join!(fence.run(payout), stop) }).await;
    ended.expect_err("the work counts as done after 1 of 20 rows")
}

/// A scheduler starts the work only if the stop has not used up its one attempt.
async fn assert_resumes<D: TestDb>(db: &D, lease: &str) {
    let fence = db.fence().await;
    let runs = fence.scheduler().job(|| the_rest::<D>(lease)).run_due().await.unwrap();
    assert_eq!(runs.succeeded, 1);
    assert_eq!(db.sql("DELETE FROM paid").await.rows, 20);
}

fn has_kind(error: &RunError<Error>, kind: ErrorKind) -> bool {
    matches!(error, RunError::Uncommitted(error) if error.kind() == kind)
}

async fn the_next_replica_pays_the_rest_after_a_deploy<D: TestDb>(db: D) {
    db.sql(TABLE).await;
    for signal in [Signal::IsStopping, Signal::Stopping] {
        let (fence, lease) = (db.fence().await, format!("{signal:?}"));
        let payout = interrupted::<D>(&lease, signal);
        let error = stop_halfway(&db, &fence, payout, async { fence.shutdown(HOUR).await }).await;
        assert!(has_kind(&error, ErrorKind::ShuttingDown), "{error}");
        assert_resumes(&db, &lease).await;
    }
}

async fn work_continues_after_a_pause<D: TestDb>(db: D) {
    db.sql(TABLE).await;
    let fence = db.fence().await;
    let (admin, lease) = (fence.admin(), "payout".parse().unwrap());
    let pause = async { admin.pause(&lease, "audit").await.unwrap() };
    let payout = interrupted::<D>("payout", Signal::IsStopping);
    let error = stop_halfway(&db, &fence, payout, pause).await;
    assert!(has_kind(&error, ErrorKind::Paused), "{error}");
    admin.resume(&lease, "done").await.unwrap();
    assert_resumes(&db, "payout").await;
}

/// Nobody takes the lease over, so the database would still accept the completion record.
async fn work_continues_after_an_expiry_that_the_job_has_noticed<D: TestDb>(db: D) {
    db.sql(TABLE).await;
    let fence = db.fence().await;
    for signal in [Signal::IsLost, Signal::Lost, Signal::Check, Signal::Progress] {
        let lease = format!("{signal:?}");
        let payout = interrupted::<D>(&lease, signal).on_lost(OnLost::Signal);
        let payout = match signal {
            Signal::IsLost | Signal::Lost => payout,
            _ => payout.renew(HOUR / 3),
        };
        // `TestDb::expire` would make the lease look released.
        let past = if D::NAME == "postgres" { "'2000-01-01'" } else { "1" };
        let expire = format!(
            "UPDATE fenced_job_leases SET leased_until = {past} WHERE lease_name = '{lease}'"
        );
        let error = stop_halfway(&db, &fence, payout, db.sql(expire)).await;
        assert!(error.is_lost(), "{signal:?}: {error}");
        fence.run(the_rest::<D>(&lease)).await.unwrap();
        assert_eq!(db.sql("DELETE FROM paid").await.rows, 20);
    }
}

async fn a_shutdown_leaves_other_successes_alone<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let completes: Payout<D> = job("completes", |ctx| {
        Box::pin(async move {
            ctx.stopping().await;
            ctx.complete(async |_| Ok(())).await
        })
    });
    let has_no_key: Payout<D> = job("loop", |ctx| {
        Box::pin(async move {
            ctx.stopping().await;
            Ok(())
        })
    });
    let gate = Gate::new("blind");
    let stop = gate.clone();
    let never_looks: Payout<D> = job("blind", |_| Box::pin(async { Ok(()) }));
    let never_looks = never_looks.after(async move { stop.stop().await });

    let completes = fence.start(completes.work(one_attempt())).await.unwrap();
    let has_no_key = fence.start(has_no_key).await.unwrap();
    let never_looks = fence.start(never_looks.work(one_attempt())).await.unwrap();
    let runs = async {
        has_no_key.await.unwrap();
        completes.await.unwrap();
        gate.open();
        never_looks.await.unwrap();
    };
    within("the shutdown", async { tokio::join!(fence.shutdown(HOUR), runs) }).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 2);
}
