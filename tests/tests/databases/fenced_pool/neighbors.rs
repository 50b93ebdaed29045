//! Under a scheduler, runs that wait for their tasks do not stop a frequent job.

use std::sync::Arc;

use tokio::sync::watch;

use super::{tasks::run_waits, *};

conformance! { on postgres, mysql, mariadb: a_frequent_job_runs_while_tenants_wait_for_their_tasks }

/// Each tenant's task writes only after the frequent job has run during its wait.
async fn a_frequent_job_runs_while_tenants_wait_for_their_tasks<D: TestDb>(db: D) {
    let fence = setup(&db).await;
    real_time(&db, tasks::TIMEOUT).await;
    let ticks = Arc::new(watch::Sender::new(()));
    let seen = ticks.subscribe();
    let frequent = move || {
        let ticks = ticks.clone();
        let tick: Job<'static, D::Db, _, _> = job("tick", move |_| {
            ticks.send_replace(());
            Box::pin(async { Ok::<_, Error>(()) })
        });
        tick.ttl(HOUR).work(Work::every(Duration::from_secs(1), Duration::ZERO).name("tick"))
    };
    let import = move |tenant: u32| {
        let mut seen = seen.clone();
        let import =
            job(format!("tenant:{tenant}"), move |ctx: &fence_runtime::FenceCtx<D::Db, _>| {
                Box::pin(async move {
                    let pool = ctx.fenced_pool().await?;
                    tokio::spawn(async move {
                        run_waits::<D>(&pool).await;
                        seen.mark_unchanged();
                        _ = seen.changed().await;
                        through::<D>(&pool, WRITE).await
                    });
                    if tenant.is_multiple_of(2) {
                        return Err(ctx.give_up(anyhow::anyhow!("no such account")));
                    }
                    ctx.complete(async |_| anyhow::Ok(())).await
                })
            });
        import.fenced_pool().ttl(HOUR).work(Work::once("import"))
    };
    let tenants = async || anyhow::Ok(0..6);
    fence.scheduler().job(frequent).each(tenants, import).poll_interval(OFTEN).spawn();

    eventually("every task has written", async || db.int(READ).await == 6).await;
    assert!(fence.shutdown(HOUR).await.is_empty());
    assert_eq!(db.int(READ).await, 6);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done WHERE work_key = 'import'").await, 3);
}
