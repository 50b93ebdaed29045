//! Schedules and history without the tables of migration 8, or without privileges on them.

use std::time::Duration;

use fence_runtime::{Fence, RunError, Work};
use fence_tests::{conformance, jobs::token_of, servers::TestDb};
use sqlx::Pool;
use tokio::time::{sleep, timeout};

use super::{
    Log, assert_rejected, builder, load,
    roles::{GRANTS, create_user, drop_user},
};

conformance! { on postgres, sqlite, mysql, mariadb: format_2_tables_run_only_plain_every }

mod servers {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        format_2_privileges_run_only_plain_every,
    }
    use super::format_2_privileges_run_only_plain_every;
}

const YEARLY: Work = Work::every(Duration::from_hours(365 * 24), Duration::ZERO);

async fn format_2_tables_run_only_plain_every<D: TestDb>(db: D) {
    load(&db, 2).await;
    let fence = assert_limited::<D>(db.pool(), "migration 8: build with `.migrate()`").await;
    builder(&db).migrate().build().await.unwrap();
    assert_recovers::<D>(&fence).await;
}

async fn format_2_privileges_run_only_plain_every<D: TestDb>(db: D) {
    const GRANT: &str = "GRANT SELECT, INSERT, UPDATE, DELETE ON";
    const TABLES: [&str; 4] = ["schedules", "names", "spans", "work"];
    builder(&db).migrate().build().await.unwrap();
    let (user, pool) = create_user(&db, &GRANTS).await;
    let fence = assert_limited::<D>(&pool, GRANT).await;
    // As with default privileges for reading.
    for table in TABLES.iter().chain(&["import"]) {
        db.sql(format!("GRANT SELECT ON fenced_job_{table} TO {user}")).await;
    }
    let reader = fence_tests::builder(pool).build().await.unwrap();
    reader.run(token_of("reader").work(YEARLY)).await.unwrap();
    for table in TABLES {
        db.sql(format!("{GRANT} fenced_job_{table} TO {user}")).await;
    }
    assert_recovers::<D>(&fence).await;
    drop_user(&db, &user).await;
}

async fn assert_limited<D: TestDb>(pool: &Pool<D::Db>, fix: &str) -> Fence<D::Db> {
    let fence = fence_tests::builder(pool.clone()).build().await.unwrap();
    assert_eq!(fence.run(token_of("plain").work(YEARLY)).await.unwrap(), 1);
    assert!(fence.run(token_of("plain").work(YEARLY)).await.unwrap_err().is_done());
    for work in [Work::cron("@daily", "UTC"), YEARLY.catch_up(1), Work::once("a").max_attempts(2)] {
        let error = fence.run(token_of("new").work(work)).await.unwrap_err();
        assert!(matches!(error, RunError::Fence(_)) && error.to_string().contains(fix), "{error}");
    }
    let with_history = fence_tests::builder(pool.clone()).history(Duration::from_hours(24));
    assert_rejected(with_history, &fix.replace("migration 8", "migration 6")).await;
    assert_scheduler_logs::<D>(&fence, fix).await;
    fence
}

pub(super) async fn assert_scheduler_logs<D: TestDb>(fence: &Fence<D::Db>, fix: &str) {
    let (log, scheduler) = (Log::default(), fence.scheduler().job(|| token_of("due").work(YEARLY)));
    let logged = async {
        while !log.contains(fix) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = log.of(scheduler.run()) => panic!("the scheduler ended"),
        logged = timeout(Duration::from_secs(30), logged) => logged.expect(fix),
    }
}

/// Without a restart, and without repeating the period that plain `every` has done.
async fn assert_recovers<D: TestDb>(fence: &Fence<D::Db>) {
    fence.run(token_of("new").work(YEARLY.catch_up(1))).await.unwrap();
    assert!(fence.run(token_of("plain").work(YEARLY.catch_up(1))).await.unwrap_err().is_done());
}
