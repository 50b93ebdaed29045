//! Format 9 opens with all its rows, its work continues, and its table stays protected.
//! `fixtures/README.md` describes the rows.

use fence_runtime::{admin::StatusQuery, jiff::Timestamp};
use fence_tests::{conformance, servers::TestDb};

use super::{
    assert_migrated,
    format_6::unfinished,
    format_7::{BILLED_IN_2024, MAX_ATTEMPTS, NEW_EFFECTS, history, run_due, status},
    format_8::{assert_stays_protected, open},
    lines,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_opens_whole,
    only_owed_work_continues,
    the_table_stays_protected,
}

const STATUS: &str = "\
completed is overdue
  bill (0 0 1 1 * Europe/Berlin delay 3h), attempts: 0
failed is overdue
  bill (0 0 1 1 * Europe/Berlin delay 3h), attempts: 1
  failed: the bank's reply: ü
  after debit
  continues at 2023-01-01 09:04
once:completed is ok
once:failed is overdue
  pay (no schedule), attempts: 1
  failed: the bank's reply: ü
  after debit
  continues at 2023-01-01 09:04
waiting is overdue
  bill (0 0 1 1 * Europe/Berlin delay 1d), attempts: 0";

const HISTORY: &str = "\
completed 2023-01-01T00:00:00 at 09:00 succeeded
failed 2023-01-01T00:00:00 at 09:00 failed: the bank's reply: ü
once:completed payout at 09:00 succeeded
once:failed payout at 09:00 failed: the bank's reply: ü";

async fn it_opens_whole<D: TestDb>(db: D) {
    let admin = open(&db, 9).await.admin();
    assert_migrated(&db).await;
    assert_eq!(unfinished(&admin).await, ["once:failed pay payout: 1 not_retried after 1"]);
    let status = status(&admin).await;
    assert!(status == STATUS, "{status}");
    let history = history(&admin).await;
    assert!(history == HISTORY, "{history}");

    // The stored delay is three hours after midnight in Berlin.
    let page = admin.status(&StatusQuery::new().prefix("completed")).await.unwrap();
    let start = Timestamp::try_from(page.leases[0].jobs[0].next_run.unwrap()).unwrap();
    assert_eq!(start.to_string(), "2024-01-01T02:00:00Z");
}

async fn only_owed_work_continues<D: TestDb>(db: D) {
    let fence = open(&db, 9).await;
    let leases = ["completed", "failed", "waiting"];
    run_due(&fence, &leases, MAX_ATTEMPTS).await;
    let mut effects = lines(&db, NEW_EFFECTS).await;
    // `run_due` also starts this work, which the fixture lacks.
    effects.retain(|line| !line.starts_with("once:waiting"));
    let owed = ["failed done old", "once:failed done old", "waiting debit new", "waiting done new"];
    assert_eq!(effects, owed);
    assert_eq!(lines(&db, BILLED_IN_2024).await, leases);
    assert!(unfinished(&fence.admin()).await.is_empty());
}

async fn the_table_stays_protected<D: TestDb>(db: D) {
    assert_stays_protected(&db, 9).await;
}
