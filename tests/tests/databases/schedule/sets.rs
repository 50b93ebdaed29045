//! On PostgreSQL, a batch of claims is one statement for each table.

use std::time::UNIX_EPOCH;

use fence_tests::{
    conformance,
    proxy::{Mode, Proxy},
    servers::PostgresDb,
    witness::real_time,
};
use sqlx::Postgres;

use super::*;

conformance! { on postgres, pgbouncer:
    names_and_keys_stay_text_in_an_array,
    a_set_leaves_out_what_is_locked_or_outdated,
    a_later_period_is_a_set,
    a_set_and_a_retry_share_a_batch,
    a_set_does_not_keep_later_leases_locked_while_it_waits,
}

mod direct {
    use super::*;

    conformance! { on postgres:
        a_set_whose_response_is_lost_is_released,
        a_plan_for_a_tiny_table_looks_up_each_lease_once,
    }
}

const TAKE_SET: &str = "fence_take_set";
const TENANTS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const TOKENS: &str = "SELECT lease_name, fence_token FROM fenced_job_leases \
                      WHERE lease_name NOT LIKE 'fence:%' ORDER BY 1";

fn completing(lease: &str, work: Work) -> TestJob<PostgresDb> {
    job(lease, |ctx| Box::pin(ctx.complete(async |_| Ok(())))).work(work).ttl(HOUR)
}

/// Runs each tenant's latest period, if that is due.
async fn run_tenants(fence: &Fence<Postgres>, work: Work) {
    let bill = |tenant| completing(tenant, work.clone().name("bill"));
    let scheduler = fence.scheduler().concurrency(16).each(async || anyhow::Ok(TENANTS), bill);
    scheduler.stepped().step().await;
    fence.released().await;
}

/// Registers the tenants as if that had been a year ago. Returns their schedule.
async fn with_due_period(db: &PostgresDb, fence: &Fence<Postgres>) -> Work {
    let work = yearly().required(true);
    run_tenants(fence, work.clone()).await;
    let year = YEAR.as_micros();
    db.sql(format!(
        "UPDATE fenced_job_schedules SET registered_at = registered_at - {year},
            on_track_at = on_track_at - {year}, next_due_at = next_due_at - {year}"
    ))
    .await;
    work
}

/// Runs the tenants in the next second. That is a set, unless they are new or the machine stalls.
pub async fn run_next_period(fence: &Fence<Postgres>) {
    let elapsed = UNIX_EPOCH.elapsed().unwrap().subsec_millis();
    tokio::time::sleep(Duration::from_millis(1010 - u64::from(elapsed))).await;
    run_tenants(fence, Work::cron("* * * * * *", "UTC")).await;
}

/// Runs one `once` item for each lease.
async fn run_items(fence: &Fence<Postgres>, leases: &[&'static str], key: &str) {
    let item = |lease| completing(lease, Work::once(format!("{lease}{key}")).name("send"));
    let list = async || anyhow::Ok(leases.to_vec());
    fence.scheduler().concurrency(64).each(list, item).stepped().step().await;
    fence.released().await;
}

async fn behind_proxy(db: &PostgresDb) -> (Proxy, Fence<Postgres>) {
    // A plan that is older than a second is made again, outside the batch.
    real_time(db, Duration::from_secs(8)).await;
    let (proxy, builder) = Proxy::before_pool(db, 4).await;
    (proxy, builder.holder("a \"replica\", {é}\\").history(HOUR).build().await.unwrap())
}

async fn names_and_keys_stay_text_in_an_array(db: PostgresDb) {
    let ascii = ["NULL", "\"", "a\",\"b", "a'b; --", "a,b", "a\\", "a\\\"b", "{a}", "}", "$lease"];
    let others = ["größe", "\"é\\", "null", "日本,語"];
    let (proxy, fence) = behind_proxy(&db).await;
    for names in [&ascii[..], &others] {
        run_items(&fence, names, ":first").await;
        proxy.record();
        run_items(&fence, names, "").await;
        for statement in [TAKE_SET, "fence_start_new_set", "fence_log_start_set"] {
            assert!(proxy.count_recorded(statement) > 0, "{statement} was not sent");
        }
    }
    let mut names = [&ascii[..], &others].concat();
    names.sort_unstable();
    let runs = "SELECT lease_name, h.work_key, d.work_key, attempt, h.outcome, h.holder \
                FROM fenced_job_history h JOIN fenced_job_done d USING (lease_name, fence_token) \
                WHERE fence_token = 2 ORDER BY lease_name";
    let run = |name| format!("{name} {name} {name} 1 succeeded a \"replica\", {{é}}\\");
    assert_eq!(rows(&db, runs).await, Vec::from_iter(names.iter().map(run)));
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work").await, 0);
}

async fn a_set_leaves_out_what_is_locked_or_outdated(db: PostgresDb) {
    let (proxy, fence) = behind_proxy(&db).await;
    let work = with_due_period(&db, &fence).await;
    db.sql("UPDATE fenced_job_leases SET fence_token = 100").await;
    // The lock of a fenced transaction, which a plain UPDATE would pass.
    let mut old_owner = db.session("old owner").await;
    old_owner.ok("BEGIN; SELECT FROM fenced_job_leases WHERE lease_name = 'a' FOR KEY SHARE").await;

    proxy.set_at(TAKE_SET, Mode::Hold);
    let change_plans = async {
        eventually("the set is on its way", async || !proxy.is_armed()).await;
        db.sql(
            "UPDATE fenced_job_leases SET fence_token = 200 WHERE lease_name = 'b';
             UPDATE fenced_job_leases SET paused = 'a test' WHERE lease_name = 'c';
             UPDATE fenced_job_schedules SET version = 7 WHERE lease_name = 'd'",
        )
        .await;
        proxy.set(Mode::Pass);
    };
    tokio::join!(run_tenants(&fence, work), change_plans);

    // The set has taken `d` without starting its work. A later claim has run it, and `b`.
    let runs = "SELECT lease_name, fence_token FROM fenced_job_history ORDER BY 1";
    assert_eq!(rows(&db, runs).await, ["b 201", "d 102", "e 101", "f 101", "g 101", "h 101"]);
    let tokens = rows(&db, TOKENS).await;
    assert_eq!([&tokens[0], &tokens[2]], ["a 100", "c 100"]);
}

/// The start of a stored row has no form for a set.
async fn a_set_and_a_retry_share_a_batch(db: PostgresDb) {
    let (proxy, fence) = behind_proxy(&db).await;
    run_items(&fence, &TENANTS, ":first").await;
    for lease in ["a", "e"] {
        let work = Work::once(lease).name("send").backoff(HOUR, HOUR);
        fence.run(failing::<PostgresDb>(lease, work)).await.unwrap_err();
    }
    fence.released().await;
    db.sql("UPDATE fenced_job_work SET retry_at = 0").await;

    proxy.record();
    run_items(&fence, &TENANTS, "").await;
    assert!(proxy.count_recorded(TAKE_SET) > 0);
    let runs = "SELECT lease_name, fence_token, attempt FROM fenced_job_history \
                WHERE outcome = 'succeeded' AND work_key = lease_name ORDER BY 1";
    assert_eq!(
        rows(&db, runs).await,
        ["a 3 2", "b 2 1", "c 2 1", "d 2 1", "e 3 2", "f 2 1", "g 2 1", "h 2 1"]
    );
}

/// Other transactions lock one lease's rows after the other's, and would deadlock with it.
async fn a_set_does_not_keep_later_leases_locked_while_it_waits(db: PostgresDb) {
    let (proxy, fence) = behind_proxy(&db).await;
    let work = with_due_period(&db, &fence).await;
    let mut other = db.session("other replica").await;

    proxy.set_at(TAKE_SET, Mode::Hold);
    let lock_in_order = async {
        eventually("the set is on its way", async || !proxy.is_armed()).await;
        other.ok("BEGIN; SELECT FROM fenced_job_schedules WHERE lease_name = 'a' FOR UPDATE").await;
        proxy.set(Mode::Pass);
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
                     AND wait_event_type = 'Lock' AND query ~ 'fence_take[( ]'";
        eventually("the batch waits, one by one", async || db.int(waits).await == 1).await;
        other.ok("SELECT FROM fenced_job_leases WHERE lease_name = 'h' FOR UPDATE NOWAIT").await;
        other.ok("ROLLBACK").await;
    };
    tokio::join!(run_tenants(&fence, work), lock_in_order);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 8);
}

async fn a_later_period_is_a_set(db: PostgresDb) {
    let (proxy, fence) = behind_proxy(&db).await;
    proxy.record();
    eventually("a set advances the schedules", async || {
        run_next_period(&fence).await;
        proxy.count_recorded("fence_advance_set") > 0
    })
    .await;
    let done = "SELECT count(*) FROM fenced_job_schedules s JOIN fenced_job_done d \
                ON d.lease_name = s.lease_name AND d.work_key = s.last_key \
                WHERE s.next_due_at = s.assigned_until + 1000000";
    assert_eq!(db.int(done).await, 8);
}

/// The planner expects one row of such a table, and then compares it with the whole set.
async fn a_plan_for_a_tiny_table_looks_up_each_lease_once(db: PostgresDb) {
    const LEASES: usize = 64;
    let (proxy, fence) = behind_proxy(&db).await;
    let names = Vec::from_iter((0..LEASES).map(|n| &*n.to_string().leak()));
    run_items(&fence, &names[..1], ":first").await;
    db.sql("ALTER TABLE fenced_job_leases SET (autovacuum_enabled = off)").await;
    db.sql("VACUUM ANALYZE fenced_job_leases").await;
    run_items(&fence, &names[..8], ":first").await;
    run_items(&fence, &names[..8], ":second").await;
    run_items(&fence, &names, ":first").await;
    proxy.record();
    run_items(&fence, &names, ":third").await;
    assert!(proxy.count_recorded(TAKE_SET) > 0);

    // A connection reports its statistics when it closes.
    eventually("the statistics are complete", async || {
        fence.shutdown(HOUR).await;
        proxy.cut().await;
        let done = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'fenced_job_done'";
        db.view().pids("a").await.is_empty() && db.int(done).await == 2 * LEASES as i64 + 8
    })
    .await;
    let scans = "SELECT idx_scan FROM pg_stat_user_tables WHERE relname = 'fenced_job_leases'";
    let scans = db.int(scans).await;
    assert!(scans < (LEASES * LEASES) as i64, "{scans} index scans");
}

async fn a_set_whose_response_is_lost_is_released(db: PostgresDb) {
    let (proxy, fence) = behind_proxy(&db).await;
    run_items(&fence, &TENANTS, ":first").await;
    proxy.mute_at(TAKE_SET);
    let held = "SELECT count(*) FROM fenced_job_leases WHERE leased_until > now()";
    let cut = async {
        eventually("the set has committed", async || db.int(held).await == 8).await;
        proxy.cut().await;
    };
    tokio::join!(run_items(&fence, &TENANTS, ""), cut);
    eventually("the leases are released", async || db.int(held).await == 0).await;

    run_items(&fence, &TENANTS, "").await;
    let runs = "SELECT outcome, attempt, count(*) FROM fenced_job_history \
                WHERE work_key = lease_name GROUP BY 1, 2 ORDER BY 1";
    assert_eq!(rows(&db, runs).await, ["dropped 1 8", "succeeded 1 8"]);
}
