//! The use of a fenced pool counts as progress for `progress_timeout`.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::time::sleep;

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_helper_that_keeps_working_is_not_ended,
    a_statement_that_hangs_is_no_progress,
}

const TIMEOUT: Duration = Duration::from_secs(3);

/// It uses one session all the time, so only the server knows of its statements.
async fn a_helper_that_keeps_working_is_not_ended<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    real_time(&db, TIMEOUT / 2).await;
    let rounds = Arc::new(AtomicUsize::new(0));
    let counted = rounds.clone();
    let import = fence.job(LEASE, move |ctx| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            for _ in 0..20 {
                sleep(TIMEOUT / 6).await;
                through::<D>(&pool, WRITE).await.map_err(anyhow::Error::msg)?;
                counted.fetch_add(1, SeqCst);
            }
            std::future::pending::<anyhow::Result<()>>().await
        })
    });
    let run = fence.run(import.fenced_pool().ttl(HOUR).progress_timeout(TIMEOUT));
    let error = within("it ends", run).await.unwrap_err();
    assert_eq!(rounds.load(SeqCst), 20, "{error}");
    assert!(error.to_string().contains("last progress was a use of its fenced pool"), "{error}");
}

async fn a_statement_that_hangs_is_no_progress<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let (_gate, pass) = closed_gate(&db).await;
    let import = fence.job(LEASE, move |ctx| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            through::<D>(&pool, &format!("{WRITE} AND {pass}"))
                .await
                .map_err(anyhow::Error::msg)?;
            anyhow::Ok(())
        })
    });
    let run = fence.run(import.fenced_pool().ttl(HOUR).progress_timeout(TIMEOUT / 3));
    let error = within("it ends", run).await.unwrap_err();
    assert!(error.is_lost() && error.to_string().contains("`progress_timeout`"), "{error}");
    assert_eq!(db.int(READ).await, 0);
}
