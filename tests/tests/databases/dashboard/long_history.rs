//! A page examines a limited part of a long history, and says so.

use fence_tests::{conformance, servers::TestDb, witness};

use super::client::{add_overdue_job, get, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb: a_rare_job_is_found_through_its_leases }

/// This sends the same queries, so one database is enough for the larger table.
mod deep {
    use super::*;

    conformance! { on sqlite: the_next_page_continues_a_search }
}

const INSERT: &str = "INSERT INTO fenced_job_history \
    (lease_name, job, started_at, outcome, detail, fence_token, id, holder, kept_until)";

/// Successes of another job, which start at 1,000 and the following microseconds.
async fn add_other_runs(db: &impl TestDb, thousands: u32) {
    let numbers = Vec::from_iter((0..1000).map(|n| format!("({n})"))).join(", ");
    db.sql(format!("CREATE TABLE n (n int); INSERT INTO n VALUES {numbers}")).await;
    db.sql(format!(
        "{INSERT} SELECT 'other', 'other', a.n * 1000 + b.n, 'succeeded', '', a.n * 1000 + b.n,
            '', '', 0 FROM n a, n b WHERE a.n BETWEEN 1 AND {thousands}"
    ))
    .await;
}

async fn add_failure(db: &impl TestDb, lease: &str, time: u32) {
    let row = format!("'{lease}', 'bill', {time}, 'failed', 'error {time}.', {time}, '', '', 0");
    db.sql(format!("{INSERT} VALUES ({row})")).await;
}

async fn a_rare_job_is_found_through_its_leases<D: TestDb>(db: D) {
    let (_fence, app) = with_leases(&db, &[]).await;
    add_overdue_job(&db, "a").await;
    add_overdue_job(&db, "b").await;
    for (lease, time) in [("a", 1), ("b", 2), ("a", 3), ("fence:pause:bill", 4), ("once", 9000)] {
        add_failure(&db, lease, time).await;
    }
    let errors = ["error 9000.", "error 4.", "error 3.", "error 2.", "error 1."];
    let note = "only the leases on which the job has a schedule";
    get(&app, "/?job=bill&history=all").await.shows(200, &errors).lacks(note);

    add_other_runs(&db, 11).await;
    let page = get(&app, "/?job=bill&history=all").await;
    page.shows(200, &errors).shows(200, &[note]).lacks("Next page");
}

async fn the_next_page_continues_a_search<D: TestDb>(db: D) {
    let _machine = witness::whole_machine().await;
    let (_fence, app) = with_leases(&db, &[]).await;
    add_other_runs(&db, 203).await;
    add_failure(&db, "a", 1).await;
    let page = get(&app, "/?history=failures").await;
    page.shows(200, &["has searched back to", "No match so far"]).lacks("No entries match");
    // Only a search of all entries could show that a job is unknown.
    get(&app, "/?job=gone").await.shows(200, &["no schedule and no unfinished work"]);

    // The first page stops among these. Each must be on exactly one of the two pages.
    let near_the_stop = 1980..2020;
    for time in near_the_stop.clone() {
        add_failure(&db, "a", time).await;
    }
    let first = get(&app, "/?history=failures").await;
    let second = get(&app, &first.shows(200, &["error 2019."]).links("Next page")[0]).await;
    second.shows(200, &["error 1980.", "error 1."]).lacks("Next page");
    let both = first.html + &second.html;
    for time in near_the_stop {
        assert_eq!(both.matches(&format!("error {time}.")).count(), 1, "{time}");
    }
}
