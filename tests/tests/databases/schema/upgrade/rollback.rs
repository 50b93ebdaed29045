//! `Admin::rollback`. `.ci/compat` tests that the old binaries continue afterwards.

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{Admin, Backend, Error, ErrorKind, Fence, LeaseName, Work, admin::Selector};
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
    it_is_refused_after_an_edit,
    it_is_refused_after_a_dismissal_or_a_retirement,
    it_is_refused_after_a_departure_or_a_return,
    it_is_refused_for_a_period_that_only_this_release_would_list,
    it_is_refused_for_periods_that_no_old_schedule_assigns,
    it_is_refused_after_more_successes_than_the_old_release_reads,
    it_is_refused_until_every_name_of_a_paused_job_is_paused,
    it_accepts_what_the_old_rows_continue,
    a_rerun_afresh_deletes_a_step_from_before_a_rollback,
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
    admin(db.pool()).await.force_rollback().await.unwrap();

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
        ("bill", "the schedule edit"),
        ("invoice", "the other names"),
        ("given_up", "a dismissal"),
        ("dismissed", "the pending requests"),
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
    fail(&fence, "new", Work::once("payout").max_attempts(1).name("pay")).await;
    let yearly = Work::every(Duration::from_hours(8760), Duration::ZERO).required(true);
    fail(&fence, "tenant", yearly).await;
    // This writes the completion record that a retry of the range's first period would.
    fence.run(token_of("range").work(Work::once("2022-12-20T10:00:00Z/PT1H"))).await.unwrap();
    fence.released().await;
    let losses = admin.rollback_losses().await.unwrap();
    for (what, lease) in [("owed work", "new"), ("owed work", "tenant"), ("successes", "range")] {
        let is_named = |it: &String| it.contains(what) && it.contains(&format!("{lease:?}"));
        assert!(losses.iter().any(is_named), "{losses:#?}");
    }

    assert_needs_force(&admin, "the owed work").await;
    assert_needs_force(&admin, "the first of 3 such losses").await;
    admin.force_rollback().await.unwrap();
    assert_eq!(unfinished(&upgrade(&db).await.admin()).await, UNFINISHED);
}

async fn assert_needs_force<DB: Backend>(admin: &Admin<DB>, cause: &str) {
    let before = unfinished(admin).await;
    for error in [admin.check_rollback().await, admin.rollback().await].map(Result::unwrap_err) {
        let text = error.to_string();
        assert!(text.contains(cause) && text.contains("--force"), "{text}");
        assert_eq!(error.kind(), ErrorKind::Config);
    }
    assert_eq!(unfinished(admin).await, before);
}

async fn it_is_refused_after_an_edit<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let march = Work::cron("0 0 1 3 *", "Europe/Berlin").catch_up(100).name("bill");
    _ = fence.run(token_of("edited").work(march)).await;
    fence.released().await;
    assert_needs_force(&fence.admin(), "the schedule edit").await;
    // A scheduler that runs the import has loaded its list before that ends.
    db.sql(
        "UPDATE fenced_job_schedules SET edited_at = (SELECT finished_at - 1 FROM fenced_job_import)
         WHERE lease_name = 'edited'",
    )
    .await;
    assert_needs_force(&fence.admin(), "the schedule edit").await;
}

async fn it_is_refused_after_a_dismissal_or_a_retirement<D: TestDb>(db: D) {
    load(&db, 6).await;
    let admin = upgrade(&db).await.admin();
    admin.dismiss(&lease("given_up"), None, None, "why").await.unwrap();
    assert_needs_force(&admin, "a dismissal").await;
    admin.force_rollback().await.unwrap();

    for (name, job) in [("left", None), ("once:given_up", Some("pay"))] {
        // The job of `once:given_up` has no steps here, so `retire` closes its work.
        let admin = upgrade(&db).await.admin();
        db.sql("UPDATE fenced_job_work SET has_steps = 0").await;
        admin.retire(&lease(name), job, "why").await.unwrap();
        assert_needs_force(&admin, "the retirement").await;
        admin.force_rollback().await.unwrap();
    }
}

async fn it_is_refused_after_a_departure_or_a_return<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    let is_listed = Arc::new(AtomicBool::new(true));
    let list = {
        let is_listed = is_listed.clone();
        move || ready(Ok::<_, Error>(is_listed.load(SeqCst).then_some("dismissed")))
    };
    let mut scheduler = fence.scheduler().each(list, bill).stepped();
    scheduler.step().await;
    fence.released().await;
    fence.admin().check_rollback().await.unwrap();
    is_listed.store(false, SeqCst);
    scheduler.step().await;
    assert_needs_force(&fence.admin(), "departure or return").await;
    drop(scheduler);
    fence.admin().force_rollback().await.unwrap();

    // `run` leaves these columns when it revives a job in a period that began before the import.
    let admin = upgrade(&db).await.admin();
    db.sql(
        "UPDATE fenced_job_schedules SET state = 'active', retired_at = NULL, resumed_at = 1,
         updated_at = (SELECT finished_at + 1 FROM fenced_job_import) WHERE state = 'retired'",
    )
    .await;
    assert_needs_force(&admin, "departure or return").await;
}

async fn it_is_refused_for_a_period_that_only_this_release_would_list<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    fail(&fence, "dismissed", yearly("bill").max_attempts(1)).await;
    let admin = fence.admin();
    admin.check_rollback().await.unwrap();
    let set_old_text = async |text: &str| {
        let row = "lease_name = 'dismissed' AND unit = 'schedule'";
        db.sql(format!("UPDATE fenced_job_state SET checkpoint = 'settled 1\n{text}' WHERE {row}"))
            .await
    };
    for not_required in ["", "rules 0 0 0 5 0\nsince 1\n"] {
        set_old_text(not_required).await;
        assert_needs_force(&admin, "the owed work").await;
    }
    set_old_text("rules 0 0 0 0 2\nsince 10\n").await;
    admin.check_rollback().await.unwrap();
    // A retry replaces the request of a failed rerun, whose period the old schedule has closed.
    admin.retry(&Selector::all().lease(&lease("dismissed")), "why", |_| ()).await.unwrap();
    assert_needs_force(&admin, "the owed work").await;
}

/// The old row of `left` is inactive, and the old release has no row for `new`.
async fn it_is_refused_for_periods_that_no_old_schedule_assigns<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    fail(&fence, "left", yearly("bill")).await;
    assert_needs_force(&fence.admin(), "the owed work").await;
    fence.admin().force_rollback().await.unwrap();

    let fence = upgrade(&db).await;
    assert!(fence.run(token_of("new").work(yearly("bill"))).await.unwrap_err().is_skipped());
    assert_needs_force(&fence.admin(), "the start of").await;
}

async fn it_is_refused_until_every_name_of_a_paused_job_is_paused<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    fence.run(token_of("dismissed").work(yearly("invoice"))).await.unwrap();
    fence.released().await;
    let admin = fence.admin();
    admin.check_rollback().await.unwrap();
    admin.pause_job("invoice", "why").await.unwrap();
    assert_needs_force(&admin, r#"the pause of job "bill""#).await;
    for name in ["bill", "charge"] {
        admin.pause_job(name, "why").await.unwrap();
    }
    admin.rollback().await.unwrap();
}

async fn it_is_refused_after_more_successes_than_the_old_release_reads<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    for key in 1..=200 {
        if key == 200 {
            fence.admin().check_rollback().await.unwrap();
        }
        fence.run(token_of("rerun").work(Work::once(key.to_string()))).await.unwrap();
    }
    assert_needs_force(&fence.admin(), "some successes").await;
}

/// The second import makes a row that does not know of the step.
async fn a_rerun_afresh_deletes_a_step_from_before_a_rollback<D: TestDb>(db: D) {
    const STEPS: &str = "SELECT count(*) FROM fenced_job_steps WHERE lease_name = 'dismissed'";
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    fail(&fence, "dismissed", yearly("bill")).await;
    fence.admin().rollback().await.unwrap();

    let fence = upgrade(&db).await;
    fence.run(token_of("dismissed").work(yearly("bill").catch_up(1))).await.unwrap();
    assert_eq!(db.int(STEPS).await, 1);
    fence.admin().rerun_afresh(&lease("dismissed"), None, "2024", "undone").await.unwrap();
    assert_eq!(db.int(STEPS).await, 0);
}

fn yearly(name: &str) -> Work {
    Work::cron("0 0 1 1 *", "Europe/Berlin").catch_up(100).name(name)
}

/// Makes one attempt, which fails after its step.
async fn fail<DB: Backend>(fence: &Fence<DB>, lease: &str, work: Work) {
    let fails = job(lease, |ctx| {
        Box::pin(async {
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            Err::<(), _>(anyhow::anyhow!("down"))
        })
    });
    assert!(!fence.run(fails.work(work)).await.unwrap_err().is_skipped());
    fence.released().await;
}

/// The old binary assigns a required job's periods again, and finds the records of their steps.
async fn it_accepts_what_the_old_rows_continue<D: TestDb>(db: D) {
    load(&db, 6).await;
    let fence = upgrade(&db).await;
    fail(&fence, "dismissed", yearly("invoice")).await;
    fail(&fence, "once:failed", Work::once("payout").name("pay").max_attempts(2)).await;
    // Its edit is older than the import.
    fence.run(bill("edited")).await.unwrap();
    fence.admin().rerun(&lease("given_up"), None, "2022", "why").await.unwrap();
    fence.released().await;
    assert_eq!(fence.admin().rollback_losses().await.unwrap().len(), 4);
    fence.admin().rollback().await.unwrap();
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
