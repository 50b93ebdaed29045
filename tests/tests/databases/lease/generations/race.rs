//! Sixteen generations arrive in random order at two replicas.

use std::sync::{Arc, Mutex};

use fence_runtime::{Error, OnLost};
use fence_tests::{
    app::on, conformance, jobs::job, parked::HOUR, rounds, seeded_rng, servers::TestDb,
};
use futures_util::future::try_join_all;
use sqlx::AssertSqlSafe;
use tokio::sync::oneshot;

conformance! { on postgres, sqlite, mysql, mariadb:
    no_generation_commits_after_a_higher_one_has_started,
}

/// Each job counts the lower generations' commits when it starts. That count must be final.
async fn no_generation_commits_after_a_higher_one_has_started<D: TestDb>(db: D) {
    db.sql("CREATE TABLE steps (generation bigint)").await;
    let (fences, mut rng) = ([db.fence().await, db.fence_as("other").await], seeded_rng());
    let below = |generation| format!("SELECT count(*) FROM steps WHERE generation < {generation}");
    let mut started = 0;
    for round in 0..rounds() as i64 {
        let counts = Arc::new(Mutex::new(Vec::new()));
        let highest = round * 16 + 15;
        let mut generations: Vec<_> = (highest - 15..=highest).collect();
        rng.shuffle(&mut generations);
        let mut runs = Vec::new();
        for generation in generations {
            let (starting, started_or_skipped) = oneshot::channel::<()>();
            let counts = counts.clone();
            // Every fourth round races for a lease that has no rows yet.
            let plan = job::<D::Db, _, Error>(format!("task:{}", round / 4), move |ctx| {
                Box::pin(async move {
                    let mut read = ctx.read().await?;
                    let count = on::<D>(read.executor(), below(generation)).await.unwrap().int();
                    counts.lock().unwrap().push((generation, count));
                    read.close().await?;
                    drop(starting);
                    for _ in 0..2 {
                        let insert = format!("INSERT INTO steps VALUES ({generation})");
                        ctx.execute(sqlx::raw_sql(AssertSqlSafe(insert))).await?;
                    }
                    Ok(())
                })
            });
            let plan = plan.ttl(HOUR).on_lost(OnLost::Signal).generation(generation);
            let run = fences[rng.usize(..2)].run(plan);
            runs.push(tokio::spawn(async move {
                if let Err(error) = run.await {
                    let gave_way = error.is_superseded() || error.is_lost();
                    assert!(gave_way && generation < highest, "{generation}: {error}");
                }
            }));
            // The next run races with this one's writes, or else with its acquire.
            if rng.bool() {
                _ = started_or_skipped.await;
            }
        }
        try_join_all(runs).await.unwrap();
        let counts = counts.lock().unwrap().clone();
        started += counts.len();
        for (generation, count) in counts {
            assert_eq!(db.int(below(generation)).await, count, "commits below {generation}");
        }
    }
    println!("{started} generations started in {} rounds", rounds());
}
