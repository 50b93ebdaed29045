//! The status judges work rows in SQL, and the planner in Rust. Both must agree on any row.

use std::collections::BTreeSet;

use fastrand::Rng;
use fence_tests::{conformance, servers::TestDb};

use crate::{clock::Settable, service::Service, world::START};

conformance! { on postgres, sqlite, mysql, mariadb: sql_and_rust_agree_on_generated_rows }

const ROWS: usize = 400;
const MINUTE: i64 = 60_000_000;

fn pick<'a>(rng: &mut Rng, values: &[&'a str]) -> &'a str {
    values[rng.usize(..values.len())]
}

/// A time in the type of the lease table, this many minutes from now. `None` means released.
fn lease_time<D: TestDb>(minutes: Option<i64>) -> String {
    let seconds = minutes.map_or(0, |minutes| START + minutes * 60);
    if D::NAME == "postgres" {
        format!("to_timestamp({seconds})")
    } else {
        format!("{seconds}000000")
    }
}

/// A work row with a lease of its own, and perhaps a completion record.
fn insert<D: TestDb>(rng: &mut Rng, lease: usize) -> String {
    let until = lease_time::<D>(rng.choice([None, None, Some(-40), Some(-5), Some(10)]).unwrap());
    let long_ago = lease_time::<D>(Some(-60));
    let holder = pick(rng, &["own", "own", "other", ""]);
    let lease_outcome =
        pick(rng, &["NULL", "'succeeded'", "'failed: a'", "'lost'", "'revoked'", "'superseded'"]);
    let mut sql = format!(
        "INSERT INTO fenced_job_leases
            (lease_name, owner_token, fence_token, leased_until, holder, acquired_at, renewed_at,
             outcome)
         VALUES ('{lease}', '{holder}', 1, {until}, '', {long_ago}, {long_ago}, {lease_outcome});"
    );

    let state = pick(
        rng,
        &["waiting", "waiting", "running", "running", "unfinished", "dropped", "dismissed"],
    );
    let cause = pick(rng, &["NULL", "NULL", "'given_up'", "'cancelled'"]);
    let outcome =
        pick(rng, &["NULL", "'failed: b'", "'postponed'", "'postponed'", "'dropped'", "'lost'"]);
    let kind = pick(rng, &["once", "occurrence", "continuous"]);
    let owner = pick(rng, &["NULL", "'own'", "'own'", "'own'"]);
    let max_attempts = pick(rng, &["NULL", "NULL", "0", "1", "3"]);
    let attempts = rng.u8(..4);
    let forgiven = rng.u8(..=attempts);
    let units = pick(rng, &["1", "1", "1", "5"]);
    let ended = START * 1_000_000 - rng.i64(0..30) * MINUTE;
    let started = ended - rng.choice([0, 0, 5 * MINUTE]).unwrap();
    let delay = rng.choice([None, Some(0), Some(10 * MINUTE), Some(60 * MINUTE)]).unwrap();
    let backoff = delay.map_or("NULL".to_owned(), |it| it.to_string());
    let is_retried = rng.u8(..8) > 0;
    let retry_at =
        if is_retried { (ended + delay.unwrap_or(0)).to_string() } else { "NULL".into() };
    sql += &format!(
        "INSERT INTO fenced_job_work (lease_name, work_key, job, kind, state, cause, required,
            has_steps, has_scheduler, completion_key, units, attempts, forgiven_attempts,
            max_attempts, backoff, retry_at, owner_token, outcome, version, updated_at, started_at)
         VALUES ('{lease}', 'key', 'job', '{kind}', '{state}', {cause}, 1,
            0, 0, 'key', {units}, {attempts}, {forgiven},
            {max_attempts}, {backoff}, {retry_at}, {owner}, {outcome}, 1, {ended}, {started});"
    );
    if rng.u8(..8) == 0 {
        sql += &format!(
            "INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at)
             VALUES ('{lease}', 'key', 1, {long_ago});"
        );
    }
    sql
}

async fn sql_and_rust_agree_on_generated_rows<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut rng = fence_tests::seeded_rng();
    service.db.sql(String::from_iter((0..ROWS).map(|lease| insert::<D>(&mut rng, lease)))).await;

    let compared = service.admin.compare_phases().await.unwrap();
    assert_eq!(compared.len(), ROWS);
    let phases =
        compared.into_iter().map(|it| it.unwrap_or_else(|difference| panic!("{difference}")));
    let kinds = BTreeSet::from_iter(phases.map(|it| it.split('(').next().unwrap().to_owned()));
    assert_eq!(kinds.len(), 8, "a phase was not generated: {kinds:?}");
}
