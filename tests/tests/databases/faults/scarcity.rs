//! A server that has fewer connections than the fence would like.

use std::time::Duration;

use fence_runtime::Error;
use fence_tests::{
    app::eventually,
    conformance,
    jobs::job,
    log,
    parked::{HOUR, OFTEN, Parked},
    servers::TestDb,
    stepper::within,
};
use futures_util::future::{join_all, try_join_all};
use sqlx::{ConnectOptions, pool::PoolOptions};

use super::{drop_user, login, new_user, write};

conformance! { on postgres, mysql, mariadb:
    jobs_share_the_connections_that_renewal_leaves,
    renewal_takes_a_connection_back,
    a_job_waits_if_a_further_connection_is_refused,
}

mod diagnosis {
    fence_tests::conformance! { on postgres: a_server_that_fills_up_later_is_named }
    use super::a_server_that_fills_up_later_is_named;
}

/// A failing hook keeps sqlx retrying. Its eighth call comes after the first diagnosis.
async fn a_server_that_fills_up_later_is_named<D: TestDb>(db: D) {
    fence_tests::witness::real_time(&db, Duration::from_secs(2)).await;
    let user = new_user(&db, 10).await;
    let (called, mut calls) = tokio::sync::watch::channel(0);
    let pool = PoolOptions::<D::Db>::new().acquire_timeout(Duration::from_secs(12)).after_connect(
        move |_, _| {
            called.send_modify(|calls| *calls += 1);
            Box::pin(async { Err(sqlx::Error::RowNotFound) })
        },
    );
    let build = fence_tests::builder(pool.connect_lazy_with(login(&db, &user, "first"))).build();
    let (built, _) = tokio::join!(build, async {
        drop(calls.wait_for(|calls| *calls >= 8).await.unwrap());
        db.sql(format!("ALTER ROLE {user} CONNECTION LIMIT 0")).await
    });
    let error = built.unwrap_err().to_string();
    assert!(error.contains("too many connections"), "{error}");
    drop_user(&db, &user).await;
}

async fn jobs_share_the_connections_that_renewal_leaves<D: TestDb>(db: D) {
    let user = new_user(&db, 10).await;
    let pool = PoolOptions::<D::Db>::new().connect_lazy_with(login(&db, &user, "first"));
    let _busy = try_join_all((0..5).map(|_| pool.acquire())).await.unwrap();
    let fence = fence_tests::builder(pool).migrate().build().await.unwrap();
    let observer = db.fence().await;
    let runs = (0..8).map(|n| {
        let observer = observer.clone();
        let needs_all_kinds = job(format!("job {n}"), move |ctx| {
            Box::pin(async move {
                let tx = ctx.begin().await?;
                fence_tests::parked::renewals(&observer, ctx.lease_name().as_str(), 2).await;
                ctx.progress("half").await?;
                tx.commit().await?;
                Ok::<_, Error>(())
            })
        });
        fence.run(needs_all_kinds.ttl(HOUR).renew(OFTEN))
    });
    for run in within("all runs end", join_all(runs)).await {
        run.unwrap();
    }
    fence.shutdown(Duration::ZERO).await;
    drop_user(&db, &user).await;
}

/// The server has room for renewal, lease queries and five job connections. A fifth read would
/// leave none for the transactions.
async fn a_job_waits_if_a_further_connection_is_refused<D: TestDb>(db: D) {
    log::capture();
    let user = new_user(&db, 7).await;
    let pool = PoolOptions::<D::Db>::new().acquire_timeout(HOUR);
    let pool = pool.connect_lazy_with(login(&db, &user, "first"));
    let fence = fence_tests::builder(pool).default_ttl(HOUR).migrate().build().await.unwrap();
    let partitions = job("job", |ctx| {
        Box::pin(async move {
            let first = try_join_all((0..4).map(|_| ctx.read())).await?;
            let write_meanwhile = async move {
                // The message of each server has "too many connections" or "max_user_connections".
                let is_refusal = |line: &log::Line| {
                    line.message.starts_with("a further job connection could not be opened")
                        && line.field("error").is_some_and(|it| it.contains("connections"))
                };
                eventually("it is refused", async || log::here().iter().any(is_refusal)).await;
                ctx.progress("reading").await?;
                ctx.begin().await?.commit().await?;
                try_join_all(first.into_iter().map(|read| read.close())).await
            };
            tokio::try_join!(ctx.read(), write_meanwhile).map(drop)
        })
    });
    within("the job", fence.run(partitions)).await.unwrap();
    fence.shutdown(Duration::ZERO).await;
    drop_user(&db, &user).await;
}

async fn renewal_takes_a_connection_back<D: TestDb>(db: D) {
    let user = new_user(&db, 3).await;
    let options = login(&db, &user, "first");
    let pool = PoolOptions::<D::Db>::new().connect_lazy_with(options.clone());
    // Idle connections must not make room by expiring.
    let fence = fence_tests::builder(pool).default_ttl(HOUR).migrate().build().await.unwrap();
    let sessions = match D::NAME {
        "postgres" => format!("(SELECT pid id FROM pg_stat_activity WHERE usename = '{user}') s"),
        _ => format!("{} WHERE USER = '{user}'", fence_tests::stepper::processes(db.is_mariadb())),
    };
    let count = async || db.int(format!("SELECT count(*) FROM {sessions}")).await;
    eventually("only renewal is connected", async || count().await == 1).await;
    let renewal = db.int(format!("SELECT id FROM {sessions}")).await;
    write::<D>(&fence, "SELECT 1").await.unwrap();
    assert!(db.view().terminate(renewal as i32).await);
    let _thief = within("the free slot", async {
        loop {
            match options.connect().await {
                Ok(conn) => break conn,
                Err(_) => tokio::time::sleep(OFTEN).await,
            }
        }
    })
    .await;
    let (observer, parked) = (db.fence().await, Parked::for_good(&fence, "parked").await);
    let renewed = fence_tests::parked::renewals(&observer, "parked", 2);
    tokio::time::timeout(Duration::from_secs(45), renewed).await.unwrap();
    parked.end().await;
    drop_user(&db, &user).await;
}
