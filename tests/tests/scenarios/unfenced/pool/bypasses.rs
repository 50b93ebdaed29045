//! Ports that look fenced and are not. Each fails the test, with the name of its table.

use std::{any::Any, sync::OnceLock};

use sea_orm::{ConnectionTrait, Database};
use sqlx::{ConnectOptions, Connection};

use super::*;

conformance! { on postgres, mysql, mariadb:
    a_repository_has_the_services_pool,
    a_pool_in_a_static_is_found,
    a_write_that_changes_no_value_is_found,
    a_task_that_is_not_awaited_is_found,
    an_unfenced_write_is_reported_before_the_jobs_error,
    a_later_hook_replaces_the_attach,
    a_hook_ignores_its_error,
    a_helper_opens_its_own_connection,
    a_helper_releases_the_marker,
    a_script_is_found,
    sea_orms_hook_runs_only_once,
    a_job_without_a_write_fails,
    an_ignored_insert_is_found_or_listed,
}

async fn a_repository_has_the_services_pool<D: TestDb>(db: D) {
    let failure = App::new(&db).await.fails(forgets_a_repository::<D>).await;
    assert!(failure.contains("job `closure`, without a fault"), "{failure}");
    assert!(failure.contains("`ctx.fenced_pool()`") && failure.contains("reset"), "{failure}");
    assert_eq!(failure.contains(AUDIT), D::NAME == "postgres", "{failure}");
}

async fn a_pool_in_a_static_is_found<D: TestDb>(db: D) {
    static POOLS: [OnceLock<Box<dyn Any + Send + Sync>>; 3] = [const { OnceLock::new() }; 3];
    let pool = &POOLS[usize::from(D::NAME == "mysql") + usize::from(db.is_mariadb())];
    pool.get_or_init(|| Box::new(db.pool().clone()));
    let app = App::new(&db).await;
    let port = || -> TestJob<D> {
        job(LEASE, |ctx| {
            forgets_a_repository::<D>(ctx, Pool::clone(pool.get().unwrap().downcast_ref().unwrap()))
        })
    };
    let test = assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool());
    assert!(failure_of(test).await.unwrap().contains(".audit\""));
}

async fn a_write_that_changes_no_value_is_found<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    db.sql(AUDIT).await;
    let failure = app.test(|_, service| {
        Box::pin(async move {
            through::<D>(&service, "UPDATE audit SET n = n").await?;
            Ok(through::<D>(&service, INSERT).await.map(drop)?)
        })
    });
    let failure = failure.await.unwrap();
    assert!(failure.contains(".audit\" with \"UPDATE"), "{failure}");
    assert!(failure.contains(".entries\" with \"INSERT"), "{failure}");
}

async fn a_task_that_is_not_awaited_is_found<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    fence_tests::witness::real_time(&db, Duration::from_secs(1)).await;
    app.fails(|ctx, service| {
        Box::pin(async move {
            writes_through_the_pool::<D>(ctx, service.clone()).await?;
            tokio::spawn(async move { through::<D>(&service, AUDIT).await });
            Ok(())
        })
    })
    .await;
}

async fn an_unfenced_write_is_reported_before_the_jobs_error<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.fails(|ctx, service| {
        Box::pin(async move {
            forgets_a_repository::<D>(ctx, service).await?;
            anyhow::bail!("no network")
        })
    })
    .await;
    let failure = app.test(|_, _| Box::pin(async { anyhow::bail!("no network") })).await.unwrap();
    assert!(failure.ends_with("without a fault: no network"), "{failure}");
}

async fn a_later_hook_replaces_the_attach<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.fails(|ctx, service| {
        Box::pin(async move {
            let options = attaching::<D>(ctx)?.after_connect(|_, _| Box::pin(async { Ok(()) }));
            Ok(through::<D>(&connect::<D>(options, &service), AUDIT).await.map(drop)?)
        })
    })
    .await;
}

async fn a_hook_ignores_its_error<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    fence_tests::witness::real_time(&db, Duration::from_secs(2)).await;
    let failure = app.fails(|ctx, service| {
        Box::pin(async move {
            let attach = ctx.attach_sql()?;
            let options = PoolOptions::new().after_connect(move |conn, _| {
                let attach = attach.clone();
                Box::pin(async move {
                    _ = D::run(conn, &attach).await;
                    Ok(())
                })
            });
            Ok(through::<D>(&connect::<D>(options, &service), AUDIT).await.map(drop)?)
        })
    });
    let failure = failure.await;
    assert!(failure.contains("takeover at the start"), "{failure}");
    assert!(failure.contains("must return the error"), "{failure}");
}

async fn a_helper_opens_its_own_connection<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.fails(|ctx, _| {
        Box::pin(async move {
            let mut conn = ctx.fenced_pool().await?.connect_options().connect().await?;
            D::run(&mut conn, AUDIT).await?;
            Ok(conn.close().await?)
        })
    })
    .await;
    app.fails(|ctx, _| {
        Box::pin(async move {
            let pool = ctx.fenced_pool().await?;
            let options = pool.options().clone().after_connect(|_, _| Box::pin(async { Ok(()) }));
            Ok(through::<D>(&connect::<D>(options, &pool), AUDIT).await.map(drop)?)
        })
    })
    .await;
}

async fn a_helper_releases_the_marker<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    app.fails(|ctx, _| {
        Box::pin(async move {
            let release = match D::NAME {
                "postgres" => "SELECT pg_advisory_unlock_all()",
                _ => "DO RELEASE_ALL_LOCKS()",
            };
            let mut conn = ctx.fenced_pool().await?.acquire().await?;
            for statement in [INSERT, release, AUDIT] {
                D::run(&mut conn, statement).await?;
            }
            Ok(())
        })
    })
    .await;
}

async fn a_script_is_found<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let port = || -> TestJob<D> {
        let mut script = process("unfenced::pool::bypasses::script", db.url());
        job(LEASE, move |_| {
            Box::pin(async move {
                anyhow::ensure!(script.output().await?.status.success());
                Ok(())
            })
        })
    };
    let test = assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool());
    let failure = failure_of(test).await.unwrap();
    assert!(failure.contains(".audit\""), "{failure}");
}

#[tokio::test]
#[ignore = "runs as a child process"]
async fn script() {
    let db = Database::connect(database_of_this_process()).await.unwrap();
    db.execute_unprepared(AUDIT).await.unwrap();
}

/// That hook gets the whole pool, so it attaches only the first session.
async fn sea_orms_hook_runs_only_once<D: TestDb>(db: D) {
    use sea_orm::TransactionTrait;

    let app = App::new(&db).await;
    let port = || -> TestJob<D> {
        let mut options = sea_orm::ConnectOptions::new(db.url());
        job(LEASE, move |ctx| {
            Box::pin(async move {
                let attach = ctx.attach_sql()?;
                options.max_connections(2).after_connect(move |orm| {
                    let attach = attach.clone();
                    Box::pin(async move { orm.execute_unprepared(&attach).await.map(drop) })
                });
                let orm = Database::connect(options).await?;
                for tx in [orm.begin().await?, orm.begin().await?] {
                    tx.execute_unprepared(AUDIT).await?;
                    tx.commit().await?;
                }
                Ok(orm.close().await?)
            })
        })
    };
    let test = assert_fenced(&app.fence, async || Ok(()), || port().fenced_pool());
    let failure = failure_of(test).await.unwrap();
    assert!(failure.contains(".audit\""), "{failure}");
}

async fn a_job_without_a_write_fails<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    let failure = app.test(|ctx, _| {
        Box::pin(async { Ok(through::<D>(&ctx.fenced_pool().await?, COUNT).await.map(drop)?) })
    });
    let failure = failure.await.unwrap();
    assert!(failure.contains("committed nothing. Give it work in `setup`"), "{failure}");
}

/// MySQL and MariaDB run no AFTER trigger for it.
async fn an_ignored_insert_is_found_or_listed<D: TestDb>(db: D) {
    let app = App::new(&db).await;
    db.sql("CREATE TABLE seen (n integer PRIMARY KEY); INSERT INTO seen VALUES (1)").await;
    let failure = app.test(|ctx, service| {
        Box::pin(async move {
            let insert = match D::NAME {
                "postgres" => "INSERT INTO seen VALUES (1) ON CONFLICT DO NOTHING",
                _ => "INSERT IGNORE INTO seen VALUES (1)",
            };
            through::<D>(&service, insert).await?;
            writes_through_the_pool::<D>(ctx, service).await
        })
    });
    assert_eq!(failure.await.is_some(), D::NAME == "postgres");
    let page = include_str!("../../../../../fence-runtime/docs/api/testing.md");
    assert!(page.contains("`INSERT IGNORE` of an existing row"));
}
