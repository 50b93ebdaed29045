//! Format 8 opens with all its rows, its work continues, and its table stays protected.
//! `fixtures/README.md` describes the rows.

use std::time::Duration;

use fence_runtime::{Backend, Error, Fence, Protect};
use fence_tests::{
    conformance,
    jobs::{Job, job},
    servers::TestDb,
    stepper::LIMIT,
};

use super::{
    assert_migrated, builder,
    format_6::unfinished,
    format_7::{BILLED_IN_2024, MAX_ATTEMPTS, NEW_EFFECTS, history, run_due, status},
    lines, load,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_opens_whole,
    only_owed_work_continues_after_its_step,
    the_table_stays_protected,
}

const UNFINISHED: [&str; 3] = [
    "once:failed pay payout: 1 not_retried after 1",
    "returned bill 2023-01-01T00:00:00: 1 while_retired after 0",
    "same_key export 2023-01-01T00:00:00/conflict-2: 1 conflict after 0",
];

const STATUS: &str = "\
completed is overdue
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
failed is overdue
  bill (0 0 1 1 * Europe/Berlin), attempts: 1
  failed: the bank's reply: ü
  after debit
  continues at 2023-01-01 09:04
once:completed is ok
once:failed is overdue
  pay (no schedule), attempts: 1
  failed: the bank's reply: ü
  after debit
  continues at 2023-01-01 09:04
returned is given_up
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
  bill (no schedule), attempts: 0
same_key is given_up
  bill (0 0 1 1 * Europe/Berlin), attempts: 0
  export (0 0 1 1,5 * Europe/Berlin), attempts: 0
  export (no schedule), attempts: 0
  skipped: another job on this lease has the same work key. Give one of them a lease of its own
tenant:1:billing is ok
two_names is overdue
  export (0 0 1 1 * Europe/Berlin), attempts: 0";

const HISTORY: &str = "\
completed 2023-01-01T00:00:00 at 09:00 succeeded
failed 2023-01-01T00:00:00 at 09:00 failed: the bank's reply: ü
once:completed payout at 09:00 succeeded
once:failed payout at 09:00 failed: the bank's reply: ü
returned (no key) at 09:00 retire: it's a test
same_key 2023-01-01T00:00:00 at 09:00 skipped: another job on this lease has the same work key. \
    Give one of them a lease of its own
same_key 2023-01-01T00:00:00 at 09:00 succeeded
tenant:1:billing first at 09:00 succeeded";

const LIVE_NAMES: &str = "SELECT lease_name, job, other_job FROM fenced_job_live_names ORDER BY 2";

const WRITES: [&str; 3] = [
    "INSERT INTO invoices VALUES (2, 1, 200, 238, 'open')",
    "UPDATE invoices SET status = 'paid'",
    "DELETE FROM invoices WHERE id = 1",
];

async fn it_opens_whole<D: TestDb>(db: D) {
    let admin = open(&db, 8).await.admin();
    assert_migrated(&db).await;
    assert_eq!(unfinished(&admin).await, UNFINISHED);
    let status = status(&admin).await;
    assert!(status == STATUS, "{status}");
    let history = history(&admin).await;
    assert!(history == HISTORY, "{history}");
    let names = ["two_names bill export", "two_names export bill"];
    assert_eq!(lines(&db, LIVE_NAMES).await, names);
}

async fn only_owed_work_continues_after_its_step<D: TestDb>(db: D) {
    let fence = open(&db, 8).await;
    let leases = ["completed", "failed"];
    run_due(&fence, &leases, MAX_ATTEMPTS).await;
    assert_eq!(lines(&db, NEW_EFFECTS).await, ["failed done old", "once:failed done old"]);
    assert_eq!(lines(&db, BILLED_IN_2024).await, leases);
    assert_eq!(unfinished(&fence.admin()).await, UNFINISHED[1..]);
}

async fn the_table_stays_protected<D: TestDb>(db: D) {
    assert_stays_protected(&db, 8).await;
}

pub(super) async fn assert_stays_protected<D: TestDb>(db: &D, format: u8) {
    let fence = open(db, format).await;
    for sql in WRITES {
        let error = db.try_sql(sql).await.unwrap_err();
        assert!(error.message.contains("needs a fenced transaction"), "{error:?}");
        let error = fence.run(write("tenant:2:billing", sql)).await.unwrap_err();
        assert!(error.to_string().contains("needs a fenced transaction"), "{error}");
        fence.run(write("tenant:1:billing", sql)).await.unwrap();
        fence.released().await;
    }
    assert_eq!(lines(db, "SELECT * FROM invoices").await, ["2 1 200 238 paid"]);
}

pub(super) async fn open<D: TestDb>(db: &D, format: u8) -> Fence<D::Db> {
    load(db, format).await;
    let builder = builder(db)
        .protect(Protect::table("invoices").lease("tenant:{tenant}:billing"))
        .response_timeout(LIMIT)
        .default_ttl(Duration::from_hours(1));
    builder.migrate().build().await.unwrap()
}

fn write<DB: Backend>(lease: &str, sql: &'static str) -> Job<'static, DB, (), Error> {
    job(lease, move |ctx| {
        Box::pin(async move {
            ctx.transaction(async |tx| tx.terminal(sqlx::query(sql)).await).await.map(drop)
        })
    })
}
