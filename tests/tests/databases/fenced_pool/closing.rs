//! The pool closes at a loss, and when the run ends.

use futures_util::FutureExt;

use super::*;

conformance! { on postgres, mysql, mariadb:
    the_end_of_a_run_closes_every_session,
    a_connection_that_returns_after_the_run_is_closed,
    a_held_transaction_does_not_keep_a_run_from_ending,
    a_rejected_session_reports_the_loss_and_fails_at_once,
    a_loss_closes_the_pool_of_a_job_that_is_not_polled,
}

/// The test keeps a clone of the pool, as a spawned task would.
async fn the_end_of_a_run_closes_every_session<D: PoolDb>(db: D) {
    // The hook keeps a connection on its way back to the pool until the pool is closed.
    let pool = std::sync::Arc::new(std::sync::Mutex::new(None::<(PoolOf<D>, Gate)>));
    let hooked = pool.clone();
    let options = PoolOptions::<D::Sqlx>::new().after_release(move |_, _| {
        let armed = hooked.lock().unwrap().take();
        Box::pin(async move {
            if let Some((pool, gate)) = armed {
                gate.open();
                pool.close_event().await;
            }
            Ok(true)
        })
    });
    let fence = Service::with_pool(&db, options).await;
    for is_dropped in [false, true] {
        let a = fence.owner(&is_dropped.to_string()).await.unwrap();
        let kept = a.pool();
        let mut idle = kept.acquire().await.unwrap();
        let mut returning = kept.acquire().await.unwrap();
        let sessions = [D::send(&mut idle, D::PID).await, D::send(&mut returning, D::PID).await];
        drop(idle);
        eventually("one is idle", async || kept.num_idle() == 1).await;
        let in_hook = Gate::new("after_release");
        *pool.lock().unwrap() = Some((kept.clone(), in_hook.clone()));
        drop(returning);
        in_hook.reached().await;

        if is_dropped {
            a.abort().await
        } else {
            a.end().await.unwrap()
        }
        assert!(matches!(kept.acquire().await, Err(sqlx::Error::PoolClosed)));
        for session in sessions.map(|id| id.unwrap().int()) {
            eventually("the session is closed", async || !exists(&db, session).await).await;
        }
    }
}

/// sqlx checks whether the pool is closed only when a connection starts its way back.
async fn a_connection_that_returns_after_the_run_is_closed<D: PoolDb>(db: D) {
    let gates = std::sync::Arc::new(std::sync::Mutex::new(None::<[Gate; 2]>));
    let hooked = gates.clone();
    let options = PoolOptions::<D::Sqlx>::new().after_release(move |_, _| {
        let armed = hooked.lock().unwrap().take();
        Box::pin(async move {
            if let Some([in_hook, ended]) = armed {
                in_hook.open();
                ended.reached().await;
            }
            Ok(true)
        })
    });
    let fence = Service::with_pool(&db, options).await;
    let a = fence.owner(LEASE).await.unwrap();
    let kept = a.pool();
    let mut returning = kept.acquire().await.unwrap();
    let session = D::send(&mut returning, D::PID).await.unwrap().int();
    let (in_hook, ended) = (Gate::new("after_release"), Gate::new("the end of the run"));
    *gates.lock().unwrap() = Some([in_hook.clone(), ended.clone()]);
    drop(returning);
    in_hook.reached().await;

    a.end().await.unwrap();
    assert!(exists(&db, session).await);
    ended.open();
    eventually("the session is closed", async || !exists(&db, session).await).await;
    assert!(kept.is_closed());
}

async fn a_held_transaction_does_not_keep_a_run_from_ending<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let mut held = pool.begin().await.unwrap();
    D::send(&mut held, WRITE).await.unwrap();
    let idle = through::<D>(&pool, D::PID).await.unwrap().int();
    eventually("one is idle", async || pool.num_idle() == 1).await;
    a.end().await.unwrap();
    eventually("the idle session is closed", async || !exists(&db, idle).await).await;

    let _next = PoolOwner::start(&fence, LEASE).await.unwrap();
    held.commit().await.unwrap_err();
    assert_eq!(db.int(READ).await, 0);
}

/// sqlx alone would retry the rejected session for an hour.
async fn a_rejected_session_reports_the_loss_and_fails_at_once<D: PoolDb>(db: D) {
    create_table(&db).await;
    let fence = Service::with_pool(&db, PoolOptions::new().acquire_timeout(HOUR)).await;
    let a = fence.owner(LEASE).await.unwrap();
    let pool = a.pool();
    let _b = take_over(&db, LEASE).await;

    let error = within("the helper fails", through::<D>(&pool, WRITE)).await.unwrap_err();
    assert!(error.message.contains("the job's pool is closed"), "{error}");
    assert!(matches!(pool.acquire().now_or_never(), Some(Err(sqlx::Error::PoolClosed))));
    assert!(a.end().await.unwrap_err().to_string().contains("superseded by fencing token 2"));
    assert_eq!(db.int(READ).await, 0);
}

async fn a_loss_closes_the_pool_of_a_job_that_is_not_polled<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let (sender, pool) = tokio::sync::oneshot::channel();
    let import = fence.job(LEASE, |ctx| {
        Box::pin(async {
            sender.send(ctx.fenced_pool().await?).unwrap();
            std::future::pending::<Result<(), Error>>().await
        })
    });
    let mut run =
        Box::pin(fence.run(import.fenced_pool().ttl(HOUR).renew(Duration::from_millis(50))));
    let pool = tokio::select! {
        ended = &mut run => panic!("{ended:?}"),
        pool = pool => pool.unwrap(),
    };
    let session = through::<D>(&pool, D::PID).await.unwrap().int();
    db.expire(LEASE).await;
    within("the pool closes", pool.close_event()).await;
    eventually("the session is closed", async || !exists(&db, session).await).await;
    assert!(run.await.unwrap_err().is_lost());
}
