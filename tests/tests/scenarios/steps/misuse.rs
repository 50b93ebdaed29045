//! Names and results that cannot be recorded, and deploys that change a step.

use std::{collections::HashMap, time::Duration};

use anyhow::bail;
use fence_runtime::{ErrorKind, RunError};
use fence_tests::conformance;
use serde::{Deserialize, Serialize};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_step_that_cannot_be_recorded_writes_nothing,
    a_job_without_a_work_key_has_no_steps,
    a_deploy_never_repeats_a_recorded_step,
    the_results_of_one_unit_are_limited,
    a_swallowed_shutdown_completes_nothing,
    a_forgotten_step_is_no_success,
}

fn assert_rejected<T: std::fmt::Debug>(result: Result<T, Error>, part: &str) {
    let error = result.unwrap_err();
    let text = error.to_string();
    assert!(
        error.kind() == ErrorKind::Config && text.contains(part) && !text.contains("secret"),
        "{text}"
    );
}

async fn returning<D: TestDb, T>(ctx: &Ctx<D>, name: &str, value: T) -> Result<T, Error>
where
    T: Serialize + for<'d> Deserialize<'d>,
{
    ctx.step(name, async |tx| add::<D>(tx, "ran").await.map(|_| value)).await
}

async fn a_step_that_cannot_be_recorded_writes_nothing<D: TestDb>(db: D) {
    let job = payout::<D, _>(|ctx| {
        Box::pin(async {
            for name in ["", " a", "a\n", &"a".repeat(191)] {
                assert_rejected(returning::<D, _>(ctx, name, 1).await, "step name");
            }
            assert_rejected(returning::<D, _>(ctx, "a", f64::NAN).await, "NaN or an infinity");
            assert_rejected(returning::<D, _>(ctx, "a", Some(None::<i64>)).await, "`Some(None)`");
            assert_rejected(
                returning::<D, _>(ctx, "a", HashMap::from([((1, 2), 3)])).await,
                "cannot be stored",
            );
            assert_rejected(
                returning::<D, _>(ctx, "a", "a".repeat(1 << 20)).await,
                "the limit is 1048576",
            );
            let first = ctx.step("a", async |tx| {
                assert_rejected(returning::<D, _>(ctx, "a", 2).await, "is already running");
                add::<D>(tx, "ran").await.map(|_| 1)
            });
            assert_eq!(first.await?, 1);
            assert_rejected(returning::<D, _>(ctx, "a", 3).await, "has already succeeded");
            ctx.complete(async |_| anyhow::Ok(())).await?;
            Ok(returning::<D, _>(ctx, "b", 1).await.unwrap_err().kind())
        })
    });
    assert_eq!(fence_with_entries(&db).await.run(job).await.unwrap(), ErrorKind::Completed);
    assert_eq!(entries(&db).await, ["ran"]);
}

async fn a_job_without_a_work_key_has_no_steps<D: TestDb>(db: D) {
    let fence = fence_with_entries(&db).await;
    let keys = |work| {
        let job = payout::<D, _>(|ctx| Box::pin(async { Ok(ctx.work_idempotency_key("charge")) }));
        fence.run(job.work(work))
    };
    assert_rejected(keys(Work::unnamed()).await.unwrap(), "has no work key");
    // Other systems have stored such keys, so they never change.
    assert_eq!(
        keys(Work::once("2027-01")).await.unwrap().unwrap(),
        "6127ac2a-f789-5365-9aed-2817bcb329aa"
    );
    assert_ne!(
        keys(Work::once("2027-02")).await.unwrap().unwrap(),
        "6127ac2a-f789-5365-9aed-2817bcb329aa"
    );

    let job = payout::<D, _>(|ctx| Box::pin(async { Ok(debit::<D>(ctx).await?) }));
    let error = fence.run(job.work(Work::unnamed())).await.unwrap_err().to_string();
    assert!(error.contains("has no work key"), "{error}");
}

async fn a_deploy_never_repeats_a_recorded_step<D: TestDb>(db: D) {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Receipt {
        rate: f64,
        #[serde(skip)]
        cached: bool,
    }
    const RATE: f64 = 51.248_178_375_505_404;
    let fence = fence_with_entries(&db).await;
    let old = payout::<D, ()>(|ctx| {
        Box::pin(async {
            let receipt = returning::<D, _>(ctx, "a", Receipt { rate: RATE, cached: true }).await?;
            assert_eq!(receipt, Receipt { rate: RATE, cached: false });
            returning::<D, _>(ctx, "b", "secret".to_owned()).await?;
            ctx.batches("c", (), async |_, ()| anyhow::Ok(None)).await?;
            bail!("a deploy")
        })
    });
    fence.run(old).await.unwrap_err().into_job().unwrap();
    let new = payout::<D, _>(|ctx| {
        Box::pin(async {
            assert_rejected(returning::<D, _>(ctx, "c", ()).await, "was recorded by `batches`");
            assert_rejected(returning::<D, _>(ctx, "b", 1).await, "cannot be read as `i32`");
            assert_rejected(ctx.batches("b", (), async |_, ()| Ok(None)).await, "without batches");
            returning::<D, _>(ctx, "added", ()).await?;
            Ok(returning::<D, _>(ctx, "a", Receipt { rate: 0.0, cached: true }).await?.rate)
        })
    });
    assert_eq!(fence.run(new).await.unwrap(), RATE);
    assert_eq!(entries(&db).await, ["ran"; 3]);
}

async fn the_results_of_one_unit_are_limited<D: TestDb>(db: D) {
    let fence = fence_with_entries(&db).await;
    for (count, bytes, part) in [
        (64, 1 << 20, "67108864 bytes of JSON, in which a character outside ASCII"),
        (100_000, 1, "100000 steps"),
    ] {
        let result = match D::NAME {
            "sqlite" => format!("printf('%.*c', {bytes}, '1')"),
            _ => format!("repeat('1', {bytes})"),
        };
        // Pairs of numbers, because MySQL ends a recursion after 1,000 rows.
        db.sql(format!(
            "DELETE FROM fenced_job_steps;
             INSERT INTO fenced_job_steps
             WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 399)
             SELECT '{LEASE}', 'pay', i, i, {result}, NULL, NULL, 1, 1, '', 0
             FROM (SELECT a.i * 400 + b.i + 1 AS i FROM n a, n b) pairs WHERE i <= {count}"
        ))
        .await;
        let job =
            payout::<D, _>(|ctx| Box::pin(async { Ok(returning::<D, _>(ctx, "a", 1).await?) }));
        let error = fence.run(job).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(entries(&db).await, [""; 0]);
}

async fn a_swallowed_shutdown_completes_nothing<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    for completes in [false, true] {
        let fence = db.fence().await;
        let stopped = fence.clone();
        let job = payout::<D, _>(move |ctx| {
            Box::pin(async move {
                let lines = ctx.batches("lines", 0, async |tx, at: i64| {
                    let fence = stopped.clone();
                    tokio::spawn(async move { fence.shutdown(Duration::from_secs(60)).await });
                    ctx.stopping().await;
                    add::<D>(tx, &format!("line {at}")).await.map(|_| Some(at + 1))
                });
                assert_eq!(lines.await.unwrap_err().kind(), ErrorKind::ShuttingDown);
                match completes {
                    true => ctx.complete(async |_| Ok(())).await,
                    false => ctx.transaction(async |_| Ok(())).await,
                }
            })
        });
        let error = fence.run(job.work(Work::once("pay").max_attempts(1))).await.unwrap_err();
        assert!(error.to_string().contains("a shutdown or a pause has stopped"), "{error}");
        let given_back = "SELECT attempts FROM fenced_job_work WHERE outcome = 'dropped'";
        assert_eq!(db.int(given_back).await, 0);
    }
    assert_eq!(entries(&db).await, ["line 0", "line 1"]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
}

async fn a_forgotten_step_is_no_success<D: TestDb>(db: D) {
    let job = payout::<D, _>(|ctx| {
        drop(ctx.effect("transfer", async |_| anyhow::Ok(())));
        Box::pin(async { Ok(()) })
    });
    assert!(matches!(db.fence().await.run(job).await, Err(RunError::Uncommitted(_))));
}
