//! Actions, and who may perform them.

use axum::Extension;
use fence_runtime::{
    Work,
    dashboard::{Actor, Dashboard},
};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::{HOUR, OFTEN},
    rows,
    servers::TestDb,
};

use super::client::{Form, SAME_ORIGIN, add_overdue_job, get, post, send, with_leases};

const PAUSE: &str = "/?lease=a&action=pause";

async fn is_paused(db: &impl TestDb) -> bool {
    db.int("SELECT count(paused) FROM fenced_job_leases").await > 0
}

conformance! { on postgres, sqlite, mysql, mariadb:
    a_lease_is_found_paused_and_resumed,
    it_is_read_only_by_default,
    only_a_post_from_the_same_origin_acts,
    the_local_router_rejects_other_hosts,
    revoking_spares_a_run_that_started_after_the_confirmation,
    a_job_is_triggered_and_retired_by_the_signed_in_user,
    the_overview_offers_no_rerun_while_a_retry_is_pending,
    an_invalid_action_changes_nothing,
}

async fn a_lease_is_found_paused_and_resumed<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(token_of("Zürich/100%")).await.unwrap();
    let app = Dashboard::new(fence.admin()).actions(true).router();
    let overview = get(&app, "/?search=RICH%2F100%25").await;
    let page = get(&app, &overview.shows(200, &["1 of 1"]).links("Zürich")[0]).await;
    let page = post(&app, &page.links("Pause")[0], "reason=bank+closed").await;
    page.shows(200, &["was paused", "Paused: ", "bank closed"]);
    post(&app, &page.links("Resume")[0], "").await.shows(200, &["was resumed"]).lacks("Paused: ");
    get(&app, "/?history=all").await.shows(200, &["Resumed", "from the dashboard", "bank closed"]);
}

async fn it_is_read_only_by_default<D: TestDb>(db: D) {
    let (fence, _) = with_leases(&db, &["a"]).await;
    let app = Dashboard::new(fence.admin()).router();
    post(&app, PAUSE, "").await.shows(403, &["read-only"]);
    get(&app, PAUSE).await.shows(403, &["read-only"]);
    get(&app, "/?lease=a").await.shows(200, &["Read-only"]).lacks("action=");
    assert!(!is_paused(&db).await);
}

async fn only_a_post_from_the_same_origin_acts<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let form = get(&app, PAUSE).await;
    let policy = form.shows(200, &["Pause this lease?"]).headers["content-security-policy"].clone();
    assert!(policy.to_str().unwrap().contains("frame-ancestors 'none'"));
    let (host, origin) = (("host", "ops.test"), ("origin", "http://ops.test"));
    for headers in [
        &[][..],
        &[host],
        &[host, ("origin", "null")],
        &[host, ("origin", "http://ops.test:81")],
        &[host, ("origin", "http://ops.test.other.test")],
        &[host, origin, ("sec-fetch-site", "cross-site")],
        &[host, origin, ("sec-fetch-site", "same-site")],
    ] {
        assert_eq!(send(&app, PAUSE, headers, Some("")).await.status, 403, "{headers:?}");
    }
    assert!(!is_paused(&db).await);
    // The second is behind a proxy that rewrites the host.
    for headers in [&[host, origin][..], &[("host", "pod:8080"), origin, SAME_ORIGIN[0]]] {
        post(&app, "/?lease=a&action=resume", "").await;
        let fields = Form::open(&app, PAUSE).await.hidden_fields();
        assert_eq!(send(&app, PAUSE, headers, Some(&fields)).await.status, 303, "{headers:?}");
    }
    assert!(is_paused(&db).await);
}

async fn the_local_router_rejects_other_hosts<D: TestDb>(db: D) {
    let (fence, _) = with_leases(&db, &["a"]).await;
    let app = Dashboard::new(fence.admin()).actions(true).local_router();
    for host in ["localhost", "LOCALHOST:9000", "127.0.0.1:7878", "[::1]:7878"] {
        assert_eq!(send(&app, "/", &[("host", host)], None).await.status, 200, "{host}");
    }
    for host in ["", "other.test:7878", "localhost.other.test", "127.0.0.1.other.test"] {
        for form in [None, Some("")] {
            let reply = send(&app, PAUSE, &[("host", host), SAME_ORIGIN[0]], form).await;
            assert_eq!(reply.status, 403, "{host}");
        }
    }
    assert!(!is_paused(&db).await);
}

async fn revoking_spares_a_run_that_started_after_the_confirmation<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    let revoke = &get(&app, "/?lease=a").await.links("Revoke")[0];
    let form = Form::open(&app, revoke).await;
    form.page.shows(200, &["Revoke this lease?", "token 1"]);
    db.sql("UPDATE fenced_job_leases SET fence_token = 2").await;
    form.submit("").await.shows(409, &["Nothing changed"]);
    post(&app, revoke, "").await.shows(200, &["was revoked"]);
    assert_eq!(db.fence_token("a").await, 3);
}

#[cfg(feature = "servers")]
mod fenced_pool {
    use fence_tests::pool_owner::PoolOwner;

    use super::*;

    conformance! { on postgres, mysql, mariadb: revoking_ends_the_sessions_of_a_fenced_pool }

    async fn revoking_ends_the_sessions_of_a_fenced_pool<D: TestDb>(db: D) {
        let (fence, app) = with_leases(&db, &[]).await;
        let owner = PoolOwner::start(&fence, "a").await.unwrap();
        let mut stale = db.session("attached").await;
        stale.ok(&owner.attach).await;
        let revoke = &get(&app, "/?lease=a").await.links("Revoke")[0];
        post(&app, revoke, "").await.shows(200, &["was revoked"]);
        stale.run("SELECT 1").await.unwrap_err();
    }
}

async fn a_job_is_triggered_and_retired_by_the_signed_in_user<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &[]).await;
    add_overdue_job(&db, "a").await;
    let app = app.layer(Extension(Actor("on-call".into())));
    let page = get(&app, "/?lease=a").await;
    let requested = post(&app, &page.links("Run now")[0], "reason=late").await;
    requested.shows(200, &["was requested", "is pending", "late", "on-call"]);
    post(&app, &page.links("Retire")[0], "").await.shows(200, &["Retired"]).lacks("is pending");
}

async fn the_overview_offers_no_rerun_while_a_retry_is_pending<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    let assigned = "next_due_at = 4e15, assigned_until = 2, last_key = 'k'";
    db.sql(format!("UPDATE fenced_job_schedules SET {assigned}")).await;
    let attempt = "owner_token='owner', attempts=1, max_attempts=2, outcome='failed: no funds'";
    db.sql(rows::work("a", &format!("retry_at=4e15, {attempt}"))).await;
    get(&app, "/?search=")
        .await
        .shows(200, &["Attempt 1 of 2 failed: no funds", "Run now"])
        .lacks("Rerun");
    db.sql("UPDATE fenced_job_work SET attempts = 2, state = 'dropped', cause = 'given_up'").await;
    let form = get(&app, &get(&app, "/?search=").await.links("Rerun")[0]).await;
    form.shows(200, &["Run this occurrence again?"]).lacks("already succeeded");
}

async fn an_invalid_action_changes_nothing<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    for (url, form) in [
        ("/", ""),
        (PAUSE, "reason=a%00b"),
        ("/?lease=b&action=pause", ""),
        ("/?lease=a&action=rerun", ""),
        ("/?lease=a&action=trigger&job=other", ""),
    ] {
        post(&app, url, form).await.shows(400, &["Nothing changed"]);
    }
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 0);
}

#[tokio::test]
async fn running_work_is_cancelled_from_its_lease_or_its_job() {
    let db = fence_tests::servers::sqlite().await;
    let fence = db.fence().await;
    let app = Dashboard::new(fence.admin()).actions(true).router();
    for (lease, page) in [("a", "/?lease=a"), ("b", "/?job=pay")] {
        let hangs = job(lease, |_| Box::pin(std::future::pending::<Result<(), String>>()));
        let work = Work::once("<b>7").name("pay").max_attempts(5);
        let run = fence.start(hangs.ttl(HOUR).renew(OFTEN).work(work)).await.unwrap();
        let link = &get(&app, page).await.links("Cancel work")[0];
        get(&app, link).await.shows(200, &["Cancel this work?", "Running"]).lacks("<b>7");
        post(&app, link, "").await.shows(200, &["Cancelled 1 unit"]).lacks("Cancel work");
        assert!(run.await.unwrap_err().is_lost());
    }
}
