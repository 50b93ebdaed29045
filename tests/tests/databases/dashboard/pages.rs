//! What the pages show.

use axum::Router;
use fence_runtime::{Admin, dashboard::Dashboard};
use fence_tests::{
    conformance,
    proxy::{Mode, Proxy, Route},
    rows,
    servers::{ConnectOptionsOf, TestDb},
};

use super::client::{add_overdue_job, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    problems_come_first_and_the_pages_list_each_lease_once,
    many_leases_are_listed_in_the_same_order,
    the_timeline_marks_a_lost_run_and_its_takeover,
    any_lease_name_leads_to_its_own_page_and_actions,
    names_and_errors_stay_text,
    it_nests_under_any_path_of_a_router_with_state,
    an_invalid_address_is_not_reported_as_an_outage,
    a_missing_table_gives_no_partial_page,
    a_lease_shows_its_last_step_and_cursor_but_no_result,
}

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb:
        an_outage_shows_a_message_until_the_database_is_back,
    }
}

const LEASE_LINK: &str = r#"class="name""#;

async fn problems_come_first_and_the_pages_list_each_lease_once<D: TestDb>(db: D) {
    let names: Vec<_> = (0..120).map(|number| format!("t{number:03}")).collect();
    let (_, app) = with_leases(&db, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    add_overdue_job(&db, "t119").await;
    db.sql(format!(
        "UPDATE fenced_job_leases SET outcome = 'failed: no funds' WHERE lease_name = 't118';
         UPDATE fenced_job_leases SET paused = 'bank closed' WHERE lease_name = 't117';
         UPDATE fenced_job_leases SET leased_until = {}, holder = 'pod-1', progress = 'page 2'
          WHERE lease_name = 't116'",
        D::UNEXPIRED
    ))
    .await;
    let mut page = get(&app, "/?search=").await;
    let order = ["(3) Leases", "t119", "no funds", "bank closed", "page 2", "pod-1", "50 of 120"];
    let mut listed = page.shows(200, &order).links(LEASE_LINK);
    assert_eq!(get(&app, &page.links("Failing")[0]).await.links(LEASE_LINK), ["/?lease=t118"]);
    while let Some(next) = page.links("Next page").pop() {
        page = get(&app, &next).await;
        listed.extend(page.links(LEASE_LINK));
    }
    listed.sort();
    assert_eq!(listed, names.iter().map(|name| format!("/?lease={name}")).collect::<Vec<_>>());

    let next = &get(&app, "/?search=t0").await.links("Next page")[0];
    get(&app, next).await.shows(200, &["t050", "50 of 100"]).lacks("Next page");
    get(&app, "/?search=%25").await.shows(200, &["No lease matches"]);
}

/// Beyond 500 leases, a page is put together from two queries.
async fn many_leases_are_listed_in_the_same_order<D: TestDb>(db: D) {
    let names: Vec<_> = (1000..1520).map(|number| number.to_string()).collect();
    let (_, app) = with_leases(&db, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
    // A few; then whole pages of them, in a row.
    for paused in [10..13, 70..270] {
        let (first, end) = (&names[paused.start], &names[paused.end]);
        db.sql(format!(
            "UPDATE fenced_job_leases SET paused =
                CASE WHEN lease_name >= '{first}' AND lease_name < '{end}' THEN 'x' END"
        ))
        .await;
        let mut expected: Vec<_> = names.iter().map(|name| format!("/?lease={name}")).collect();
        expected[..paused.end].rotate_right(paused.len());
        let mut next = Some("/".to_owned());
        for leases in expected.chunks(50) {
            let page = get(&app, &next.unwrap()).await;
            assert_eq!(page.links(LEASE_LINK), leases);
            next = page.links("Next page").pop();
        }
        assert_eq!(next, None);
        let healthy = get(&app, "/?health=ok").await.links(LEASE_LINK);
        assert_eq!(healthy, expected[paused.len()..][..50]);
    }
}

async fn the_timeline_marks_a_lost_run_and_its_takeover<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(
        "INSERT INTO fenced_job_history (lease_name, fence_token, id, job, holder, started_at,
            ended_at, outcome, detail, kept_until) VALUES
         ('a', 1, '1', 'bill', 'pod-2', 432000e6, 432090e6, 'failed', 'no funds', 9e15),
         ('a', 2, '2', 'bill', 'pod-1', 518400e6, NULL, NULL, NULL, 9e15),
         ('a', 3, '3', 'bill', 'pod-2', 518500e6, 518502e6, 'succeeded', NULL, 9e15)",
    )
    .await;
    let page = get(&app, "/?lease=a").await;
    page.shows(200, &["Timeline", "1m 30s", "unknown", "2.0s", "pod-1", "2 lost", "pod-2", "3 ✓"]);
    page.shows(200, &["Took over from pod-1", "Lost", "no funds", "Tue 6 Jan"]);
    assert_eq!(page.html.matches(">takeover<").count(), 1);
    get(&app, &page.links("Failures")[0]).await.shows(200, &["Lost", "Failed"]).lacks("Succeeded");
    get(&app, "/?lease=a&day=1970-01-06").await.shows(200, &["no funds"]).lacks("Lost");
}

async fn any_lease_name_leads_to_its_own_page_and_actions<D: TestDb>(db: D) {
    let mut names = ["..", "a/../b", "/", "100%", "%2F", "a?b#c", "a&action=revoke", "a+b c", "é"];
    names.sort_unstable();
    let (_, app) = with_leases(&db, &names).await;
    let links = get(&app, "/").await.links(LEASE_LINK);
    for (at, name) in names.into_iter().enumerate() {
        let pause = &get(&app, &links[at]).await.links("Pause")[0];
        post(&app, pause, &format!("reason={at}")).await.shows(200, &["was paused"]);
        let paused = format!("SELECT lease_name FROM fenced_job_leases WHERE paused = '{at}'");
        assert_eq!(db.text(paused).await.unwrap(), name);
    }
}

async fn names_and_errors_stay_text<D: TestDb>(db: D) {
    let (x, encoded) = ("\"><i>\u{202e}x", "%22%3E%3Ci%3E");
    let (_, app) = with_leases(&db, &[x]).await;
    add_overdue_job(&db, x).await;
    let attempt = format!("owner_token='earlier', attempts=1, outcome='{x}'");
    db.sql(rows::work(x, &format!("job='{x}', work_key='{x}', {attempt}"))).await;
    db.sql(format!(
        "UPDATE fenced_job_leases SET holder = '{x}', progress = '{x}', outcome = '{x}',
            paused = '{x}', leased_until = {};
         UPDATE fenced_job_schedules SET job = '{x}', schedule = '{x}', last_key = '{x}',
            skipped_key = '{x}', delay = '{x}';
         UPDATE fenced_job_names SET job = '{x}';
         INSERT INTO fenced_job_history (lease_name, fence_token, id, job, work_key, holder,
            started_at, outcome, detail, kept_until)
         VALUES ('{x}', 1, '1', '{x}', '{x}', '{x}', 1, 'failed', '{x}', 9e15)",
        D::UNEXPIRED
    ))
    .await;
    let mut urls = get(&app, "/?search=").await.links(LEASE_LINK);
    urls.push(get(&app, "/").await.links(LEASE_LINK).remove(0));
    for page in urls.clone() {
        urls.extend(get(&app, &page).await.links("action="));
    }
    urls.extend(["/".into(), "/?history=all".into()]);
    urls.extend(
        ["search", "lease", "job", "health", "after"].map(|name| format!("/?{name}={encoded}")),
    );
    for url in urls {
        let page = get(&app, &url).await;
        // Only the value of a hidden input keeps the override of the writing direction.
        page.lacks("<i>").lacks("\u{202e}x<").shows(page.status, &["&quot;&gt;&lt;i&gt;"]);
    }
}

async fn it_nests_under_any_path_of_a_router_with_state<D: TestDb>(db: D) {
    let (fence, _) = with_leases(&db, &["a"]).await;
    let dashboard = Dashboard::new(fence.admin()).actions(true);
    let app = Router::new()
        .nest_service("/ops/{region}/jobs", dashboard.clone().router())
        .nest("/bare", dashboard.clone().router())
        .nest("/slash/", dashboard.clone().router())
        .merge(dashboard.router())
        .with_state(7_u8);
    for path in ["/ops/eu/jobs", "/ops/eu/jobs/", "/bare", "/slash/", "/"] {
        let page = get(&app, &format!("{path}?lease=a")).await;
        page.shows(200, &["<h1>a</h1>"]);
        for rest in ["href=\"", "src=\""].iter().flat_map(|it| page.html.split(it).skip(1)) {
            let target = rest.split('"').next().unwrap().replace("&amp;", "&");
            assert!(target.starts_with('?'), "{target}");
            get(&app, &format!("{path}{target}")).await.shows(200, &[]);
        }
    }
}

async fn an_invalid_address_is_not_reported_as_an_outage<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &[]).await;
    get(&app, "/").await.shows(200, &["No jobs yet"]);
    get(&app, "/?lease=a").await.shows(404, &["no lease"]);
    get(&app, "/?asset=other").await.shows(404, &[]);
    get(&app, "/?history=all&day=0002-01-01").await.shows(200, &["No entries"]);
    for query in ["lease=", "search=%00", "after=x", "done=x", "history=all&day=2027-02-30"] {
        get(&app, &format!("/?{query}")).await.shows(400, &[]);
    }
}

async fn a_missing_table_gives_no_partial_page<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql("DROP TABLE fenced_job_history").await;
    get(&app, "/?lease=a").await.shows(503, &["Status unknown"]).lacks("badge");
}

async fn an_outage_shows_a_message_until_the_database_is_back<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.fence()
        .await
        .admin()
        .pause_unknown_lease(&"a".parse().unwrap(), "bank closed")
        .await
        .unwrap();
    let (proxy, options) = Proxy::before(&db, "dashboard").await;
    let admin =
        Admin::builder(sqlx::Pool::<D::Db>::connect_lazy_with(options)).build().await.unwrap();
    let app = Dashboard::new(admin).router();
    assert_eq!(get(&app, "/").await.shows(200, &[]).headers["cache-control"], "no-store");
    proxy.cut().await;
    proxy.set(Mode::Cut);
    get(&app, "/").await.shows(503, &["Status unknown: "]).lacks("badge");
    proxy.set(Mode::Pass);
    get(&app, "/").await.shows(200, &["bank closed"]);
}

async fn a_lease_shows_its_last_step_and_cursor_but_no_result<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &[]).await;
    fence.run(fence_tests::jobs::half_done("pay")).await.unwrap_err();
    let page = get(&app, "/?lease=pay").await;
    page.shows(200, &["Last step", "&lt;b&gt;lines", "4711"]).lacks("IBAN");
}
