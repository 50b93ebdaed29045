//! `raise-floor --all` commits in batches, beside acquires and open transactions.

use std::process::Stdio;

use fence_runtime::{Isolation, TxOptions};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::token_of,
    owner::{Act, FOR_GOOD, Owner},
    parked::{HOUR, Parked, renewals},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb, postgres, sqlite},
};
use serde_json::json;
use tokio::process::{Child, Command};

use crate::support::{command, fence};

const FLOOR: i64 = 1_800_000_000_000;
const RAISE: &str = "raise-floor --all 1800000000000 -y -m restored --json";
const RAISED: &str = "SELECT count(*) FROM fenced_job_leases WHERE fence_token >= 1800000000000";
const ENTRIES: &str = "SELECT count(*) FROM fenced_job_history WHERE outcome = 'raise_floor'";
const REVOKED: &str = "SELECT lease_name FROM fenced_job_leases WHERE outcome = 'revoked' \
                       AND lease_name <> 'payout:099'";

conformance! { on postgres, sqlite, mysql, mariadb:
    a_batch_leaves_the_same_rows_as_a_single_raise,
    a_released_lease_is_not_raised_under_its_open_transaction,
    tokens_only_rise_while_runs_race_the_batches,
}

mod servers {
    use super::*;

    // On SQLite, an open transaction stops every batch, and not only a later one.
    conformance! { on postgres, mysql, mariadb:
        a_killed_raise_keeps_its_batches_and_can_be_repeated,
        leases_that_change_after_the_selection_are_checked_again,
        a_lease_that_is_acquired_during_its_batch_is_revoked,
        a_neighbor_at_repeatable_read_fails_no_batch,
    }
}

/// Released leases with token 3, from `payout:000` on.
async fn add_payouts<D: TestDb>(db: &D, count: usize) {
    let row = |id| format!("('payout:{id:03}', 'old', 3, {}, 'web-1', 'half')", D::EXPIRED);
    let rows = Vec::from_iter((0..count).map(row)).join(", ");
    let columns = "lease_name, owner_token, fence_token, leased_until, holder, progress";
    db.sql(format!("INSERT INTO fenced_job_leases ({columns}) VALUES {rows}")).await;
}

fn start_raise<D: TestDb>(db: &D) -> Child {
    let mut raise = Command::from(command(db.url(), &format!("{RAISE} --wait 5m")));
    raise.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

/// Starts the command, and returns once it waits for the last lease of its first batch.
async fn start_blocked_raise<D: TestDb>(db: &D) -> (Child, Owner) {
    let mut blocker = Owner::start(db, "web-1", "payout:099").await.unwrap();
    blocker.ok(Act::Begin(TxOptions::new().idle_limit(HOUR))).await;
    let raise = start_raise(db);
    eventually("the first batch is raised", async || db.int(ENTRIES).await == 99).await;
    (raise, blocker)
}

async fn a_batch_leaves_the_same_rows_as_a_single_raise<D: TestDb>(db: D) {
    db.fence().await.run(token_of("it's ü; {x} $y")).await.unwrap();
    add_payouts(&db, 2).await;
    db.sql("UPDATE fenced_job_leases SET paused = 'audit', outcome = 'succeeded'").await;
    fence(db.url(), "pause --all -m failover", 0);
    let rule = "SELECT fence_token, paused FROM fenced_job_leases WHERE lease_name LIKE 'fence:%'";
    let pause = db.sql(rule).await.values;

    fence(db.url(), &format!("raise-floor payout:000 {} -y -m restored", FLOOR + 7), 0);
    let expected = json!({ "result": "raised", "count": 2, "unchanged": 1, "draining": [] });
    assert_eq!(fence(db.url(), RAISE, 0).json(), expected);
    assert_eq!(db.fence_token("payout:000").await, FLOOR + 7);
    assert_eq!(db.fence_token("payout:001").await, FLOOR);
    assert_eq!(db.sql(rule).await.values, pause);
    let alike = "
        SELECT count(*) FROM fenced_job_leases l JOIN fenced_job_history h USING (lease_name)
        WHERE h.outcome = 'raise_floor'
        GROUP BY l.owner_token, l.holder, l.progress, l.leased_until, l.paused, l.outcome,
            h.fence_token, h.job, h.holder, h.detail";
    assert_eq!(db.int(alike).await, 3);
}

async fn a_released_lease_is_not_raised_under_its_open_transaction<D: TestDb>(db: D) {
    let mut owner = Owner::start(&db, "web-1", "a").await.unwrap();
    add_payouts(&db, 3).await;
    owner.ok(Act::Begin(TxOptions::new().idle_limit(HOUR))).await;
    if D::NAME == "sqlite" {
        // The transaction has the whole file locked.
        fence(db.url(), &format!("{RAISE} --wait 0s"), 3).has(&["stopped after 0 of 4"]);
    } else {
        // The first step of a revocation.
        db.expire("a").await;
        let shown = fence(db.url(), &format!("{RAISE} --wait 0s"), 5).json();
        assert_eq!((&shown["count"], &shown["draining"]), (&json!(3), &json!(["a"])));
    }
    assert_eq!(db.fence_token("a").await, owner.token());

    owner.ok(Act::Commit).await;
    fence(db.url(), RAISE, 0);
    assert_eq!(db.int(RAISED).await, 4);
    owner.run(Act::Begin(TxOptions::new())).await.unwrap_err();
    owner.abort().await;
}

async fn tokens_only_rise_while_runs_race_the_batches<D: TestDb>(db: D) {
    let replica = db.fence().await;
    add_payouts(&db, 300).await;
    let mut rng = fence_tests::seeded_rng();
    let mut tokens = [3; 300];
    let mut raise = start_raise(&db);
    while raise.try_wait().unwrap().is_none() {
        let id = rng.usize(..tokens.len());
        match replica.run(token_of(format!("payout:{id:03}")).ttl(HOUR)).await {
            Ok(token) => assert!(token > std::mem::replace(&mut tokens[id], token)),
            Err(error) => assert!(error.is_lost() || error.is_contended(), "{error}"),
        }
    }
    assert!(raise.wait().await.unwrap().success());
    assert_eq!([db.int(RAISED).await, db.int(ENTRIES).await], [300, 300]);
}

async fn a_killed_raise_keeps_its_batches_and_can_be_repeated<D: TestDb>(db: D) {
    db.fence().await;
    add_payouts(&db, 150).await;
    let (mut raise, blocker) = start_blocked_raise(&db).await;
    raise.kill().await.unwrap();
    assert_eq!(db.int(RAISED).await, 99);
    blocker.abort().await;
    assert_eq!(fence(db.url(), RAISE, 0).json()["result"], "raised");
    assert_eq!(db.int(RAISED).await, 150);
    // The server may have finished the interrupted revocation, which then has no entry.
    assert_eq!(db.int(format!("{ENTRIES} AND lease_name <> 'payout:099'")).await, 149);
    assert_eq!(db.fence_token("payout:000").await, FLOOR, "it was raised twice");
}

async fn leases_that_change_after_the_selection_are_checked_again<D: TestDb>(db: D) {
    let replica = db.fence().await;
    add_payouts(&db, 150).await;
    let (mut raise, blocker) = start_blocked_raise(&db).await;
    let mut stale = Owner::start(&db, "web-2", "payout:110").await.unwrap();
    replica.run(token_of("payout:120")).await.unwrap();
    replica
        .admin()
        .create_with_floor(&"payout:130".parse().unwrap(), FLOOR, HOUR, "why")
        .await
        .unwrap();
    let repaired = Parked::for_good(&replica, "payout:130").await;
    blocker.abort().await;
    assert!(raise.wait().await.unwrap().success());

    assert_eq!(db.int(RAISED).await, 150);
    stale.run(Act::Begin(TxOptions::new())).await.unwrap_err();
    assert_eq!(db.text(REVOKED).await.unwrap(), "payout:110");
    assert_eq!(db.fence_token("payout:130").await, repaired.token());
    renewals(&replica, "payout:130", 1).await;
    repaired.end().await;
    stale.abort().await;
}

async fn a_lease_that_is_acquired_during_its_batch_is_revoked<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let admin = builder.build().await.unwrap().admin();
    let replica = db.fence().await;
    add_payouts(&db, 2).await;
    let leases = ["payout:000", "payout:001"].map(|name| name.parse().unwrap());
    proxy.set_at("fence_raise_released", Mode::Hold);
    let acquire = async {
        eventually("the batch has read the tokens", async || proxy.mode() == Mode::Hold).await;
        let owner = Owner::start_on::<D>(&replica, "pool", "payout:001", FOR_GOOD, db.view()).await;
        proxy.set(Mode::Pass);
        owner.unwrap()
    };
    let raise = admin.raise_floors(&leases, FLOOR, HOUR, "restored", |_| ());
    let (draining, owner) = tokio::join!(raise, acquire);
    assert_eq!(draining.unwrap(), []);
    assert_eq!(db.text(REVOKED).await.unwrap(), "payout:001");
    assert_eq!([db.int(RAISED).await, db.int(ENTRIES).await], [2, 2]);
    owner.abort().await;
}

/// No proxy can hold a query of SQLite, so a trigger makes the acquire's changes at that point.
#[tokio::test]
async fn a_lease_that_is_acquired_during_its_batch_is_revoked_on_sqlite() {
    let db = sqlite().await;
    db.fence().await;
    add_payouts(&db, 2).await;
    db.sql(
        "CREATE TRIGGER acquire AFTER UPDATE ON fenced_job_leases BEGIN
            UPDATE fenced_job_leases SET fence_token = 4, owner_token = 'new', leased_until = 9e15
            WHERE fence_token = 3;
         END",
    )
    .await;
    fence(db.url(), RAISE, 0);
    assert_eq!(db.text(REVOKED).await.unwrap(), "payout:001");
    assert_eq!([db.int(RAISED).await, db.int(ENTRIES).await], [2, 2]);
}

/// On MariaDB, such a transaction locks the index gap that the preceding lease's token moves into.
async fn a_neighbor_at_repeatable_read_fails_no_batch<D: TestDb>(db: D) {
    let mut neighbor = Owner::start(&db, "web-1", "report").await.unwrap();
    add_payouts(&db, 3).await;
    let options = TxOptions::new().idle_limit(HOUR).isolation(Isolation::RepeatableRead);
    neighbor.ok(Act::Begin(options)).await;
    let mut raise = start_raise(&db);
    eventually("the others are raised", async || db.int(RAISED).await >= 2).await;
    neighbor.abort().await;
    assert!(raise.wait().await.unwrap().success());
    assert_eq!([db.int(RAISED).await, db.int(ENTRIES).await], [4, 4]);
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn each_batch_commits_durably_with_its_history() {
    let db = postgres().await;
    db.fence().await;
    add_payouts(&db, 250).await;
    // The test server's default is `off`.
    db.sql(
        "ALTER TABLE fenced_job_leases
         ADD CHECK (current_setting('synchronous_commit') <> 'off') NOT VALID",
    )
    .await;
    fence(db.url(), RAISE, 0);
    let transactions = "
        SELECT count(*) FROM (SELECT xmin::text FROM fenced_job_leases
            UNION SELECT xmin::text FROM fenced_job_history) ids";
    assert_eq!([db.int(transactions).await, db.int(ENTRIES).await], [3, 250]);
}

/// `script` of util-linux gives the command a terminal. That of macOS has other options.
#[cfg(all(target_os = "linux", feature = "servers"))]
#[tokio::test]
async fn a_terminal_shows_how_many_floors_are_raised() {
    let db = postgres().await;
    db.fence().await;
    add_payouts(&db, 250).await;
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &format!(r#""$FENCE" {RAISE} --connect-timeout=60s"#), "/dev/null"]);
    terminal.env("FENCE", fence_tests::fence_program()).env("DATABASE_URL", db.url());
    let output = terminal.env("TERM", "xterm").stdin(Stdio::null()).output().await.unwrap();
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && shown.contains("100/250"), "{shown}");
}
