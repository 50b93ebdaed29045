//! On MySQL and MariaDB, sqlx cannot use a connection again after a query with too few or too many
//! bound values. No timeout here ends before `within` does, so a test fails if fence waits for one.

use fence_runtime::{ErrorKind, FenceCtx, FencedTx, Work};
use fence_tests::{
    conformance,
    jobs::{free_soon, job},
    owner::Named,
    parked::HOUR,
    servers::{InnoDb, TestDb},
    stepper::{LIMIT, within},
};
use futures_util::future::BoxFuture;
use sea_orm::{ConnectionTrait, DbBackend, Statement};
use sqlx::{Executor, MySql, query};

conformance! { on mysql, mariadb:
    wrong_binds_fail_a_transaction,
    wrong_binds_fail_a_step,
    wrong_binds_fail_a_savepoint,
    wrong_binds_fail_a_read,
    ignored_wrong_binds_commit_nothing,
}

const WRITE: &str = "INSERT INTO payouts VALUES (1)";
const INSERT: &str = "INSERT INTO payouts VALUES (?)";
const SQLX_ERROR: &str = "expected 1 parameters";
const FENCE_ERROR: &str = "too few or too many bound values";

#[derive(Clone, Copy)]
enum Mistake {
    TooFew,
    TooMany,
    Uncached,
    Terminal,
    Orm,
    OnConnection,
}

use Mistake::*;

/// Writes a row, and then makes the mistake.
async fn write(tx: &mut FencedTx<'_, MySql, Named>, mistake: Mistake) -> anyhow::Result<()> {
    tx.executor().execute(WRITE).await?;
    let insert = query(INSERT);
    match mistake {
        TooFew => _ = insert.execute(tx.executor()).await?,
        TooMany => _ = insert.bind(1).bind(2).fetch_optional(tx.executor()).await?,
        Uncached => _ = insert.persistent(false).execute(tx.executor()).await?,
        Terminal => _ = tx.terminal(insert).await?,
        Orm => _ = tx.orm().execute_raw(Statement::from_string(DbBackend::MySql, INSERT)).await?,
        OnConnection => _ = insert.execute(tx.connection()).await?,
    }
    Ok(())
}

/// Asserts that the job fails with this text and writes nothing, and that the next job works.
async fn assert_fails<F>(db: &InnoDb, expected: &str, body: F)
where
    F: FnOnce(&FenceCtx<MySql, Named>) -> BoxFuture<'_, anyhow::Result<()>> + Send + 'static,
{
    db.sql("CREATE TABLE IF NOT EXISTS payouts (id int)").await;
    let builder = db.builder(db.pool().clone()).default_ttl(HOUR).response_timeout(LIMIT);
    let fence = builder.fenced_connections(1).build().await.unwrap();
    let lease = fence_tests::log::lease("payouts");
    let run = fence.run(job(&lease, body).work(Work::once("it")));
    let error = within("the run ends", run).await.unwrap_err();
    assert!(!error.is_unknown() && error.to_string().contains(expected), "{error}");

    free_soon(&fence, &lease).await;
    let next = job(&lease, |ctx| Box::pin(async { ctx.begin().await?.commit().await }));
    within("the next run ends", fence.run(next)).await.unwrap();
    assert_eq!(db.int("SELECT COUNT(*) FROM payouts").await, 0);
}

async fn wrong_binds_fail_a_transaction(db: InnoDb) {
    for mistake in [TooFew, TooMany, Uncached, Terminal, Orm, OnConnection] {
        assert_fails(&db, SQLX_ERROR, move |ctx| {
            Box::pin(ctx.transaction(async move |tx| write(tx, mistake).await))
        })
        .await;
    }
}

async fn wrong_binds_fail_a_step(db: InnoDb) {
    for mistake in [OnConnection, TooFew] {
        assert_fails(&db, SQLX_ERROR, move |ctx| {
            Box::pin(ctx.step("pay", async move |tx| write(tx, mistake).await))
        })
        .await;
    }
}

async fn wrong_binds_fail_a_savepoint(db: InnoDb) {
    for mistake in [TooFew, Terminal] {
        assert_fails(&db, SQLX_ERROR, move |ctx| {
            Box::pin(ctx.transaction(async move |tx| {
                tx.savepoint(async move |part| write(part, mistake).await).await
            }))
        })
        .await;
    }
}

async fn wrong_binds_fail_a_read(db: InnoDb) {
    assert_fails(&db, FENCE_ERROR, |ctx| {
        Box::pin(async {
            let mut read = ctx.read().await?;
            query("SELECT ?").fetch_all(read.executor()).await.unwrap_err();
            Ok(read.close().await?)
        })
    })
    .await;
}

async fn ignored_wrong_binds_commit_nothing(db: InnoDb) {
    for mistake in [TooFew, Orm] {
        assert_fails(&db, FENCE_ERROR, move |ctx| {
            Box::pin(async move {
                let mut tx = ctx.begin().await?;
                write(&mut tx, mistake).await.unwrap_err();
                let next = tx.executor().execute(WRITE).await.unwrap_err();
                assert!(next.to_string().contains(FENCE_ERROR), "{next}");
                let error = tx.commit().await.unwrap_err();
                assert_eq!(error.kind(), ErrorKind::RolledBack);
                Err(error.into())
            })
        })
        .await;
    }
}
