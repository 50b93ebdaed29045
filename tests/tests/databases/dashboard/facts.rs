//! One fact has one value on every page, and each text fits its state.

use std::time::{Duration, SystemTime};

use axum::Router;
use fence_runtime::{
    Admin, Work,
    admin::{HistoryQuery, Selector},
    dashboard::Dashboard,
};
use fence_tests::{
    conformance,
    jobs::job,
    parked::HOUR,
    rows,
    servers::{TestDb, sqlite},
};

use super::client::{add_overdue_job, add_unfinished, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    attempts_keep_counting_after_a_retry,
    each_tile_counts_its_list,
    a_job_and_its_lease_show_each_others_pause,
    a_paused_job_has_no_next_run,
    a_retry_that_is_due_is_its_jobs_next_run,
    the_oldest_run_of_a_page_shows_its_takeover,
    a_job_counts_overdue_leases_that_have_unfinished_work_too,
    a_lease_shows_that_its_failed_work_was_dismissed,
}

const LATER: &str = "assigned_until=4e15, due_after=4e15, next_due_at=4e15";

async fn attempts_keep_counting_after_a_retry<D: TestDb>(db: D) {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    let work = Work::every(YEAR, Duration::ZERO).name("bill").required(true).max_attempts(1);
    let work = work.starts(SystemTime::now() - YEAR);
    let failing = || {
        let fails =
            job("a", |ctx| Box::pin(async { Err::<(), _>(format!("{:?}", ctx.attempt())) }));
        fails.work(work.clone())
    };
    for _ in 0..2 {
        fence.admin().retry(&Selector::all(), "why", |_| ()).await.unwrap();
        fence.scheduler().job(failing).run_due().await.unwrap();
        fence.released().await;
    }
    let app = Dashboard::new(fence.admin()).actions(true).router();
    get(&app, "/?job=bill").await.shows(200, &["Attempt 2 of 2 failed: Some(2)"]);
    assert_eq!(get(&app, "/?search=").await.links(">Retry").len(), 1, "in the lease's row");
    let entries = fence.admin().history(&HistoryQuery::new()).await.unwrap().entries;
    let runs = entries.iter().filter(|it| it.fence_token.is_some());
    assert_eq!(Vec::from_iter(runs.map(|it| it.attempt)), [Some(2), Some(1)]);
}

/// The label of each tile that is not empty, with its number, which must be that of its list.
async fn tiles(app: &Router, url: &str) -> Vec<String> {
    let page = get(app, url).await;
    let nav = page.html.split_once("class=\"counts\"").unwrap().1.split("</nav>").next().unwrap();
    let mut tiles = Vec::new();
    for (tile, link) in nav.split("<a ").skip(1).zip(page.links("class=\"card\"")) {
        let texts = Vec::from_iter(tile.split('>').map(|it| it.split('<').next().unwrap()));
        let number: usize = texts[2].parse().unwrap();
        let rows = get(app, &link).await.html.matches("<tr id=\"?lease=").count();
        assert_eq!(rows, number, "{link}");
        tiles.extend((number > 0).then(|| format!("{} {number}", texts[1])));
    }
    tiles
}

async fn each_tile_counts_its_list<D: TestDb>(db: D) {
    let names = ["unfinished", "given up", "given up too", "shared", "ok"];
    let (_, app) = with_leases(&db, &names).await;
    for lease in names {
        db.sql(rows::schedule(lease, LATER)).await;
    }
    add_unfinished(&db, "unfinished", 1, "failed: 503").await;
    for lease in ["given up", "given up too"] {
        db.sql(rows::work(lease, &format!("{}, attempts=1", rows::DROPPED))).await;
    }
    db.sql(rows::schedule("shared", "schedule_id=2, job='other', next_due_at=1, due_after=0"))
        .await;
    for url in ["/?search=", "/?job=bill&search="] {
        let expected = ["All 5", "Unfinished 1", "Given up 2", "Overdue 1", "OK 1"];
        assert_eq!(tiles(&app, url).await, expected, "{url}");
    }
}

async fn a_job_and_its_lease_show_each_others_pause<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a", "b"]).await;
    db.sql(rows::schedule("a", LATER)).await;
    db.sql(rows::schedule("b", &format!("{LATER}, job='other'"))).await;
    let admin = fence.admin();
    admin.pause_job("other", "unrelated").await.unwrap();
    admin.pause(&"b".parse().unwrap(), "unrelated").await.unwrap();
    for (subject, page, history, button) in [
        ("job=bill", "/?lease=a", "/?lease=a", "Resume job"),
        ("lease=a", "/?job=bill", "/?job=bill&history=all", "Resume lease"),
        ("all=true", "/?lease=a", "/?lease=a", "Resume all"),
        ("all=true", "/?job=bill", "/?job=bill&history=all", "Resume all"),
    ] {
        let reason = format!("audit-{}", fastrand::u64(..));
        post(&app, &format!("/?action=pause&{subject}"), &format!("reason={reason}")).await;
        let resume = get(&app, page).await.shows(200, &["is paused", &reason]).links(button);
        post(&app, &resume[0], "").await.shows(200, &["notice"]);
        get(&app, page).await.lacks("is paused");
        get(&app, history)
            .await
            .shows(200, &["Runs and actions", "Resumed", &reason])
            .lacks("unrelated");
    }
    assert!(!admin.knows_job("typo").await.unwrap());

    // Each entry is on one page.
    let mut query = HistoryQuery::new().lease(&"a".parse().unwrap()).limit(3);
    let mut entries = 0;
    loop {
        let page = admin.history(&query).await.unwrap();
        entries += page.entries.len();
        let Some(next) = page.next else { break };
        query = query.after(next);
    }
    assert_eq!(entries, 8);
}

async fn a_paused_job_has_no_next_run<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(rows::schedule("a", LATER)).await;
    let failed = "attempts=1, owner_token='o', outcome='failed: 503', retry_at=3e15";
    db.sql(rows::work("a", failed)).await;
    get(&app, "/?job=bill").await.shows(200, &["next run in"]);
    for subject in ["lease=a", "job=bill"] {
        post(&app, &format!("/?action=pause&{subject}"), "").await;
        for page in ["/", "/?job=bill", "/?lease=a", "/?search="] {
            get(&app, page).await.shows(200, &[">paused<"]).lacks("next run in").lacks(">in ");
        }
        post(&app, &format!("/?action=resume&{subject}"), "").await;
    }
}

async fn the_oldest_run_of_a_page_shows_its_takeover<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let runs = (1..=101).map(|token| {
        let outcome = if token == 51 { "lost" } else { "succeeded" };
        let run = format!("fence_token={token}, id='x', job='bill', holder='web-{token}'");
        let times = format!("started_at={token}, kept_until=4e15");
        rows::insert("history", "a", &format!("{run}, {times}, outcome='{outcome}'"))
    });
    db.sql(Vec::from_iter(runs).join(";")).await;
    let first = get(&app, "/?lease=a").await;
    first.shows(200, &["id=\"run-52\"", "Took over from web-51", "Page 1"]);
    let second = get(&app, &first.links("Next page")[0]).await;
    get(&app, &second.links("Next page")[0]).await.shows(200, &["id=\"run-1\"", "Page 3"]);
    let empty = get(&app, "/?lease=a&history=all&day=2027-01-01").await;
    empty.shows(200, &["No entries match", "Show all"]).lacks("recorded only");
}

async fn a_job_counts_overdue_leases_that_have_unfinished_work_too<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b"]).await;
    for lease in ["a", "b"] {
        db.sql(rows::schedule(lease, "next_due_at=1, due_after=0")).await;
    }
    add_unfinished(&db, "a", 1, "failed: 503").await;
    for page in ["/", "/?job=bill"] {
        get(&app, page).await.shows(200, &["1 unfinished, 1 overdue", "2 overdue in all"]);
    }
}

async fn a_lease_shows_that_its_failed_work_was_dismissed<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let failing = job("a", |_| Box::pin(async { Err::<(), _>("503") }));
    let work = Work::once("payout:7").required(true).max_attempts(1);
    fence.run(failing.work(work)).await.unwrap_err();
    fence.released().await;
    let lease = Selector::all().lease(&"a".parse().unwrap());
    assert_eq!(fence.admin().dismiss_selected(&lease, "paid by hand", |_| ()).await.unwrap(), 1);
    let app = Dashboard::new(fence.admin()).router();
    for page in ["/?search=", "/?lease=a"] {
        get(&app, page).await.shows(200, &["payout:7 was dismissed", "failed: 503"]);
    }
}

async fn a_retry_that_is_due_is_its_jobs_next_run<D: TestDb>(db: D) {
    let (fence, _) = with_leases(&db, &["a"]).await;
    let failed = "has_scheduler=1, attempts=1, owner_token='o', outcome='failed: 503'";
    db.sql(rows::work("a", &format!("{}, {failed}", rows::ONCE))).await;
    let job = fence.admin().jobs(&Selector::all().job("bill")).await.unwrap().jobs.remove(0);
    assert!(job.next_run.is_some() && job.next_run == job.latest_failure.unwrap().next_run);
}

#[cfg(unix)]
#[tokio::test]
async fn a_deleted_file_does_not_show_its_old_state() {
    let (db, other) = (sqlite().await, sqlite().await);
    let (fence, mounted) = with_leases(&db, &["old"]).await;
    add_overdue_job(&db, "old").await;
    let admin = Admin::builder(db.pool().clone()).build().await.unwrap();
    let app = Dashboard::new(admin).router();
    get(&app, "/?search=").await.shows(200, &["lease=old"]);

    let file = db.pool().connect_options().get_filename().display().to_string();
    for suffix in ["", "-wal", "-shm"] {
        _ = std::fs::remove_file(format!("{file}{suffix}"));
    }
    get(&app, "/?search=").await.shows(503, &["Status unknown", "was deleted"]);
    get(&mounted, "/?search=").await.shows(503, &["Status unknown"]);
    fence.admin().check().await.unwrap_err();

    _ = with_leases(&other, &["new"]).await;
    other.sql(format!("VACUUM INTO '{file}'")).await;
    get(&app, "/?search=").await.shows(200, &["lease=new"]).lacks("lease=old");
}
