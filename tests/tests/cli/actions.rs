//! The commands that change a lease.

use fence_runtime::TxOptions;
use fence_tests::{
    conformance,
    owner::{Act, Owner},
    servers::{TestDb, sqlite},
};

use crate::support::{HOUR, fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    actions_take_effect_and_are_recorded,
    a_mistyped_lease_changes_nothing,
    no_terminal_and_no_yes_changes_nothing,
}

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        revoke_reports_an_open_transaction,
    }
}

async fn actions_take_effect_and_are_recorded<D: TestDb>(db: D) {
    let url = db.url();
    fence(url, "migrate", 0);
    db.sql(schedule("billing", now() - HOUR)).await;
    fence(url, "pause billing -m a", 0);
    fence(url, "trigger billing -m b", 0).has(&["waits for `fence resume`"]);
    fence(url, "resume billing -m c", 0);
    fence(url, "rerun billing 2026-03-02 -y -m d", 0).has(&["2026-03-02T02:30:00", "overdue"]);
    fence(url, "status billing", 0).has(&["trigger of", "rerun of"]).lacks("Paused");
    assert_eq!(fence(url, "raise-floor billing 70 -y -m e --json", 0).json()["fence_token"], 70);
    fence(url, "revoke billing -y -m f", 0);
    assert_eq!(db.fence_token("billing").await, 71);
    fence(url, "retire billing -m g", 0).has(&["Retired"]);
    fence(url, "status --check", 0);
    let history = fence(url, "history billing --json", 0);
    let outcomes = ["retire", "revoke", "raise_floor", "rerun", "resumed", "trigger", "paused"];
    assert_eq!(history.each("entries", "outcome"), outcomes);
    assert_eq!(history.each("entries", "detail"), ["g", "f", "e", "d", "c", "b", "a"]);
    assert_eq!(history.each("entries", "holder"), ["on-call"; 7]);
}

const CHANGES: &str = "SELECT (SELECT count(*) FROM fenced_job_leases)
    + (SELECT count(*) FROM fenced_job_work) + (SELECT count(*) FROM fenced_job_history)";
const CONFIRMED: [&str; 3] =
    ["rerun billing 2026-03-02", "revoke billing", "raise-floor billing 9"];

async fn a_mistyped_lease_changes_nothing<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    db.sql(schedule("billing", now())).await;
    let others = ["pause billing", "resume billing", "trigger billing", "retire billing"];
    for action in CONFIRMED.iter().chain(&others) {
        let mistyped = action.replace("billing", "biling");
        fence(db.url(), &format!("{mistyped} -y -m test"), 2).has(&[r#"Did you mean "billing"?"#]);
    }
    fence(db.url(), "pause bill -m test", 2).has(&[r#"Did you mean "billing"?"#]);
    fence(db.url(), "pause payouts -m test", 2).lacks("Did you mean");
    assert_eq!(db.int(CHANGES).await, 0);
}

async fn no_terminal_and_no_yes_changes_nothing<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    db.sql(schedule("billing", now())).await;
    for action in CONFIRMED {
        fence(db.url(), &format!("{action} -m test"), 4).has(&["add --yes"]);
    }
    assert_eq!(db.int(CHANGES).await, 0);
}

/// `script` gives the command a terminal. Some distributions do not install that program.
#[cfg(all(target_os = "linux", feature = "servers"))]
#[tokio::test]
async fn on_a_terminal_only_yes_confirms() {
    use std::{io::Write, process::Command};

    let db = sqlite().await;
    fence(db.url(), "migrate", 0);
    for (answer, code) in [("\n", 4), ("no\n", 4), ("y\n", 0)] {
        let (stdin, mut keyboard) = std::io::pipe().unwrap();
        keyboard.write_all(answer.as_bytes()).unwrap();
        let mut script = Command::new("script");
        script.args(["-qec", r#""$FENCE" raise-floor new 9 --create -m test"#, "/dev/null"]);
        script.env("FENCE", fence_tests::fence_program()).env("DATABASE_URL", db.url());
        let output = script.stdin(stdin).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_eq!(db.int(CHANGES).await > 0, code == 0);
    }
}

async fn revoke_reports_an_open_transaction<D: TestDb>(db: D) {
    let mut owner = Owner::start(&db, "web-1", "billing").await.unwrap();
    owner.ok(Act::Progress("3 of 9".into())).await;
    owner.ok(Act::Begin(TxOptions::default())).await;
    fence(db.url(), "status", 0).has(&["running", "web-1", "3 of 9"]);
    fence(db.url(), "revoke billing --wait 0s -y -m stuck", 5).has(&["may still commit"]);
    owner.abort().await;
    fence(db.url(), "revoke billing -y -m stuck", 0);
}
