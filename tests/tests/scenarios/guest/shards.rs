//! The manual's recipe for hundreds of databases. `FENCE_TEST_ROUNDS=1000` makes it 200.

use std::time::Duration;

use fence_runtime::Work;
use fence_tests::{
    app::eventually,
    conformance,
    jobs::token_of,
    proxy::{Proxy, Route},
    rounds,
    servers::{ConnectOptionsOf, TestDb},
};
use futures_util::{StreamExt, stream};
use sqlx::Pool;

conformance! { on postgres, mysql, mariadb: two_replicas_serve_each_shard_once }

async fn two_replicas_serve_each_shard_once<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, _) = Proxy::before(&db, "visitor").await;
    let mut shards = Vec::new();
    for _ in 0..rounds().div_ceil(5) {
        shards.push(db.another().await);
    }
    let serve = async |(number, shard): (usize, &D)| {
        let pool = Pool::connect_lazy_with(shard.options("visitor").through(proxy.port()));
        let fence = shard.builder(pool.clone()).label(number.to_string()).build().await.unwrap();
        let scheduler = fence.scheduler().job(|| token_of("fees").work(Work::once("march")));
        let counts = scheduler.run_due().await.unwrap();
        fence.shutdown(Duration::from_secs(5)).await;
        pool.close().await;
        counts.succeeded
    };
    let serve_all = async || {
        let visits = stream::iter(shards.iter().enumerate()).map(&serve).buffered(8);
        visits.collect::<Vec<u64>>().await
    };

    for expected in [1, 0] {
        let (first, second) = tokio::join!(serve_all(), serve_all());
        let runs = Vec::from_iter(first.iter().zip(second).map(|(first, second)| first + second));
        assert_eq!(runs, vec![expected; shards.len()]);
        eventually("no connection remains", async || proxy.open_connections() == 0).await;
    }
}
