//! A service's test may pause tokio's clock, and keep it from advancing while a query waits.

use std::sync::mpsc;

use fence_tests::{
    servers::{MariaDb, MySqlDb},
    stepper::LIMIT,
};

use super::*;

#[tokio::test]
async fn postgres_runs_end() {
    runs_end(PostgresDb::open().await).await;
}

mod mysql {
    #[tokio::test]
    async fn runs_end() {
        super::runs_end(super::MySqlDb::open().await).await;
    }
}

mod mariadb {
    #[tokio::test]
    async fn runs_end() {
        super::runs_end(super::MariaDb::open().await).await;
    }
}

async fn runs_end<D: PoolDb>(db: D) {
    let fence = service(&db).await;
    let runs = async {
        // The next run must wait for the connections that stay in use, and end them.
        let mut held = Vec::new();
        for end in ["return", "complete", "fail"] {
            let (sender, conn) = tokio::sync::oneshot::channel();
            let import = fence.job(LEASE, move |ctx| {
                Box::pin(async move {
                    let pool = ctx.fenced_pool().await?;
                    _ = sender.send(pool.acquire().await?);
                    through::<D>(&pool, WRITE).await?;
                    if end == "complete" {
                        ctx.complete(async |_| anyhow::Ok(())).await?;
                    }
                    anyhow::ensure!(end != "fail");
                    Ok(())
                })
            });
            assert_eq!(fence.run(import.fenced_pool().ttl(HOUR)).await.is_ok(), end != "fail");
            held.push(conn.await.unwrap());
        }
    };

    tokio::time::pause();
    // tokio does not advance a paused clock while a blocking task runs.
    let (_stop, stopped) = mpsc::channel::<()>();
    let watchdog = tokio::task::spawn_blocking(move || stopped.recv_timeout(LIMIT));
    tokio::select! {
        () = runs => {}
        _ = watchdog => panic!("a run waits for the paused clock"),
    }
    tokio::time::resume();
    assert_eq!(db.int(READ).await, 3);
}
