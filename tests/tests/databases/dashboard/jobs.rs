//! The pages of jobs, their actions, and the gauges.

use std::collections::BTreeSet;

use fence_runtime::{
    Error, Work,
    admin::{Obstacle, Selector},
    dashboard::Dashboard,
};
use fence_tests::{conformance, jobs::job, rows, servers::TestDb};

use super::client::{Form, add_overdue_job, add_unfinished, get, post, send, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_job_is_found_and_its_work_dismissed_as_it_was_shown,
    the_button_of_a_period_dismisses_only_that_period,
    paused_leases_are_counted_whatever_their_health,
    the_actions_on_jobs_have_the_same_guards,
    a_button_appears_only_where_it_can_work,
    a_retry_of_a_period_from_an_absence_warns,
    another_jobs_work_does_not_hide_retire,
    a_cause_does_not_hide_given_up_work,
    the_gauges_need_no_replica,
    failing_work_has_an_age_and_a_retry,
    a_paused_job_without_work_has_its_gauge,
    a_disabled_job_has_a_badge_and_a_gauge_but_no_trigger,
    a_trigger_during_a_triggered_run_says_that_none_follows,
}

const CHANGES: &str = "SELECT count(*) FROM fenced_job_history";

async fn a_job_is_found_and_its_work_dismissed_as_it_was_shown<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b", "plain"]).await;
    for lease in ["a", "b"] {
        add_overdue_job(&db, lease).await;
        add_unfinished(&db, lease, 1, "failed: postgres://u:secret@db/x is down").await;
    }
    let jobs = get(&app, "/").await;
    jobs.shows(200, &["(1) Jobs", "bill", "2 unfinished", "Without a schedule", "1 ok"]);
    assert_eq!(get(&app, "/?search=BIL").await.links("class=\"name\""), ["/?job=bill"]);
    let job = get(&app, &jobs.links("bill")[0]).await;
    job.shows(200, &["Unfinished: ", "<b>2</b>", "postgres://u:***@db/x"]).lacks("secret");
    get(&app, &job.links("By lease")[0])
        .await
        .shows(200, &["Leases of ", "2 of 2"])
        .lacks("secret");

    let dismiss = Form::open(&app, &job.links("Dismiss")[0]).await;
    dismiss.page.shows(200, &["Dismiss this work?", "is down"]);
    add_unfinished(&db, "a", 2, "failed: later").await;
    let after = dismiss.submit("").await;
    after.shows(200, &["Dismissed ", "<b>1</b>", "later"]).lacks("is down");
    post(&app, &job.links("Retire")[0], "").await.shows(200, &["retired on 2"]).lacks(">Retry<");
}

async fn a_cause_does_not_hide_given_up_work<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    db.sql(fence_tests::rows::work("a", fence_tests::rows::DROPPED)).await;
    get(&app, "/?lease=a").await.shows(200, &["Not started", ". Gave up on k"]);
}

async fn the_button_of_a_period_dismisses_only_that_period<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    for day in 1..=7 {
        add_unfinished(&db, "a", day, &format!("failed: day {day}")).await;
    }
    let buttons = get(&app, "/?lease=a").await.links("Dismiss");
    let third = buttons.iter().find(|link| link.contains("1970-01-04")).unwrap_or(&buttons[0]);
    post(&app, third, "").await.shows(200, &["Dismissed "]);

    let left = get(&app, "/?lease=a").await;
    assert_eq!(left.links(">Dismiss").len(), 7, "one for each, and one for all");
    assert!(left.links("Dismiss").iter().all(|link| !link.contains("1970-01-04")));
}

async fn paused_leases_are_counted_whatever_their_health<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b"]).await;
    db.sql("UPDATE fenced_job_leases SET outcome = 'failed: no funds'").await;
    post(&app, "/?lease=a&action=pause", "").await;
    let leases = get(&app, "/").await;
    leases.shows(200, &["Failing<b class=\"bad\">2", "Paused<b class=\"held\">1"]);
    get(&app, &leases.links("Paused<b")[0]).await.shows(200, &["1 of 1"]);

    let all = post(&app, "/?action=pause&all=true", "reason=upgrade").await;
    all.shows(200, &["Everything is paused: ", "upgrade"]);
    get(&app, "/?health=paused").await.shows(200, &["2 of 2"]);
    post(&app, &all.links("Resume all")[0], "").await.shows(200, &[]).lacks("Everything is");
    get(&app, "/?history=all").await.shows(200, &["All jobs"]).lacks(">fence:pause");
}

async fn the_actions_on_jobs_have_the_same_guards<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed").await;
    let read_only = Dashboard::new(fence.admin()).router();
    get(&read_only, "/?job=bill").await.shows(200, &["Unfinished"]).lacks("action=");
    for action in ["retry", "dismiss", "pause", "resume", "retire"] {
        let url = &format!("/?job=bill&action={action}");
        get(&app, url).await.shows(200, &["<form"]);
        post(&read_only, url, "").await.shows(403, &["read-only"]);
        assert_eq!(
            send(&app, url, &[("sec-fetch-site", "cross-site")], Some("")).await.status,
            403
        );
        for vague in [format!("/?action={action}"), format!("/?job=bil&action={action}")] {
            post(&app, &vague, "").await.shows(400, &["Nothing changed"]);
        }
    }
    get(&app, "/?job=bil").await.shows(404, &["no job"]);
    assert_eq!(db.int(CHANGES).await, 0);
}

async fn a_button_appears_only_where_it_can_work<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    let done = "next_due_at = 4e15, assigned_until = 2, last_key = 'k', succeeded_at = 2";
    db.sql(format!("UPDATE fenced_job_schedules SET {done}")).await;
    get(&app, "/?search=").await.shows(200, &["OK"]).lacks("action=");
    for (required, scheduler, is_offered) in [(0, 1, true), (1, 1, false), (0, 0, false)] {
        let options = format!("required = {required}, has_scheduler = {scheduler}");
        db.sql(format!("UPDATE fenced_job_schedules SET {options}")).await;
        assert_eq!(get(&app, "/?lease=a").await.html.contains("Run now"), is_offered, "{options}");
    }
}

/// The rows are as a replica of 0.3 leaves them when it revives a job.
async fn a_retry_of_a_period_from_an_absence_warns<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a"]).await;
    db.sql(rows::schedule("a", "resumed_at=10, next_due_at=4e15")).await;
    db.sql(rows::work("a", &format!("{}, cause='retired'", rows::UNFINISHED))).await;
    let in_bulk = fence.admin().retry(&Selector::all(), "why", |_| ()).await.unwrap();
    assert_eq!(Vec::from_iter(in_bulk.obstacles), [(Obstacle::NeedsKey, 1)]);

    let lease = get(&app, "/?lease=a").await;
    get(&app, &lease.links("Retry")[0]).await.shows(200, &["another lease may have run this"]);
}

async fn another_jobs_work_does_not_hide_retire<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    db.sql(rows::work("a", &format!("{}, {}, job='pay'", rows::UNFINISHED, rows::ONCE))).await;
    assert_eq!(get(&app, "/?job=bill").await.links("Retire").len(), 1);
}

async fn the_gauges_need_no_replica<D: TestDb>(db: D) {
    let (fence, _) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed").await;
    let job = D::literal(r#"b"\"#);
    for table in ["schedules", "names", "work"] {
        db.sql(format!("UPDATE fenced_job_{table} SET job = {job}")).await;
    }
    db.sql("UPDATE fenced_job_schedules SET succeeded_at = 7e6").await;
    let app = Dashboard::new(fence.admin()).metrics_router();
    let expected = [
        "\nfence_jobs 1\n",
        r#"fence_job_unfinished{job_name="b\"\\"} 1"#,
        r#"fence_job_overdue{job_name="b\"\\"} 1"#,
        r#"fence_job_last_success_timestamp_seconds{job_name="b\"\\"} 7"#,
        r#"fence_job_leases{job_name="b\"\\",health="given_up"} 1"#,
    ];
    get(&app, "/metrics").await.shows(200, &expected);
    for table in ["work", "schedules", "leases"] {
        db.sql(format!("DROP TABLE fenced_job_{table}")).await;
        get(&app, "/metrics").await.shows(503, &[]).lacks("fence_job");
    }
}

async fn failing_work_has_an_age_and_a_retry<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a"]).await;
    let metrics = Dashboard::new(fence.admin()).metrics_router();
    let age = async || {
        let page = get(&metrics, "/metrics").await.html;
        let series = "\nfence_job_oldest_work_age_seconds{job_name=\"bill\"} ";
        page.split_once(series).unwrap().1.lines().next().unwrap().parse::<u64>().unwrap()
    };
    db.sql(rows::schedule("a", "required=1, next_due_at=4e15")).await;
    assert_eq!(age().await, 0);
    get(&app, "/?job=bill").await.shows(200, &["Oldest required work", "none is due"]);

    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros();
    // A minute more than 50 hours, because SQLite's clock drops the fraction of a millisecond.
    let due = now - (50 * 60 + 1) * 60_000_000;
    let failed = "required=1, attempts=1, owner_token='o', outcome='failed: no rates'";
    db.sql(rows::work("a", &format!("{failed}, period_end={due}, retry_at=4e15"))).await;
    assert_eq!(age().await / 3600, 50);
    add_unfinished(&db, "a", 1, "failed: earlier").await;
    let job = get(&app, "/?job=bill").await;
    job.shows(
        200,
        &["Retry with failing work", "that is failing: ", ">1<", "Oldest required work", "2d 2h"],
    );
    let retry = &job.links("Retry")[0];
    let counts = ["<dt>Unfinished</dt><dd>1", "<dt>Failing</dt><dd>1", "no rates"];
    get(&app, retry).await.shows(200, &counts);
    post(&app, retry, "").await.shows(200, &["was requested"]);
    assert_eq!(db.int("SELECT count(request_id) FROM fenced_job_work").await, 2);
}

async fn a_paused_job_without_work_has_its_gauge<D: TestDb>(db: D) {
    let admin = db.fence().await.admin();
    let app = Dashboard::new(admin.clone()).metrics_router();
    admin.pause_all("why").await.unwrap();
    get(&app, "/metrics").await.shows(200, &["fence_job_paused{job_name=\"(all)\"} 1\n"]);
    admin.resume_all("why").await.unwrap();
    admin.pause_unknown_job("pay", "why").await.unwrap();
    get(&app, "/metrics").await.shows(200, &["fence_job_paused{job_name=\"pay\"} 1\n"]);
}

async fn a_disabled_job_has_a_badge_and_a_gauge_but_no_trigger<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &[]).await;
    let work = Work::cron("0 2 * * *", "UTC").name("bill").required(true).enabled(false);
    let bill = || job("a", |_| Box::pin(async { Ok::<_, Error>(()) })).work(work.clone());
    db.fence().await.scheduler().job(bill).run_due().await.unwrap();

    for page in ["/", "/?job=bill", "/?lease=a"] {
        get(&app, page).await.shows(200, &["Disabled"]).lacks("Retired").lacks("action=trigger");
    }
    let gauges = ["operator{job_name=\"bill\"} 0\n", "fence_job_disabled{job_name=\"bill\"} 1\n"];
    let metrics = Dashboard::new(db.fence().await.admin()).metrics_router();
    get(&metrics, "/metrics").await.shows(200, &gauges);
}

async fn a_trigger_during_a_triggered_run_says_that_none_follows<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(rows::schedule("a", "assigned_until=4e15, next_due_at=4e15")).await;
    let trigger = "/?lease=a&job=bill&action=trigger";
    post(&app, trigger, "").await.shows(200, &["was requested"]);
    db.sql("UPDATE fenced_job_work SET state = 'running', attempts = 1, owner_token = 'owner'")
        .await;
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    post(&app, trigger, "").await.shows(409, &["no further run follows"]);
}

#[tokio::test]
async fn the_manual_lists_every_gauge() {
    let db = fence_tests::servers::sqlite().await;
    let app = Dashboard::new(db.fence().await.admin()).metrics_router();
    let page = get(&app, "/metrics").await.html;
    let served = page.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split(' ').next());
    let manual = include_str!("../../../../fence-runtime/docs/monitoring.md");
    let listed = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let listed = listed.filter(|name| name.starts_with("fence_job"));
    assert_eq!(BTreeSet::from_iter(served), BTreeSet::from_iter(listed));
}
