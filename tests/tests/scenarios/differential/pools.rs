//! The read-only pool behaves like the pool that it copies.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use fence_tests::{conformance, parked::HOUR, stepper::within};
use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use sqlx::{Pool, pool::PoolOptions};
use tokio::sync::Barrier;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    concurrent_queries_run_their_hooks_concurrently,
    hooks_get_the_age_of_their_connection,
}

/// Opens this many connections, and leaves them idle.
async fn fill<D: TestDb>(pool: &Pool<D::Db>, size: usize) {
    for mut conn in try_join_all((0..size).map(|_| pool.acquire())).await.unwrap() {
        conn.return_to_pool().await;
    }
}

async fn look_up<D: TestDb>(pool: &Pool<D::Db>, n: i64) -> i64 {
    let mut conn = pool.acquire().await.unwrap();
    let found = D::run(&mut conn, &format!("SELECT {n}")).await.unwrap().int();
    conn.return_to_pool().await;
    found
}

/// Each hook waits for three others, which a lock around the hooks would prevent.
async fn concurrent_queries_run_their_hooks_concurrently<D: TestDb>(db: D) {
    let barrier = Arc::new(Barrier::new(4));
    let options = PoolOptions::new().max_connections(4).before_acquire(move |_, _| {
        let barrier = barrier.clone();
        Box::pin(async move {
            barrier.wait().await;
            Ok(true)
        })
    });
    let service = options.acquire_timeout(HOUR).connect_lazy_with(db.options("a"));
    let fence = db.builder(service.clone()).build().await.unwrap();
    for pool in &[service, fence.read_only_pool().unwrap()] {
        fill::<D>(pool, 4).await;
        let lookups = || (0..4).map(|n| look_up::<D>(pool, n));
        assert_eq!(within("join_all", join_all(lookups())).await, [0, 1, 2, 3]);
        let buffered = stream::iter(lookups()).buffered(4).collect::<Vec<_>>();
        assert_eq!(within("buffered", buffered).await, [0, 1, 2, 3]);
    }
}

async fn hooks_get_the_age_of_their_connection<D: TestDb>(db: D) {
    let age = Arc::new(Mutex::new(Duration::ZERO));
    let seen = age.clone();
    let options = PoolOptions::new().before_acquire(move |_, metadata| {
        *seen.lock().unwrap() = metadata.age;
        Box::pin(async { Ok(true) })
    });
    let service = options.connect_lazy_with(db.options("a"));
    let fence = db.builder(service.clone()).build().await.unwrap();
    for pool in &[service, fence.read_only_pool().unwrap()] {
        for _ in 0..2 {
            let started = Instant::now();
            fill::<D>(pool, 1).await;
            let least = Duration::from_millis(50);
            tokio::time::sleep(least).await;
            pool.acquire().await.unwrap().close().await.unwrap();
            let age = *age.lock().unwrap();
            assert!((least..started.elapsed()).contains(&age), "{age:?}");
        }
    }
}

#[cfg(feature = "servers")]
mod traffic {
    use fence_tests::{
        proxy::{Proxy, Route},
        servers::ConnectOptionsOf,
    };

    use super::*;

    conformance! { on postgres, mysql, mariadb: buffered_lookups_take_equal_round_trips }

    async fn buffered_lookups_take_equal_round_trips<D: TestDb>(db: D)
    where
        ConnectOptionsOf<D::Db>: Route,
    {
        let (proxy, options) = Proxy::before(&db, "a").await;
        let service = PoolOptions::new().max_connections(5).connect_lazy_with(options);
        let builder = db.builder(service.clone()).keeper_options(db.options("keeper"));
        let fence = builder.build().await.unwrap();
        let mut round_trips = Vec::new();
        for pool in &[service, fence.read_only_pool().unwrap()] {
            fill::<D>(pool, 5).await;
            let before = proxy.round_trips();
            let mut found = stream::iter(0..60).map(|n| look_up::<D>(pool, n)).buffered(4);
            while let Some(n) = found.next().await {
                assert_eq!(look_up::<D>(pool, n).await, n);
            }
            round_trips.push(proxy.round_trips() - before);
        }
        assert_eq!(round_trips[0], round_trips[1]);
    }
}
