//! The demo: worker A is frozen until its lease expires, worker B takes over and completes the run,
//! then A resumes and the database rejects its write.

mod process;
mod timeline;
pub(crate) mod worker;

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use fence_runtime::{LeaseName, LeaseStatus};
use serde_json::json;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, Sqlite};

use self::{
    process::Worker,
    worker::{Event, Task},
};
use crate::{Report, connect::Address, csv::Files, dialect::Dialect, job::LEASE, runs::Run};

pub(crate) async fn show<DB: Dialect>(
    run: &Run<DB>,
    address: Address,
    files: Files,
) -> anyhow::Result<Report> {
    let task = Task { address, files, run: run.id };
    let (mut a, first_token) = start_and_freeze(run, &task).await?;
    let frozen_at = Instant::now();
    let remaining = lease(run).await?.remaining.unwrap_or_default();
    timeline::line("demo", &format!("freezes A (SIGSTOP); its lease expires in {remaining:.1?}"))?;

    let mut b = Worker::start("B", &task).await?;
    let (second_token, deleted) = b.until_compared().await?.context("worker B lost the lease")?;
    b.complete().await?;
    let (lease, before) = (lease(run).await?, run.summary().await?);

    let frozen_for = frozen_at.elapsed();
    timeline::line("demo", &format!("resumes A (SIGCONT) after {frozen_for:.1?}"))?;
    a.resume()?;
    let (stale, text, by, error) = match a.complete().await? {
        Event::Rejected { by, error } => ("refused", "was rejected", Some(by), Some(error)),
        Event::Completed => ("accepted", "WAS ACCEPTED", None, None),
        _ => ("not_tried", "was not attempted", None, None),
    };
    let after = run.summary().await?;

    let checks = [
        (second_token == first_token + 1, "B's token does not follow A's"),
        (second_token == lease.fence_token, "the lease does not have B's token"),
        (second_token == after.final_token, "the run does not have B's token"),
        (by.as_deref() == Some("database"), "the fencing check did not reject A's write"),
        (before == after, "A changed rows after the takeover"),
        (after.final_status == "succeeded", "the run did not succeed"),
        (after.consistent, "the stored differences do not match the run"),
    ];
    let failures = checks.iter().filter(|(ok, _)| !ok).map(|&(_, text)| text.into()).collect();
    let mut json = json!(after);
    json["first_pid"] = json!(a.pid.as_raw_pid());
    json["second_pid"] = json!(b.pid.as_raw_pid());
    json["first_token"] = json!(first_token);
    json["second_token"] = json!(second_token);
    json["stopped_ms"] = json!(frozen_for.as_millis());
    json["lease_remaining_ms"] = json!(remaining.as_millis());
    json["deleted_leftovers"] = json!(deleted);
    json["stale_completion"] = json!(stale);
    json["refused_by"] = json!(by);
    json["refusal"] = json!(error);
    json["changed_by_stale_worker"] = json!(before != after);
    Ok(Report { text: format!("A's late write {text}.\n{after}"), json, failures })
}

/// Freezes A just before its last write. Retries if a stalled machine cost A the lease earlier.
async fn start_and_freeze<DB: Dialect>(
    run: &Run<DB>,
    task: &Task,
) -> anyhow::Result<(Worker, i64)> {
    for _ in 0..5 {
        let mut a = Worker::start("A", task).await?;
        if let Some((token, _)) = a.until_compared().await? {
            freeze_without_locks(run, &a).await?;
            let lease = lease(run).await?;
            if lease.remaining.is_some() && lease.fence_token == token {
                return Ok((a, token));
            }
        }
        timeline::line("demo", "retries: A lost the lease before it was frozen")?;
    }
    bail!("worker A lost the lease 5 times before it was frozen. Retry on a less busy machine")
}

/// A process that is frozen during a renewal keeps its lock, which blocks the takeover. So this
/// probes for a lock after freezing, and retries if there is one.
async fn freeze_without_locks<DB: Dialect>(run: &Run<DB>, worker: &Worker) -> anyhow::Result<()> {
    let probe = if DB::ID == Sqlite::ID {
        "PRAGMA busy_timeout = 100; BEGIN EXCLUSIVE; ROLLBACK"
    } else {
        &format!("SELECT 1 FROM fenced_job_leases WHERE lease_name = '{LEASE}' FOR UPDATE NOWAIT")
    };
    let mut connection = run.pool.acquire().await?.detach();
    let mut attempts = 0;
    loop {
        worker.freeze().await?;
        attempts += 1;
        match DB::executor(&mut connection).execute(AssertSqlSafe(probe)).await {
            Ok(_) => return Ok(connection.close().await?),
            Err(error) if attempts == 50 => {
                bail!("cannot lock the lease while A is frozen: {error}")
            }
            Err(_) => worker.resume()?,
        }
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

async fn lease<DB: Dialect>(run: &Run<DB>) -> anyhow::Result<LeaseStatus> {
    let report = run.fence.admin().lease(&LeaseName::new(LEASE)?).await?;
    report.and_then(|it| it.lease).context("the lease was never acquired")
}
