//! Guards with the rest of fence. These do not depend on the driver.

use fence_runtime::{
    admin::{Health, StatusQuery},
    sqlx::{ConnectOptions, PgPool},
    testing,
};
use fence_tests::{
    app::eventually,
    conformance,
    proxy::{Mode, Proxy},
    servers::Cluster,
};

use super::*;

#[path = "../../../../examples/tests/examples/support.rs"]
mod support;

conformance! { on postgres:
    a_crash_before_the_release_repeats_nothing,
    a_forgotten_guard_is_not_retried,
    a_takeover_in_this_process_is_named,
    the_documented_privileges_are_enough,
    a_long_run_keeps_few_receipts,
    the_explorer_finds_a_write_before_the_completion,
    a_standby_rejects_the_guard,
    the_example_runs,
}

/// The run is frozen for good between the driver's commit and the release.
async fn a_crash_before_the_release_repeats_nothing(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let (proxy, builder) = Proxy::before_pool(&rig.db, 1).await;
    let yearly = Work::every(HOUR * 24 * 365, Duration::ZERO).required(true).max_attempts(1);
    let other = &rig.db.builder(rig.db.pool().clone()).history(HOUR).build().await.unwrap();
    let crashing = builder.history(HOUR).build().await.unwrap();
    let make = || {
        let job = payout(|ctx, _| {
            Box::pin(async move {
                ctx.step("first", async |_| anyhow::Ok(())).await?;
                pay(ctx, &mut rig.client().await).await
            })
        });
        job.with_work(yearly.clone())
    };
    proxy.set_at("fence_lock_own", Mode::Swallow);
    let mut run = Box::pin(crashing.run(make()));
    tokio::select! {
        biased;
        () = eventually("the release is sent", async || !proxy.is_armed()) => std::mem::forget(run),
        ended = &mut run => panic!("{ended:?}"),
    }
    assert_eq!(rig.db.int("SELECT count(*) FROM fenced_job_work").await, 1);
    assert_eq!(rig.db.int("SELECT count(*) FROM fenced_job_steps").await, 0, "a rerun runs them");

    rig.db.sql("UPDATE fenced_job_leases SET leased_until = now()").await;
    let counts = other.scheduler().job(make).run_due().await.unwrap();
    assert_eq!((counts.succeeded, counts.given_up), (0, 0));
    assert_eq!(rig.paid().await, "1");
    let status = other.admin().status(&StatusQuery::new()).await.unwrap();
    assert_eq!(status.leases[0].health, Health::Ok, "{status:#?}");
    assert_eq!(rig.db.int("SELECT count(*) FROM fenced_job_work").await, 0);
}

async fn a_forgotten_guard_is_not_retried(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let make = || {
        payout(|ctx, _| {
            Box::pin(async move {
                let mut client = rig.client().await;
                ctx.complete_guarded(async |_| client.transaction(vec![Pay(9)]).await).await
            })
        })
    };
    assert_eq!(rig.fence.scheduler().job(make).run_due().await.unwrap().given_up, 1);
    assert_eq!(rig.paid().await, "9");
}

async fn a_takeover_in_this_process_is_named(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let successor = async { rig.fence.run(rig.correct().await).await.unwrap() };
    let point = testing::Point::BeforeTransaction(1);
    let (stale, _) =
        testing::takeover(&rig.fence, rig.correct().await, point, successor).await.unwrap();
    let error = stale.unwrap_err().to_string();
    assert!(error.contains("superseded by fencing token"), "{error}");
}

/// A built-in role stands in for the driver's.
async fn the_documented_privileges_are_enough(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let grants = "GRANT SELECT, UPDATE ON fenced_job_leases TO pg_monitor;
                  GRANT INSERT ON fenced_job_receipts, fenced_job_done, payouts TO pg_monitor";
    rig.db.sql(grants).await;
    let client = &mut rig.client().await;
    client.send("SET ROLE pg_monitor").await.unwrap();
    // Only required work has a row in `fenced_job_work`, which the guard must not need.
    let required = Work::every(HOUR, Duration::ZERO).required(true);
    for work in [Work::once("pay"), Work::unnamed(), required] {
        let job = payout(|ctx, _| Box::pin(pay(ctx, client)));
        rig.fence.run(job.with_work(work)).await.unwrap();
    }
    assert_eq!(rig.db.int("SELECT count(*) FROM payouts").await, 3);
}

async fn a_long_run_keeps_few_receipts(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Tokio).await;
    let relay = payout(|ctx, _| {
        Box::pin(async move {
            let mut client = rig.client().await;
            for _ in 0..5 {
                ctx.guarded(async |guard| client.transaction(vec![Sql(guard.sql())]).await).await?;
            }
            Ok(rig.db.int("SELECT count(*) FROM fenced_job_receipts").await)
        })
    });
    assert_eq!(rig.fence.run(relay).await.unwrap(), 1);
}

async fn the_explorer_finds_a_write_before_the_completion(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Diesel).await;
    for completes in [true, false] {
        let make = || {
            payout(move |ctx, _| {
                Box::pin(async move {
                    let client = &mut rig.client().await;
                    if completes {
                        return pay(ctx, client).await;
                    }
                    ctx.guarded(async |it| client.transaction(vec![Sql(it.sql()), Pay(1)]).await)
                        .await
                })
            })
        };
        let setup = async || {
            rig.db.sql("DELETE FROM payouts").await;
            Ok(())
        };
        let check = async || match rig.db.int("SELECT count(*) FROM payouts").await {
            1 => Ok(()),
            count => Err(format!("{count} payouts").into()),
        };
        match testing::explore(&rig.fence, setup, make, check).await {
            Ok(_) => assert!(completes),
            Err(failure) => assert!(!completes && failure.to_string().contains("2 payouts")),
        }
    }
}

async fn a_standby_rejects_the_guard(_: PostgresDb) {
    let cluster = Cluster::start().await;
    let pool: PgPool = cluster.primary.pool("fence");
    let fence = Fence::builder(pool).migrate().build().await.unwrap();
    let Cluster { primary, standby, .. } = &cluster;
    let misrouted = payout(|ctx, _| {
        Box::pin(async move {
            standby.catch_up(primary).await;
            let mut url = standby.options("driver").to_url_lossy();
            url.set_query(None);
            pay(ctx, &mut Driver::Tokio.connect(url.as_str()).await?).await
        })
    });
    assert_has(
        Err::<(), _>(fence.run(misrouted).await.unwrap_err().into_job().unwrap()),
        "read-only",
    );
}

async fn the_example_runs(db: PostgresDb) {
    let output = support::example("diesel").output().unwrap();
    let expected = "the stalled run is rejected: true\n\
                    an unfenced write is rejected: true\n\
                    invoices in the database: 1\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    drop(db);
}
