//! Databases that `fence migrate --rollback` of 0.10.0 or earlier has returned to format 6.

use fence_runtime::{LeaseName, Work};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    servers::TestDb,
};

use super::{
    assert_migrated,
    format_6::{UNFINISHED, catch_up, unfinished, upgrade},
    load,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_second_import_repeats_no_work,
    a_rerun_afresh_deletes_a_step_from_before_the_rollback,
}

/// What that command did. It kept the completion records and steps, and knew no migration 11.
async fn roll_back<D: TestDb>(db: &D) {
    db.sql("DELETE FROM fenced_job_migrations WHERE version IN (8, 9, 10)").await;
    for table in ["import", "schedules", "names", "spans", "work", "live_names", "delays"] {
        db.sql(format!("DROP TABLE fenced_job_{table}")).await;
    }
    db.sql("ALTER TABLE fenced_job_state RENAME COLUMN revision_6 TO revision").await;
}

async fn a_second_import_repeats_no_work<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    catch_up(&fence).await;
    fence.released().await;
    let effects = db.int("SELECT count(*) FROM effects").await;
    roll_back(&db).await;

    let fence = upgrade(&db).await;
    assert_migrated(&db).await;
    assert_eq!(unfinished(&fence.admin()).await, UNFINISHED);
    catch_up(&fence).await;
    assert_eq!(db.int("SELECT count(*) FROM effects").await, effects);
}

/// The second import makes a row that does not know of the step.
async fn a_rerun_afresh_deletes_a_step_from_before_the_rollback<D: TestDb>(db: D) {
    const STEPS: &str = "SELECT count(*) FROM fenced_job_steps WHERE lease_name = 'dismissed'";
    let yearly = || Work::cron("0 0 1 1 *", "Europe/Berlin").catch_up(100).name("bill");
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let fails = job("dismissed", |ctx| {
        Box::pin(async {
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            Err::<(), _>(anyhow::anyhow!("down"))
        })
    });
    assert!(!fence.run(fails.work(yearly())).await.unwrap_err().is_skipped());
    fence.released().await;
    roll_back(&db).await;

    let fence = upgrade(&db).await;
    fence.run(token_of("dismissed").work(yearly().catch_up(1))).await.unwrap();
    assert_eq!(db.int(STEPS).await, 1);
    let lease = LeaseName::new("dismissed").unwrap();
    fence.admin().rerun_afresh(&lease, None, "2024", "undone").await.unwrap();
    assert_eq!(db.int(STEPS).await, 0);
}
