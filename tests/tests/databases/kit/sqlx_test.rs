//! The kit under `#[sqlx::test]`, on every database. sqlx takes one `DATABASE_URL` for a whole
//! process, so these tests run in a child.

use fence_runtime::{ErrorKind, Protect, Work, testing::Point};
use fence_tests::{
    conformance,
    servers::{InnoDb, PostgresDb, SqliteDb},
};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb: the_kit_works_under_sqlx_test }

async fn the_kit_works_under_sqlx_test<D: TestDb>(db: D) {
    let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--ignored", "--nocapture", &format!("sqlx_test::child_{}", D::NAME)]);
    child.env("DATABASE_URL", db.url()).current_dir(env!("CARGO_TARGET_TMPDIR"));
    let output = child.kill_on_drop(true).output().await.unwrap();
    let output = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.contains("ok. 1 passed"), "{output}");
    // sqlx only logs that a connection has outlived the test.
    assert!(!output.contains("held onto"), "{output}");
    // fence disconnects just after the pool closes, and Windows cannot delete a file before that.
    // sqlx then deletes it at the start of the next run.
    let may_remain = cfg!(windows) && D::NAME == "sqlite";
    assert!(may_remain || !output.contains("failed to delete"), "{output}");
}

#[cfg(feature = "servers")]
#[sqlx::test]
#[ignore = "runs as a child process"]
async fn child_postgres(pool: sqlx::PgPool) {
    everything::<PostgresDb>(pool).await;
}

#[cfg(feature = "servers")]
#[sqlx::test]
#[ignore = "runs as a child process"]
async fn child_mysql(pool: sqlx::MySqlPool) {
    everything::<InnoDb>(pool).await;
}

#[sqlx::test]
#[ignore = "runs as a child process"]
async fn child_sqlite(pool: sqlx::SqlitePool) {
    everything::<SqliteDb>(pool).await;
}

async fn everything<D: TestDb>(pool: Pool<D::Db>) {
    let builder = || {
        let builder = fence_tests::builder(pool.clone()).table_prefix("kit_").migrate();
        if D::NAME == "postgres" { builder.schema("jobs") } else { builder }
    };
    let plain = App::<D>::new(builder().build().await.unwrap()).await;
    let with_receipts = App::<D>::new(builder().receipts().build().await.unwrap()).await;
    a_transaction_commits_or_rolls_back(&plain).await;
    a_takeover_waits_for_the_open_transaction(&plain).await;
    a_hidden_pool_is_found(&plain).await;
    a_blind_retry_needs_receipts(&plain, &with_receipts).await;
    #[cfg(feature = "servers")]
    if D::NAME != "sqlite" {
        fenced_pool::a_forgotten_pool_is_found(&plain).await;
        fenced_pool::a_repeated_write_is_found(&plain).await;
    }
    drop((plain, with_receipts));
    let protected = builder().protect(Protect::table("entries").lease(LEASE));
    setup_writes_a_protected_table(&App::<D>::new(protected.build().await.unwrap()).await).await;
}

async fn a_transaction_commits_or_rolls_back<D: TestDb>(app: &App<D>) {
    for second in ["DELETE FROM entries WHERE n = 2", INSERT] {
        let result = testing::transaction(&app.fence, testing::lease(LEASE), async |tx| {
            tx.terminal(sqlx::query(INSERT)).await?;
            tx.terminal(sqlx::query(second)).await
        });
        let found = (result.await.err().map(|error| error.kind()), app.entries().await);
        assert_eq!(
            found,
            if second == INSERT { (None, 2) } else { (Some(ErrorKind::Unwritten), 0) }
        );
    }
}

async fn a_takeover_waits_for_the_open_transaction<D: TestDb>(app: &App<D>) {
    for (point, written) in [(Point::BeforeTransaction(1), 0), (Point::Commit(1), 1)] {
        let before = app.entries().await;
        let twice = job(LEASE, |ctx| {
            Box::pin(async {
                insert::<D>(ctx).await?;
                insert::<D>(ctx).await
            })
        });
        let successor = app.fence.run(completes::<D>());
        let (old, new) = testing::takeover(&app.fence, twice, point, successor).await.unwrap();
        assert!(old.unwrap_err().is_lost() && new.is_ok(), "{point}");
        assert_eq!(app.entries().await, before + written + 1, "{point}");
    }
}

async fn a_hidden_pool_is_found<D: TestDb>(app: &App<D>) {
    let hidden = || {
        let pool = app.pool.clone();
        job(LEASE, |ctx| {
            Box::pin(async move {
                if is_empty::<D>(ctx).await? {
                    sql::<D>(&pool, INSERT).await;
                }
                ctx.begin().await?.commit().await
            })
        })
    };
    let point = if D::NAME == "sqlite" { "after" } else { "in" };
    app.fails(&hidden, &format!("takeover {point} read 1: `check` failed: 2 entries")).await;
}

async fn a_blind_retry_needs_receipts<D: TestDb>(plain: &App<D>, with_receipts: &App<D>) {
    let retries = || {
        let retries = job(LEASE, |ctx| {
            Box::pin(async {
                if insert_if_empty::<D>(ctx).await.is_err() {
                    insert::<D>(ctx).await?;
                }
                Ok(())
            })
        });
        retries.work(Work::once("entry"))
    };
    let report = with_receipts.explore(&retries).await.unwrap();
    assert_eq!(report.scenarios.len(), if D::NAME == "sqlite" { 16 } else { 17 });
    plain.fails(&retries, "lost response at the commit of transaction 1: `check` failed: 2").await;
}

async fn setup_writes_a_protected_table<D: TestDb>(app: &App<D>) {
    assert!(D::run(&mut app.pool.acquire().await.unwrap(), INSERT).await.is_err());
    let setup = async || {
        testing::transaction(&app.fence, testing::lease(LEASE), async |tx| {
            sqlx::query("DELETE FROM entries").execute(tx.executor()).await?;
            Ok(())
        })
        .await
    };
    let check = async || {
        assert_eq!(app.entries().await, 1);
        Ok(())
    };
    let once = || completes::<D>().work(Work::once("protected"));
    testing::explore(&app.fence, setup, once, check).await.unwrap();
}
