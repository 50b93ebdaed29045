//! Runs that the service starts itself.

use std::{ops::Range, time::Duration};

use fence_runtime::{Fence, Isolation, RunError, TxOptions, Work};
use fence_tests::{
    app::on,
    jobs::job,
    parked::{HOUR, OFTEN},
};

use super::{AnyJob, End, Stage, Tapped, WRITE, held, tap::Message};

pub async fn play<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder()).await;
    plain(stage, &fence).await;
    transactions(stage, &fence).await;
    once(stage, &fence).await;
    rivals(stage, &fence).await;
    steps(stage, &fence).await;
    if D::NAME != "sqlite" {
        fenced_pool(stage, &fence).await;
    }
    records(stage).await;
    // Last: after many renewals on SQLite, a transaction would first sleep for other writers.
    renewal(stage, &fence).await;
}

async fn plain<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    for (step, end, is_ok) in [
        ("the first run of a lease", End::Returns, true),
        ("a run that returns", End::Returns, true),
        ("a run that completes", End::Completes, true),
        ("a run that fails", End::Fails, false),
    ] {
        assert_eq!(fence.run(end.job::<D>("sync")).await.is_ok(), is_ok);
        stage.record_run(step, fence).await;
    }
    fence.run(End::Completes.job::<D>("zoë's \\ lease")).await.unwrap();
    stage.record_run("a name that needs escapes", fence).await;

    fence.run(End::Completes.job::<D>("plan").generation(2)).await.unwrap();
    stage.record_run("a run with a generation", fence).await;
    let older = fence.run(End::Completes.job::<D>("plan").generation(1)).await;
    assert!(matches!(older, Err(RunError::Superseded(_))));
    stage.record_run("a run with an older generation", fence).await;
}

async fn transactions<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let each_call: AnyJob<D> = job("sync", |ctx| {
        Box::pin(async move {
            ctx.execute(sqlx::query(WRITE)).await?;
            ctx.transaction(async |tx| anyhow::Ok(on::<D>(tx.executor(), WRITE).await.unwrap()))
                .await?;
            ctx.begin().await?.rollback().await;
            ctx.read().await?.close().await?;
            ctx.check().await?;
            ctx.progress("half").await?;
            End::Completes.reach::<D>(ctx).await
        })
    });
    fence.run(each_call).await.unwrap();
    stage.record_run("execute, transaction, rollback, read, check, progress", fence).await;

    let with_options: AnyJob<D> = job("sync", |ctx| {
        Box::pin(async move {
            let timeouts = TxOptions::new().lock_limit(HOUR).statement_limit(HOUR);
            ctx.begin_with(timeouts).await?.commit().await?;
            let stricter = TxOptions::new().isolation(Isolation::RepeatableRead);
            let mut tx = ctx.begin_with(stricter).await?;
            tx.savepoint(async |_| anyhow::Ok(())).await?;
            tx.terminal(sqlx::query(WRITE)).await?;
            Ok(tx.commit().await?)
        })
    });
    fence.run(with_options.ttl(2 * HOUR)).await.unwrap();
    stage.record_run("timeouts, an isolation level, a savepoint, a terminal write", fence).await;
}

async fn once<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let run = |end: End, work| fence.run(end.job::<D>("pay").work(work));
    run(End::Completes, Work::once("a")).await.unwrap();
    stage.record_run("once: completes", fence).await;
    assert!(matches!(run(End::Completes, Work::once("a")).await, Err(RunError::Done(_))));
    stage.record_run("once: is done", fence).await;
    run(End::Returns, Work::once("b")).await.unwrap();
    stage.record_run("once: returns", fence).await;

    let retried = |key| Work::once(key).backoff(HOUR, HOUR).max_attempts(3);
    for (step, end, key) in [
        ("once: fails", End::Fails, "c"),
        ("once: gives up", End::GivesUp, "d"),
        ("once: postpones", End::Postpones, "e"),
    ] {
        run(end, retried(key)).await.unwrap_err();
        stage.record_run(step, fence).await;
    }
    stage.advance(2 * HOUR).await;
    run(End::Completes, retried("c")).await.unwrap();
    stage.record_run("once: the retry completes", fence).await;
}

async fn rivals<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let rival = stage.start(stage.builder().holder("rival")).await;
    let (holder, go_on) = held::<D>("sync", End::Completes);
    let meanwhile = async {
        let go_on = go_on.await.unwrap();
        stage.skip();
        assert!(rival.run(End::Completes.job::<D>("sync")).await.unwrap_err().is_contended());
        stage.record_run("a contended run", &rival).await;
        stage.advance(2 * HOUR).await;
        rival.run(End::Completes.job::<D>("sync")).await.unwrap();
        stage.record_run("a takeover", &rival).await;
        drop(go_on);
    };
    let (overtaken, ()) = tokio::join!(fence.run(holder), meanwhile);
    overtaken.unwrap_err();
    stage.record_run("the old owner's transaction", fence).await;
}

async fn steps<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let payout = |end: End| -> AnyJob<D> {
        let payout = job("payout", move |ctx| {
            Box::pin(async move {
                ctx.step("reserve", async |_| anyhow::Ok(())).await?;
                ctx.step("debit", async |_| anyhow::Ok("IBAN".to_owned())).await?;
                ctx.effect("transfer", async |_| anyhow::Ok(7)).await?;
                let next = |after: i64| (after < 2).then_some(after + 1);
                ctx.batches("lines", 0, async move |_, after| anyhow::Ok(next(after))).await?;
                end.reach::<D>(ctx).await
            })
        });
        payout.work(Work::once("march"))
    };
    fence.run(payout(End::Fails)).await.unwrap_err();
    stage.record_run("steps, an effect and batches, then a failure", fence).await;
    stage.advance(2 * HOUR).await;
    fence.run(payout(End::Completes)).await.unwrap();
    stage.record_run("the retry replays them", fence).await;
}

/// The number of renewals depends on the machine, so equal ones count once.
async fn renewal<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    let (waiting, has_started) = held::<D>("sync", End::Returns);
    let mut sent = Vec::new();
    let watch = async {
        let _go_on = has_started.await.unwrap();
        while first_repeat(&sent).is_none() {
            stage.tap.runtime.spawn(async { tokio::time::sleep(OFTEN).await }).await.unwrap();
            sent.extend(stage.tap.take());
        }
    };
    let (result, ()) = tokio::join!(fence.run(waiting.renew(OFTEN)), watch);
    result.unwrap();
    sent.extend(stage.tap.take());
    while let Some(repeat) = first_repeat(&sent) {
        sent.drain(repeat);
    }
    stage.transcript.borrow_mut().add("a run with renewals", &sent);
}

/// The first sequence that is directly followed by an equal one.
fn first_repeat(sent: &[Message]) -> Option<Range<usize>> {
    (1..=sent.len() / 2).find_map(|length| {
        let at = sent.windows(2 * length).position(|it| it[..length] == it[length..])?;
        Some(at..at + length)
    })
}

/// A drain's rounds depend on how soon the server ends a session. So each lease has only one run,
/// and it succeeds.
async fn fenced_pool<D: Tapped>(stage: &Stage<D>, fence: &Fence<D::Db>) {
    /// The pool ends its first login with one of these if the second is slow.
    const END_OF_LOGIN: [&str; 2] = [
        "SET ROLE NONE; SELECT pg_terminate_backend(pg_backend_pid())",
        "COMMIT AND NO CHAIN RELEASE",
    ];
    for (step, lease, end) in [
        ("a fenced pool, in a run that returns", "import", End::Returns),
        ("a fenced pool, in a run that completes", "export", End::Completes),
    ] {
        let with_pool: AnyJob<D> = job(lease, move |ctx| {
            Box::pin(async move {
                let mut conn = ctx.fenced_pool().await?.acquire().await?;
                D::run(&mut conn, WRITE).await.unwrap();
                drop(conn);
                end.reach::<D>(ctx).await
            })
        });
        fence.run(with_pool.fenced_pool()).await.unwrap();
        fence.released().await;
        stage.record_edited(step, |sent| sent.retain(|it| !END_OF_LOGIN.contains(&&*it.sql)));
    }
}

async fn records<D: Tapped>(stage: &Stage<D>) {
    const DAY: Duration = Duration::from_hours(24);
    let fence = stage.start(stage.builder().receipts().history(DAY).forget_done_after(DAY)).await;
    for (step, end, is_ok) in [
        ("receipts, history and retention: fails", End::Fails, false),
        ("receipts, history and retention: completes", End::Completes, true),
    ] {
        let writing: AnyJob<D> = job("pay", move |ctx| {
            Box::pin(async move {
                ctx.execute(sqlx::query(WRITE)).await?;
                end.reach::<D>(ctx).await
            })
        });
        assert_eq!(fence.run(writing.work(Work::once("f"))).await.is_ok(), is_ok);
        stage.record_run(step, &fence).await;
        stage.advance(2 * HOUR).await;
    }
    stage.advance(400 * DAY).await;
    stage.record_call("prune", fence.prune().await);
}
