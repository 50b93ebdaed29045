//! A PostgreSQL database whose encoding lacks the `…` of fence's own texts.

use fence_runtime::{Fence, Work};
use fence_tests::{
    jobs::job,
    parked::HOUR,
    servers::{PostgresDb, TestDb},
};
use sqlx::{PgPool, query_scalar};

fence_tests::conformance! { on postgres: latin1_takes_every_migration_and_a_cut_error }

async fn checksums(pool: &PgPool) -> Vec<Vec<u8>> {
    let sql = "SELECT checksum FROM fenced_job_migrations ORDER BY version";
    query_scalar(sql).fetch_all(pool).await.unwrap()
}

async fn latin1_takes_every_migration_and_a_cut_error(db: PostgresDb) {
    let name = format!("{}_latin1", db.text("SELECT current_database()").await.unwrap());
    let locale = "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0";
    db.sql(format!("CREATE DATABASE {name} {locale}")).await;
    let pool = PgPool::connect_lazy_with(db.options("latin1").database(&name));
    let fence = Fence::builder(pool.clone()).migrate().history(HOUR).build().await.unwrap();
    db.fence().await;
    assert_eq!(checksums(&pool).await, checksums(db.pool()).await);

    let fails = || {
        let fails = job("payouts", |ctx| {
            Box::pin(async {
                let long_text = "x".repeat(5000);
                ctx.progress(&long_text).await.unwrap();
                Err::<(), _>(long_text)
            })
        });
        fails.ttl(HOUR).work(Work::once("it").max_attempts(1))
    };
    fence.scheduler().job(fails).run_due().await.unwrap();
    fence.released().await;
    for sql in [
        "SELECT outcome FROM fenced_job_leases",
        "SELECT outcome FROM fenced_job_work",
        "SELECT detail FROM fenced_job_history WHERE outcome = 'failed'",
    ] {
        let stored: String = query_scalar(sql).fetch_one(&pool).await.unwrap();
        assert!(stored.contains("xxx?xxx"), "{sql}: {stored}");
    }

    fence.shutdown(HOUR).await;
    pool.close().await;
    db.sql(format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'"
    ))
    .await;
    db.sql(format!("DROP DATABASE {name}")).await;
}
