//! A job that has called `ctx.complete` succeeds only if a completion commits.

use std::{future::pending, sync::Arc};

use anyhow::anyhow;
use fence_runtime::{Error, Fence, FenceCtx, RunError, Work};
use fence_tests::{
    app::{RUNS, count, insert},
    conformance,
    jobs::job,
    owner::Named,
    parked::{HOUR, row},
    servers::TestDb,
};
use tokio::sync::Notify;

conformance! { on postgres, sqlite, mysql, mariadb:
    ok_after_a_failed_completion_is_a_failed_attempt,
    a_job_may_return_the_error_or_complete_again,
}

mod with_deferred_constraints {
    use super::*;

    conformance! { on postgres, sqlite: ok_after_a_refused_commit_is_a_failed_attempt }
}

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;

#[derive(Clone, Copy, Debug)]
enum Failure {
    ErrorBeforeAnyWrite,
    ErrorAfterAWrite,
    Unwritten,
    RefusedBegin,
    RefusedCommit,
    Cancelled,
}

impl Failure {
    /// Calls `ctx.complete` so that it fails in this way.
    async fn complete<D: TestDb>(self, ctx: &Ctx<D>, db: &D) -> anyhow::Result<()> {
        match self {
            Self::ErrorBeforeAnyWrite => ctx.complete(async |_| Err(anyhow!("no rate"))).await,
            Self::ErrorAfterAWrite => {
                ctx.complete(async |tx| {
                    insert::<D>(tx, 3).await?;
                    Err(anyhow!("no rate"))
                })
                .await
            }
            Self::Unwritten => {
                complete_with_sql::<D>(ctx, "DELETE FROM runs WHERE run_id = 7").await
            }
            Self::RefusedBegin => {
                db.sql("ALTER TABLE fenced_job_leases RENAME TO hidden").await;
                let refused = ctx.complete(async |_| anyhow::Ok(())).await;
                db.sql("ALTER TABLE hidden RENAME TO fenced_job_leases").await;
                refused
            }
            Self::RefusedCommit => {
                complete_with_sql::<D>(ctx, "INSERT INTO parts VALUES (7)").await
            }
            Self::Cancelled => {
                let in_closure = Notify::new();
                let hangs = ctx.complete(async |_| {
                    in_closure.notify_one();
                    pending().await
                });
                tokio::select! {
                    completed = hangs => completed,
                    () = in_closure.notified() => Err(anyhow!("a timeout")),
                }
            }
        }
    }
}

async fn complete_with_sql<D: TestDb>(ctx: &Ctx<D>, sql: &'static str) -> anyhow::Result<()> {
    let write = sqlx::query(sql);
    Ok(ctx.complete(async |tx| tx.terminal(write).await.map(drop)).await?)
}

/// Runs jobs that ignore the failure, and lists those whose attempt has not failed.
async fn wrong_results<D: TestDb>(
    db: &Arc<D>,
    fence: &Fence<D::Db>,
    failure: Failure,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for (has_key, commits_later) in [(true, false), (true, true), (false, false)] {
        let lease = format!("{failure:?}:{has_key}:{commits_later}").to_lowercase();
        let in_job = db.clone();
        let careless = job(&lease, move |ctx| {
            Box::pin(async move {
                failure.complete(ctx, &*in_job).await.unwrap_err();
                if commits_later {
                    let log = sqlx::query("UPDATE attempts SET n = n + 1");
                    ctx.execute(log).await?;
                }
                Ok::<_, Error>(())
            })
        });
        let work = if has_key { Work::once("payout").max_attempts(3) } else { Work::unnamed() };
        let result = fence.run(careless.ttl(HOUR).work(work)).await;
        let outcome = row(fence, &lease).await.outcome.unwrap();
        if !result.is_err_and(|error| error.is_uncommitted()) || !outcome.starts_with("failed") {
            wrong.push(format!("{lease}: {outcome}"));
        }
    }
    wrong
}

async fn setup<D: TestDb>(db: D) -> (Arc<D>, Fence<D::Db>) {
    db.sql(RUNS).await;
    db.sql("CREATE TABLE attempts (n int)").await;
    db.sql("INSERT INTO attempts VALUES (0)").await;
    let fence = db.fence().await;
    (Arc::new(db), fence)
}

async fn ok_after_a_failed_completion_is_a_failed_attempt<D: TestDb>(db: D) {
    use Failure::*;
    let (db, fence) = setup(db).await;
    let mut wrong = Vec::new();
    for failure in [ErrorBeforeAnyWrite, ErrorAfterAWrite, Unwritten, RefusedBegin, Cancelled] {
        wrong.extend(wrong_results(&db, &fence, failure).await);
    }
    assert_eq!(wrong, [""; 0]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
    let retried = "SELECT count(*) FROM fenced_job_work WHERE state = 'waiting' AND attempts = 1
        AND work_key = 'payout'";
    assert_eq!((db.int(retried).await, count(&*db, 3).await), (10, 0));
}

async fn ok_after_a_refused_commit_is_a_failed_attempt<D: TestDb>(db: D) {
    let (db, fence) = setup(db).await;
    db.sql("CREATE TABLE parts (run_id bigint REFERENCES runs DEFERRABLE INITIALLY DEFERRED)")
        .await;
    assert_eq!(wrong_results(&db, &fence, Failure::RefusedCommit).await, [""; 0]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
}

async fn a_job_may_return_the_error_or_complete_again<D: TestDb>(db: D) {
    let (db, fence) = setup(db).await;
    let payout = |tries_again: bool| {
        let db = db.clone();
        let payout = job("payout", move |ctx| {
            Box::pin(async move {
                let failed = Failure::ErrorAfterAWrite.complete(ctx, &*db).await;
                if !tries_again {
                    return failed;
                }
                ctx.complete(async |tx| anyhow::Ok(insert::<D>(tx, 2).await?)).await?;
                // The work is done, so this error changes nothing.
                ctx.complete(async |_| anyhow::Ok(())).await.unwrap_err();
                Ok(())
            })
        });
        payout.ttl(HOUR).work(Work::once("payout"))
    };
    let error = fence.run(payout(false)).await.unwrap_err();
    assert!(matches!(&error, RunError::Job(error) if error.to_string() == "no rate"), "{error}");
    fence.run(payout(true)).await.unwrap();
    assert!(fence.run(payout(true)).await.unwrap_err().is_done());
    assert_eq!((count(&*db, 3).await, count(&*db, 2).await), (0, 1));
}
