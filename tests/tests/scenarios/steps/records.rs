//! What is recorded, by whom, and for how long.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{bail, ensure};
use fence_runtime::{
    ErrorKind,
    testing::{self, Point},
};
use fence_tests::{conformance, jobs::token_of};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_retry_continues_after_the_last_record,
    a_stale_owner_records_nothing,
    the_database_rejects_a_second_commit,
    the_largest_result_is_stored,
}

async fn a_retry_continues_after_the_last_record<D: TestDb>(db: D) {
    const LINES: &str = "lines: '; \\ $step {x} <ü>";
    let (fence, keys) = (fence_with_entries(&db).await, Arc::new(Mutex::new(Vec::new())));
    let attempt = |number: i64| {
        let keys = keys.clone();
        fence.run(payout::<D, _>(move |ctx| {
            Box::pin(async move {
                let debited_by = debit::<D>(ctx).await?;
                let transfer = ctx.effect("transfer", async |key| {
                    keys.lock().unwrap().push(key.to_owned());
                    ensure!(number > 2, "the bank is closed");
                    Ok(format!("secret; '€\0\u{1f600}{number}"))
                });
                let receipt = transfer.await?;
                let lines = ctx.batches(LINES, 0, async |tx, after: i64| {
                    if after == 3 {
                        return Ok(None);
                    }
                    add::<D>(tx, &format!("line {after}")).await?;
                    ensure!((number, after) != (3, 2), "no rates");
                    Ok(Some(after + 1))
                });
                let cursor = lines.await?;
                ensure!(number > 4, "one more");
                Ok((debited_by, receipt, cursor, ctx.work_idempotency_key("transfer")?))
            })
        }))
    };
    let mut shown = Vec::new();
    for number in 1..=4 {
        attempt(number).await.unwrap_err().into_job().unwrap();
        let report = fence.admin().lease(&LEASE.parse().unwrap()).await.unwrap().unwrap();
        assert!(!format!("{report:?}").contains("secret"));
        assert_eq!(report.jobs[0].attempts, number.cast_unsigned());
        shown.push(report.jobs[0].last_step.as_ref().unwrap().to_string());
    }
    let lines = ["batch 2, cursor 2", "batch 4, cursor 3, finished"];
    assert_eq!(shown[..2], ["debit (1 recorded)"; 2]);
    assert_eq!(shown[2..], lines.map(|it| format!("{LINES} (3 recorded), {it}")));
    assert_eq!(db.int(RECORDS).await, 3);

    let (debited_by, receipt, cursor, key) = attempt(5).await.unwrap();
    assert_eq!((debited_by, &*receipt, cursor), (1, "secret; '€\0\u{1f600}3", 3));
    assert_eq!(*keys.lock().unwrap(), [&*key; 3]);
    assert_eq!(entries(&db).await, ["debit", "line 0", "line 1", "line 2"]);
    assert_eq!(db.int(format!("SELECT ({RECORDS}) + count(*) FROM fenced_job_work")).await, 0);
}

async fn a_stale_owner_records_nothing<D: TestDb>(db: D) {
    let fence = fence_with_entries(&db).await;
    let points = [
        Point::Start,
        Point::BeforeTransaction(1),
        Point::AfterTransaction(1),
        Point::AfterEffect(1),
    ];
    for (point, (records, calls)) in points.into_iter().zip([(0, 0), (0, 0), (1, 0), (1, 1)]) {
        db.sql("DELETE FROM fenced_job_steps; DELETE FROM fenced_job_work").await;
        let called = Arc::new(Mutex::new(0));
        let counted = called.clone();
        let stale = payout::<D, _>(move |ctx| {
            Box::pin(async move {
                debit::<D>(ctx).await?;
                let transfer = ctx.effect("transfer", async |_| {
                    *counted.lock().unwrap() += 1;
                    Ok(())
                });
                transfer.await
            })
        });
        let taken = testing::takeover(&fence, stale, point, fence.run(token_of(LEASE)));
        assert!(taken.await.unwrap().0.unwrap_err().is_lost(), "{point}");
        let marks = db.int("SELECT count(*) FROM fenced_job_work").await;
        assert_eq!((marks, db.int(RECORDS).await, *called.lock().unwrap()), (1, records, calls));
    }
}

/// The run does not know of these records, as after a commit whose outcome stayed unknown.
async fn the_database_rejects_a_second_commit<D: TestDb>(db: D) {
    let (fence, db) = (fence_with_entries(&db).await, Arc::new(db));
    let other = db.clone();
    let job = payout::<D, _>(move |ctx| {
        Box::pin(async move {
            ctx.step("first", async |_| anyhow::Ok(())).await?;
            let forged = "INSERT INTO fenced_job_steps VALUES
                ('payout:7', 'pay', 'debit', 9, '77', NULL, NULL, 1, 1, 'other', 0),
                ('payout:7', 'pay', 'lines', 9, NULL, 1, '5', 0, 1, 'other', 0)";
            other.sql(forged).await;
            assert_eq!(debit::<D>(ctx).await.unwrap_err().kind(), ErrorKind::RolledBack);
            assert_eq!(debit::<D>(ctx).await?, 77);

            let lines = |is_forged| {
                ctx.batches("lines", 0, async move |tx, after: i64| {
                    if is_forged {
                        let sql = "UPDATE fenced_job_steps SET batches = 8 WHERE step = 'lines'";
                        tx.terminal(sqlx::query(sql)).await?;
                    }
                    add::<D>(tx, &format!("line {after}"))
                        .await
                        .map(|_| (after < 6).then_some(after + 1))
                })
            };
            for is_forged in [false, true] {
                assert_eq!(lines(is_forged).await.unwrap_err().kind(), ErrorKind::RolledBack);
            }
            Ok(lines(false).await?)
        })
    });
    assert_eq!(fence.run(job).await.unwrap(), 6);
    assert_eq!(entries(&*db).await, ["line 5", "line 6"]);
}

async fn the_largest_result_is_stored<D: TestDb>(db: D) {
    // Encoding the result takes long in a debug build on a busy machine.
    let builder = db.builder(db.pool().clone()).response_timeout(Duration::from_secs(60));
    let (fence, text) = (builder.build().await.unwrap(), "ü".repeat((1 << 19) - 1));
    for value in [text.clone(), String::new()] {
        let job = payout::<D, ()>(|ctx| {
            Box::pin(async move {
                let stored = ctx.step("s".repeat(190), async |_| anyhow::Ok(value)).await?;
                bail!("{} bytes", stored.len())
            })
        });
        assert_eq!(fence.run(job).await.unwrap_err().to_string(), format!("{} bytes", text.len()));
    }
}
