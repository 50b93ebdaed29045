//! `assert_fenced` with a closure that continues after its guard has committed.

use std::panic::AssertUnwindSafe;

use ::diesel::{Connection, PgConnection, connection::SimpleConnection};
use fence_runtime::testing::assert_fenced;
use futures_util::FutureExt;
use tokio::{sync::Mutex, task::spawn_blocking};

use super::*;

with_each_driver! {
    a_write_after_the_guards_commit_is_found,
    correct_guards_pass_the_assertion,
}

fence_tests::conformance! { on postgres:
    a_threads_write_after_the_guards_commit_is_found,
    a_guard_that_blocks_its_task_passes_the_assertion,
}

const INSERT: &str = "INSERT INTO payouts VALUES (9)";
const UPDATE: &str = "UPDATE payouts SET token = 6";
const DELETE: &str = "DELETE FROM payouts WHERE token = 5";
const FOUND: &str = r#"transaction 1: an unfenced write changed table "public.payouts""#;

/// The error is the message of the assertion.
async fn judge<'j>(rig: &Rig, job: impl Fn() -> Payout<'j>) -> anyhow::Result<()> {
    let setup = async || {
        rig.db.sql("DELETE FROM payouts; INSERT INTO payouts VALUES (5)").await;
        Ok(())
    };
    let lease = fence_tests::log::lease("payout");
    let assertion = assert_fenced(&rig.fence, setup, || job().with_lease(lease.clone()));
    let ended = AssertUnwindSafe(assertion.into_future()).catch_unwind().await;
    ended.map_err(|panic| anyhow::Error::msg(*panic.downcast::<String>().unwrap()))
}

async fn a_write_after_the_guards_commit_is_found(rig: Rig) {
    let rig = &rig;
    for mistake in [INSERT, UPDATE, DELETE] {
        let job = || {
            payout(move |ctx, _| {
                Box::pin(ctx.complete_guarded(async move |guard| {
                    let mut client = rig.client().await;
                    client.transaction(vec![Sql(guard.sql()), Pay(1)]).await?;
                    client.send(mistake).await
                }))
            })
        };
        assert_has(judge(rig, job).await, FOUND);
    }
}

/// One connection serves all runs. The first guard is retried, and writes in a savepoint.
async fn correct_guards_pass_the_assertion(rig: Rig) {
    let client = &Mutex::new(rig.client().await);
    let job = || {
        payout(|ctx, _| {
            Box::pin(async move {
                let mut client = client.lock().await;
                let first = ctx.guarded(async |guard| {
                    client.transaction(vec![Sql(guard.sql()), Pay(1), Fail]).await.unwrap_err();
                    let steps = vec![Sql(guard.sql()), Sql(DELETE), Sql("SAVEPOINT s"), Pay(2)];
                    client.transaction(steps).await
                });
                first.await?;
                pay(ctx, &mut client).await
            })
        })
    };
    judge(&rig, job).await.unwrap();
}

fn pay_blocking(url: &str, guard: &str, afterwards: &str) -> anyhow::Result<()> {
    let mut conn = PgConnection::establish(url)?;
    Ok(conn.batch_execute(&format!("BEGIN; {guard}; {INSERT}; COMMIT; {afterwards}"))?)
}

async fn a_threads_write_after_the_guards_commit_is_found(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Diesel).await;
    let job = |afterwards: &'static str| {
        payout(move |ctx, _| {
            Box::pin(ctx.complete_guarded(async move |guard| {
                let url = rig.db.url().to_owned();
                let guard = guard.sql().to_owned();
                spawn_blocking(move || pay_blocking(&url, &guard, afterwards)).await?
            }))
        })
    };
    judge(rig, || job("SELECT 1")).await.unwrap();
    for mistake in [INSERT, UPDATE] {
        assert_has(judge(rig, || job(mistake)).await, FOUND);
    }
}

async fn a_guard_that_blocks_its_task_passes_the_assertion(db: PostgresDb) {
    let rig = &Rig::new(db, Driver::Diesel).await;
    let url = rig.db.url();
    let job = || {
        payout(move |ctx, _| {
            Box::pin(ctx.complete_guarded(async move |it| pay_blocking(url, it.sql(), "SELECT 1")))
        })
    };
    judge(rig, job).await.unwrap();
}
