//! Expired rows are deleted, and rows that still matter are kept.

use std::time::Duration;

use fence_runtime::Work;
use fence_tests::{
    app::eventually,
    conformance,
    jobs::token_of,
    parked::{HOUR, Parked},
    proxy::Proxy,
    rows,
    servers::{TestDb, postgres},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    every_page_of_every_table_is_pruned,
    records_that_a_schedule_needs_are_kept,
    live_and_given_up_work_is_kept,
    a_run_starts_the_pruning_of_other_leases,
    an_idle_scheduler_prunes,
    run_due_prunes_behind_entries_that_are_kept_longer,
}

const FUTURE: i64 = 1 << 60;
const DONE: &str = "done (lease_name, work_key, fence_token, done_at, kept_until)";
const HISTORY: &str = "history (lease_name, fence_token, id, job, holder, started_at, kept_until)";
const WORK: &str = "work (lease_name, work_key, completion_key, updated_at, job, kind, state, \
    required, has_steps, has_scheduler, units, attempts, forgiven_attempts, backoff, version)";

async fn insert(db: &impl TestDb, table: &str, rows: impl IntoIterator<Item = String>) {
    let rows = Vec::from_iter(rows).join("), (");
    db.sql(format!("INSERT INTO fenced_job_{table} VALUES ({rows})")).await;
}

async fn count(db: &impl TestDb, rows: &str) -> i64 {
    db.int(format!("SELECT count(*) FROM fenced_job_{rows}")).await
}

fn expired<D: TestDb>(_: &D, lease: &str, key: &str) -> String {
    format!("'{lease}', '{key}', 1, {0}, {0}", D::EXPIRED)
}

/// Pages end inside a lease and inside one `started_at`, and the first has nothing to delete.
async fn every_page_of_every_table_is_pruned<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let rows = || (0..1100).map(|n| (format!("'ü''{}'", n / 300), 1000 + n % 300, n < 500));
    let time = |is_kept| if is_kept { FUTURE } else { 0 };
    let done = rows().map(|(lease, n, is_kept)| {
        format!("{lease}, '{n}', 1, {}, {}", D::EXPIRED, if is_kept { "NULL" } else { D::EXPIRED })
    });
    insert(&db, DONE, done).await;
    let history = rows().enumerate().map(|(at, (lease, n, is_kept))| {
        format!("{lease}, 1, '{n}', '', '', {}, {}", at / 300, time(is_kept))
    });
    insert(&db, HISTORY, history).await;
    let work = rows().map(|(lease, n, is_kept)| {
        let rest = "'', 'once', 'waiting', 0, 0, 0, 1, 0, 0, 0, 0";
        format!("{lease}, 'open {n}', 'open {n}', {}, {rest}", time(is_kept))
    });
    insert(&db, WORK, work).await;

    fence.prune().await.unwrap();
    for table in ["done", "history", "work"] {
        assert_eq!(count(&db, table).await, 500, "{table}");
    }
}

/// Every record is expired, as it is while the clock is far ahead.
async fn records_that_a_schedule_needs_are_kept<D: TestDb>(db: D) {
    const SETTLED: i64 = 1_578_009_600_000_000; // 2020-01-03 00:00 UTC
    let fence = db.fence().await;
    let cases = [
        // Lease, schedule, end of the keys, token, whether it is dormant, the days that are kept.
        ("busy", Some("every 1d"), "Z/P1D", 102, false, &[2, 4][..]),
        ("recent", Some("every 1d"), "Z/P1D", 101, false, &[1, 2, 3, 4]),
        ("dormant", Some("every 1d"), "Z/P1D", 4, true, &[2, 4]),
        ("cron", Some("0 0 * * * America/New_York"), "", 4, true, &[2, 3, 4]),
        ("edited", Some("0 9 * * * UTC"), "", 4, true, &[1, 2, 3, 4]),
        ("unknown zone", Some("0 0 * * * Mars/Gale"), "", 102, true, &[1, 2, 3, 4]),
        ("stateless", None, "Z/P1D", 101, true, &[1, 2, 3, 4]),
        ("stateless and busy", None, "Z/P1D", 102, false, &[]),
        ("once", None, "", 4, false, &[]),
    ];
    let key = |day: i32, end: &str| format!("2020-01-0{day}T00:00:00{end}");
    for (lease, schedule, end, token, is_dormant, _) in cases {
        fence.run(token_of(lease)).await.unwrap();
        let acquired = if is_dormant { D::EXPIRED } else { "acquired_at" };
        let set = format!("fence_token = {token}, acquired_at = {acquired}");
        db.sql(format!("UPDATE fenced_job_leases SET {set} WHERE lease_name = '{lease}'")).await;
        insert(&db, DONE, (1..=4).map(|day| expired(&db, lease, &key(day, end)))).await;
        if let Some(text) = schedule {
            let assigned = format!("assigned_until={SETTLED}, last_key='{}'", key(2, end));
            db.sql(rows::schedule(lease, &format!("schedule='{text}', {assigned}"))).await;
        }
    }
    fence.prune().await.unwrap();
    for (lease, _, end, _, _, kept) in cases {
        for day in 1..=4 {
            let row =
                format!("done WHERE lease_name = '{lease}' AND work_key = '{}'", key(day, end));
            assert_eq!(count(&db, &row).await == 1, kept.contains(&day), "{row}");
        }
    }
}

async fn live_and_given_up_work_is_kept<D: TestDb>(db: D) {
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    fence.run(token_of("live")).await.unwrap();
    let run = Parked::for_good(&fence, "live").await;
    db.sql("UPDATE fenced_job_history SET kept_until = 0").await;
    db.sql("UPDATE fenced_job_work SET updated_at = 0, retry_at = 0").await;
    db.sql(rows::schedule("live", "job='kept'")).await;
    let optional = format!("{}, required=0", rows::ONCE);
    for row in [
        "job='kept', work_key='open period'".to_owned(),
        format!("job='kept', work_key='unfinished period', {}", rows::UNFINISHED),
        format!("job='kept', work_key='required', {}", rows::ONCE),
        format!("job='kept', work_key='given up', {optional}, {}, attempts=3", rows::DROPPED),
        format!("job='kept', work_key='exhausted', {optional}, state='running', attempts=3"),
        format!("job='kept', work_key='dismissed for ever', {}, state='dismissed'", rows::ONCE),
        format!("job='stale', work_key='lost', {optional}, state='running', attempts=2"),
        format!("job='stale', work_key='dismissed', {optional}, state='dismissed', retention=1"),
    ] {
        db.sql(rows::work("live", &format!("max_attempts=3, {row}"))).await;
    }

    fence.prune().await.unwrap();
    assert_eq!(count(&db, "history WHERE fence_token = 1").await, 0);
    assert_eq!(count(&db, "history WHERE fence_token = 2").await, 1);
    assert_eq!(count(&db, "work WHERE job = 'stale'").await, 0);
    assert_eq!(count(&db, "work").await, 7, "with the row of the live run");
    assert_eq!(count(&db, "schedules").await, 1);
    run.end().await;
}

/// Another replica may have pruned the record, and a new run written it again.
#[cfg(feature = "servers")]
#[tokio::test]
async fn a_record_that_is_renewed_after_it_was_read_is_kept() {
    let db = postgres().await;
    let fence = db.fence().await;
    insert(&db, DONE, [expired(&db, "a", "key")]).await;
    let mut tx = db.pool().begin().await.unwrap();
    sqlx::query("UPDATE fenced_job_done SET kept_until = NULL").execute(&mut *tx).await.unwrap();
    let pruning = tokio::spawn(async move { fence.prune().await });
    let waiting = "SELECT count(*) FROM pg_stat_activity \
                   WHERE datname = current_database() AND wait_event_type = 'Lock'";
    eventually("the DELETE waits", async || db.int(waiting).await > 0).await;
    tx.commit().await.unwrap();
    pruning.await.unwrap().unwrap();
    assert_eq!(count(&db, "done").await, 1);
}

async fn a_run_starts_the_pruning_of_other_leases<D: TestDb>(db: D) {
    let fence = db.fence().await;
    insert(&db, DONE, ["a", "z"].map(|lease| expired(&db, lease, "key"))).await;
    fence.run(token_of("m").work(Work::every(HOUR, Duration::ZERO))).await.unwrap();
    fence.skip_pruning_delay();
    eventually("both are pruned", async || count(&db, "done").await == 1).await;
}

async fn an_idle_scheduler_prunes<D: TestDb>(db: D) {
    let fence = db.fence().await;
    insert(&db, HISTORY, (0..1100).map(|n| format!("'gone', 1, '{n}', '', '', 0, 0"))).await;
    fence.skip_pruning_delay();
    let leap_day = || token_of("a").work(Work::cron("0 0 29 2 *", "UTC"));
    tokio::select! {
        _ = fence.scheduler().job(leap_day).run() => panic!("the scheduler ended"),
        () = eventually("it is pruned", async || count(&db, "history").await == 0) => {}
    }
}

/// As after 600 retries, which stay in the history for 90 days.
async fn run_due_prunes_behind_entries_that_are_kept_longer<D: TestDb>(db: D) {
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    insert(&db, HISTORY, (0..600).map(|n| format!("'retry', 0, '{n}', '', '', 1, {FUTURE}"))).await;
    insert(&db, HISTORY, (0..3).map(|n| format!("'expired', 1, '{n}', '', '', 2, 0"))).await;
    let scheduler = fence.scheduler().job(|| token_of("a").work(Work::once("key")));
    assert_eq!(scheduler.run_due().await.unwrap().succeeded, 1);
    assert_eq!(count(&db, "history WHERE lease_name = 'expired'").await, 0);
    assert_eq!(count(&db, "history").await, 601);
}

/// It lets the delay before the first sweep pass, which is up to a minute.
#[cfg(feature = "servers")]
#[tokio::test]
async fn a_scheduler_sends_nothing_between_its_polls() {
    let db = postgres().await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let (fence, once) = (builder.build().await.unwrap(), || Work::once("key").max_attempts(1));
    let job = move || token_of("idle").ttl(HOUR).work(once());
    fence.scheduler().job(job).poll_interval(HOUR).reload_interval(HOUR).spawn();
    eventually("the job runs", async || count(&db, "done").await == 1).await;
    fence.released().await;
    insert(&db, DONE, [expired(&db, "a", "old")]).await;

    let before = proxy.statements();
    tokio::time::sleep(Duration::from_secs(62)).await;
    assert_eq!((proxy.statements(), count(&db, "done").await), (before, 2));
    fence.run(token_of("other").work(once())).await.unwrap();
    eventually("a run starts it", async || count(&db, "done WHERE work_key = 'old'").await == 0)
        .await;
}
