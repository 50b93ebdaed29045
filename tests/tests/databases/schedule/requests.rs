//! Schedulers carry out triggers and reruns.

use std::sync::{Arc, Mutex};

use fence_tests::conformance;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    one_replica_carries_out_a_request,
    a_request_repairs_work_that_was_given_up,
    a_rerun_does_not_repeat_a_retry_that_came_first,
}

const PENDING: &str = "SELECT count(request_id) FROM fenced_job_work";

async fn one_replica_carries_out_a_request<D: TestDb>(db: D) {
    db.sql(EFFECTS).await;
    let (seen, lease) = (Arc::new(Mutex::new(Vec::new())), LEASE.parse().unwrap());
    let replicas = [replica(&db, "a").await, replica(&db, "b").await, replica(&db, "c").await];
    for fence in &replicas {
        let seen = seen.clone();
        let jobs = scheduler(fence).job(move || {
            let seen = seen.clone();
            job(LEASE, move |ctx| {
                seen.lock().unwrap().push(ctx.rerun_id().map(str::to_owned));
                Box::pin(async {
                    if ctx.period().is_ok() { write::<D>(ctx).await } else { Ok(()) }
                })
            })
            .work(yearly().required(false))
        });
        tokio::spawn(jobs.run());
    }
    await_rows(&db, RUNS, &["succeeded 1"]).await;
    let key = db.text("SELECT work_key FROM effects").await.unwrap();
    let record = format!("SELECT fence_token FROM fenced_job_done WHERE work_key = '{key}'");
    let (original, admin) = (db.int(&record).await, replicas[0].admin());

    let rerun = admin.rerun(&lease, None, &key, "wrong rates").await.unwrap();
    await_rows(&db, PENDING, &["0"]).await;
    let effects = rows(&db, "SELECT * FROM effects").await;
    assert_eq!(effects, [&*effects[0]; 2], "the same key and period");
    assert_eq!(db.int(&record).await, original);

    admin.trigger(&lease, None, "now").await.unwrap();
    await_rows(&db, PENDING, &["0"]).await;
    for fence in &replicas {
        fence.shutdown(HOUR).await;
    }
    assert_eq!(rows(&db, "SELECT * FROM effects").await, effects, "an extra run has no period");
    assert_eq!(*seen.lock().unwrap(), [None, Some(rerun.id), None]);
    assert_eq!(rows(&db, RUNS).await, ["succeeded 1"; 3]);
}

async fn a_request_repairs_work_that_was_given_up<D: TestDb>(db: D) {
    let (fence, lease) = (replica(&db, "a").await, LEASE.parse().unwrap());
    // It fails until its table exists, and ends without `complete`.
    let jobs = scheduler(&fence).job(|| -> TestJob<D> {
        job(LEASE, |ctx| {
            Box::pin(async {
                ctx.execute(sqlx::raw_sql("INSERT INTO effects (since) VALUES (1)")).await?;
                Ok(())
            })
        })
        .work(yearly().backoff(POLL, POLL).max_attempts(2))
    });
    tokio::spawn(jobs.run());
    await_rows(&db, "SELECT count(cause) FROM fenced_job_work", &["1"]).await;
    let key = fence.admin().trigger(&lease, None, "try").await.unwrap().work_key;
    await_rows(&db, PENDING, &["0"]).await;
    assert_eq!(health(&fence, LEASE).await, Health::GivenUp);

    db.sql(EFFECTS).await;
    fence.admin().rerun(&lease, None, &key, "repaired").await.unwrap();
    await_rows(&db, PENDING, &["0"]).await;
    assert_eq!(
        rows(&db, RUNS).await,
        ["failed 1", "failed 2", "failed 3", "failed 4", "succeeded 5"]
    );
    assert!(fence.run(writing::<D>(LEASE, yearly())).await.unwrap_err().is_done());
    eventually("it is healthy", async || health(&fence, LEASE).await == Health::Ok).await;

    db.sql("DROP TABLE effects").await;
    fence.admin().trigger(&lease, None, "an extra run that fails").await.unwrap();
    await_rows(&db, PENDING, &["0"]).await;
    eventually("it stays healthy", async || health(&fence, LEASE).await == Health::Ok).await;
}

async fn a_rerun_does_not_repeat_a_retry_that_came_first<D: TestDb>(db: D) {
    let (fence, job) = (replica(&db, "a").await, || writing::<D>(LEASE, yearly()));
    fence.run(job()).await.unwrap_err();
    let key = db.text("SELECT work_key FROM fenced_job_work").await.unwrap();
    fence.admin().rerun(&LEASE.parse().unwrap(), None, &key, "repaired").await.unwrap();
    db.sql(EFFECTS).await;
    fence.run(job()).await.unwrap();
    tokio::spawn(scheduler(&fence).job(job).run());
    await_rows(&db, PENDING, &["0"]).await;
    assert_eq!(db.int("SELECT count(*) FROM effects").await, 1);
}
