//! `Admin::rollback`. `.ci/compat` tests that the old binaries continue afterwards.

use std::time::Duration;

use fence_runtime::{Admin, Backend, ErrorKind, LeaseName, Work};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    servers::TestDb,
    stepper::Gate,
};

use super::{
    admin, assert_migrated, builder,
    format_6::{UNFINISHED, bill, catch_up, old_rows, unfinished, upgrade},
    lines, load,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_restores_the_old_tables,
    it_lists_what_would_be_lost,
    it_warns_of_work_that_the_old_rows_list_wrongly,
    it_is_refused_while_work_runs,
    it_is_refused_after_7_days,
    completion_records_are_kept_for_7_days,
}

fn lease(name: &str) -> LeaseName {
    name.parse().unwrap()
}

async fn age_import<D: TestDb>(db: &D, hours: i64) {
    let micros = hours * 3_600_000_000;
    db.sql(format!("UPDATE fenced_job_import SET finished_at = finished_at - {micros}")).await;
}

async fn assert_refused<DB: Backend>(admin: &Admin<DB>, cause: &str) {
    let error = admin.rollback().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains(cause), "{error}");
    assert_eq!(unfinished(admin).await, UNFINISHED);
}

async fn it_restores_the_old_tables<D: TestDb>(db: D) {
    load(&db, 6).await;
    let migrations = "SELECT version, description FROM fenced_job_migrations ORDER BY 1";
    let frozen = (old_rows(&db).await, lines(&db, migrations).await);
    let fence = upgrade(&db).await;
    fence.admin().dismiss(&lease("given_up"), None, None, "why").await.unwrap();
    catch_up(&fence).await;
    let effects = db.int("SELECT count(*) FROM effects").await;
    fence.released().await;
    admin(db.pool()).await.rollback().await.unwrap();

    assert_eq!((old_rows(&db).await, lines(&db, migrations).await), frozen);
    assert_eq!(db.int("SELECT count(revision) FROM fenced_job_state").await, 22);
    for table in ["schedules", "names", "spans", "work", "import"] {
        db.try_sql(format!("SELECT 1 FROM fenced_job_{table}")).await.unwrap_err();
    }
    assert_eq!(builder(&db).doctor().await.unwrap().table_format, Some(6));

    // The dismissal is lost, and the completions are not.
    let fence = upgrade(&db).await;
    assert_migrated(&db).await;
    assert_eq!(unfinished(&fence.admin()).await, UNFINISHED);
    catch_up(&fence).await;
    assert_eq!(db.int("SELECT count(*) FROM effects").await, effects);
}

async fn it_lists_what_would_be_lost<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let admin = fence.admin();
    fence.run(bill("failed")).await.unwrap();
    assert_eq!(admin.rollback_losses().await.unwrap(), [""; 0]);

    let yearly = |expression| Work::cron(expression, "Europe/Berlin").catch_up(100);
    _ = fence.run(token_of("edited").work(yearly("0 0 1 3 *").name("bill"))).await;
    _ = fence.run(token_of("rerun").work(yearly("0 0 1 1 *").name("invoice"))).await;
    admin.dismiss(&lease("given_up"), None, None, "why").await.unwrap();
    admin.rerun(&lease("dismissed"), None, "2022", "why").await.unwrap();
    let losses = admin.rollback_losses().await.unwrap();
    let lost = [
        ("bill", "the schedule edit on 1 lease"),
        ("invoice", "its link to another name on 1 lease"),
        ("bill", "the dismissal of 1 row"),
        ("bill", "1 pending request"),
    ];
    for (job, what) in lost {
        assert!(losses.iter().any(|it| it.contains(job) && it.contains(what)), "{losses:#?}");
    }
    assert_eq!(losses.len(), lost.len(), "{losses:#?}");
    assert_migrated(&db).await;
}

async fn it_warns_of_work_that_the_old_rows_list_wrongly<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let admin = fence.admin();
    let fails = job("new", |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("down")) }));
    fence.run(fails.work(Work::once("payout").max_attempts(1))).await.unwrap_err();
    let fails = job("tenant", |_| Box::pin(async { Err::<(), _>(anyhow::anyhow!("down")) }));
    let yearly = Work::every(Duration::from_hours(8760), Duration::ZERO).required(true);
    fence.run(fails.work(yearly)).await.unwrap_err();
    // This writes the completion record that a retry of the range's first period would.
    fence.run(token_of("range").work(Work::once("2022-12-20T10:00:00Z/PT1H"))).await.unwrap();
    fence.released().await;
    let losses = admin.rollback_losses().await.unwrap();
    for what in ["owed work in 2 rows", "the success of 1 period in a missed range"] {
        assert!(losses.iter().any(|it| it.contains(what)), "{losses:#?}");
    }

    admin.rollback().await.unwrap();
    assert_eq!(unfinished(&upgrade(&db).await.admin()).await, UNFINISHED);
}

async fn it_is_refused_while_work_runs<D: TestDb>(db: D) {
    load(&db, 6).await;
    let (fence, gate) = (upgrade(&db).await, Gate::new("the job"));
    let held = gate.clone();
    let running = job("a", |_| {
        Box::pin(async move {
            held.stop().await;
            anyhow::Ok(())
        })
    });
    let (ended, ()) =
        tokio::join!(fence.run(running.work(Work::once("a").max_attempts(1))), async {
            gate.reached().await;
            assert_refused(&fence.admin(), "running").await;
            gate.open();
        });
    ended.unwrap();
    fence.released().await;
    // The attempt on `crashed` has no live lease.
    fence.admin().rollback().await.unwrap();
}

async fn it_is_refused_after_7_days<D: TestDb>(db: D) {
    load(&db, 6).await;
    let admin = upgrade(&db).await.admin();
    age_import(&db, 7 * 24 + 1).await;
    assert_refused(&admin, "7 days").await;
    age_import(&db, -2).await;
    admin.rollback().await.unwrap();
}

/// Those of the fixture have expired.
async fn completion_records_are_kept_for_7_days<D: TestDb>(db: D) {
    load(&db, 6).await;
    let records =
        async || db.int("SELECT count(*) FROM fenced_job_done WHERE work_key < '2022'").await;
    let before = records().await;
    upgrade(&db).await;
    age_import(&db, 7 * 24 - 1).await;
    let fence = upgrade(&db).await;
    fence.run(bill("failed")).await.unwrap();
    fence.prune().await.unwrap();
    assert_eq!(records().await, before);
    age_import(&db, 2).await;
    fence.prune().await.unwrap();
    assert!(records().await < before);
}
