//! A lease that was renewed while the database's clock was ahead. `simulation` tests the rule.

use fence_runtime::dashboard::Dashboard;
use fence_tests::{
    jobs::token_of,
    servers::{TestDb, sqlite},
};
use tower::ServiceExt;

use crate::support::{HOUR, fence, now};

#[tokio::test]
async fn the_check_fails_until_the_lease_is_revoked() {
    let db = sqlite().await;
    let replica = db.fence().await;
    replica.run(token_of("relay")).await.unwrap();
    let ahead = now() + 365 * 24 * HOUR;
    db.sql(format!("UPDATE fenced_job_leases SET renewed_at = {ahead}, leased_until = {ahead}"))
        .await;

    const REPAIR: &str = "`fence revoke relay -m REASON`";
    fence(db.url(), "status --check", 1).has(&["overdue", "clock was ahead", REPAIR]);
    fence(db.url(), "status relay", 0).has(&["overdue", "clock was ahead", REPAIR]);
    for page in ["/", "/?lease=relay"] {
        let request = axum::http::Request::get(page).body(axum::body::Body::empty()).unwrap();
        let response = Dashboard::new(replica.admin()).router::<()>().oneshot(request).await;
        let html = axum::body::to_bytes(response.unwrap().into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&html).contains(REPAIR), "{page}");
    }

    fence(db.url(), "revoke relay -m clock --yes", 0);
    fence(db.url(), "status --check", 0);
    replica.run(token_of("relay")).await.unwrap();
}
