//! One `raise-floor` repairs many leases.

use fence_runtime::{ErrorKind, RunError, TxOptions};
use fence_tests::{
    conformance,
    jobs::token_of,
    owner::{Act, Owner},
    servers::{TestDb, sqlite},
};
use serde_json::json;

use crate::support::{HOUR, fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    stopped_jobs_continue_after_one_command,
    only_selected_leases_are_raised,
}

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        an_open_transaction_holds_up_no_other_lease,
    }
}

async fn stopped_jobs_continue_after_one_command<D: TestDb>(db: D) {
    let leases = ["a", "b", "c"];
    let replica = db.fence().await;
    for lease in leases.repeat(3) {
        replica.run(token_of(lease)).await.unwrap();
    }
    db.sql("UPDATE fenced_job_leases SET fence_token = 1").await;
    for lease in leases {
        let refused = replica.run(token_of(lease)).await;
        assert!(matches!(refused, Err(RunError::Fence(e)) if e.kind() == ErrorKind::TokenSetBack));
    }

    fence(db.url(), "raise-floor --all 100 -m failover", 4).has(&["3 leases", "add --yes"]);
    assert_eq!(db.fence_token("a").await, 1);
    fence(db.url(), "raise-floor --all 100 -y -m failover", 0).has(&["Raised 3 tokens"]);
    for lease in leases {
        assert_eq!(replica.run(token_of(lease)).await.unwrap(), 101);
    }
    assert_eq!(fence(db.url(), "history", 0).count("failover"), 3);

    let repeated = fence(db.url(), "raise-floor --all 100 -y -m again --json", 0).json();
    assert_eq!(repeated, json!({ "result": "raised", "count": 0, "unchanged": 3, "draining": [] }));
    assert_eq!(db.fence_token("a").await, 101);
}

async fn only_selected_leases_are_raised<D: TestDb>(db: D) {
    let url = db.url();
    db.fence().await.run(token_of("tenant:plain")).await.unwrap();
    db.sql(schedule("tenant:billed", now() - HOUR)).await;
    db.sql(schedule("other", now() - HOUR)).await;
    fence(url, "status other", 0).has(&["Check the replicas' log"]);

    fence(url, "raise-floor --job bill 10 -y -m test", 0);
    assert_eq!(db.fence_token("tenant:plain").await, 1);
    fence(url, "raise-floor --prefix tenant: 20 -y -m test", 0);
    fence(url, "raise-floor tenant:plain -m test 30 -y", 0);
    for wrong in [
        "99",
        "other",
        "--all other 99",
        "--all 0",
        "--all 9223372036854775807",
        "--all --create 99",
        "--prefix nothing 99",
        "--job nothing 99",
    ] {
        fence(url, &format!("raise-floor {wrong} -y -m test"), 2);
    }
    for (lease, token) in [("other", 10), ("tenant:billed", 20), ("tenant:plain", 30)] {
        assert_eq!(db.fence_token(lease).await, token, "{lease}");
    }
}

async fn an_open_transaction_holds_up_no_other_lease<D: TestDb>(db: D) {
    let mut owner = Owner::start(&db, "web-1", "a").await.unwrap();
    owner.ok(Act::Begin(TxOptions::default())).await;
    db.fence().await.run(token_of("b")).await.unwrap();
    let shown = fence(db.url(), "raise-floor --all 50 --wait 2s -y -m test --json", 5);
    assert_eq!(shown.json()["draining"], json!(["a"]));
    assert_eq!(db.fence_token("b").await, 50);
    owner.abort().await;
    fence(db.url(), "raise-floor --all 50 -y -m test", 0);
    assert_eq!(db.fence_token("a").await, 50);
}

#[tokio::test]
async fn leases_beyond_the_first_page_are_raised() {
    let db = sqlite().await;
    fence(db.url(), "migrate", 0);
    db.sql(
        "WITH RECURSIVE n(i) AS (SELECT 1000 UNION ALL SELECT i + 1 FROM n WHERE i < 2001)
         INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, leased_until)
         SELECT 'tenant:' || i, '', iif(i % 500 = 1, 1, 99), 0 FROM n",
    )
    .await;
    fence(db.url(), "raise-floor --all 50 -y -m test", 0).has(&["Raised 3", "Left 999"]);
    assert_eq!(db.fence_token("tenant:2001").await, 50);
}
