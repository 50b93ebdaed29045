//! Sends requests to a router without a socket, and sets up rows to show.

use axum::{
    Router,
    body::{Body, to_bytes},
    http::{HeaderMap, Request},
};
use fence_runtime::{Fence, dashboard::Dashboard};
use fence_tests::{rows, servers::TestDb};
use tower::ServiceExt;

pub(super) const SAME_ORIGIN: &[(&str, &str)] = &[("sec-fetch-site", "same-origin")];

pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) html: String,
}

impl Reply {
    /// Asserts the status, and that the parts appear in this order.
    #[track_caller]
    pub(super) fn shows(&self, status: u16, parts: &[&str]) -> &Self {
        assert_eq!(self.status, status, "{}", self.html);
        let mut rest = self.html.as_str();
        for part in parts {
            let Some(found) = rest.split_once(part) else { panic!("no {part:?} in {rest}") };
            rest = found.1;
        }
        self
    }

    #[track_caller]
    pub(super) fn lacks(&self, part: &str) -> &Self {
        assert!(!self.html.contains(part), "{part:?} in {}", self.html);
        self
    }

    /// The targets of the links whose HTML contains `part`, for a dashboard at `/`.
    pub(super) fn links(&self, part: &str) -> Vec<String> {
        let links = self.html.split("<a ").skip(1).filter_map(|rest| rest.split("</a>").next());
        links
            .filter(|link| link.contains(part))
            .filter_map(|link| link.split_once("href=\"")?.1.split('"').next())
            .map(|target| format!("/{}", target.replace("&amp;", "&")))
            .collect()
    }
}

/// A POST if there is a form, else a GET.
pub(super) async fn send(
    app: &Router,
    url: &str,
    headers: &[(&str, &str)],
    form: Option<&str>,
) -> Reply {
    let mut request = match form {
        Some(_) => Request::post(url).header("content-type", "application/x-www-form-urlencoded"),
        None => Request::get(url),
    };
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(form.unwrap_or_default().to_owned())).unwrap();
    let (head, body) = app.clone().oneshot(request).await.unwrap().into_parts();
    let html = String::from_utf8(to_bytes(body, 200_000).await.unwrap().into()).unwrap();
    Reply { status: head.status.as_u16(), headers: head.headers, html }
}

pub(super) async fn get(app: &Router, url: &str) -> Reply {
    send(app, url, &[], None).await
}

/// A form that is open in a browser.
pub(super) struct Form {
    pub(super) page: Reply,
    app: Router,
    url: String,
}

impl Form {
    pub(super) async fn open(app: &Router, url: &str) -> Self {
        Self { page: get(app, url).await, app: app.clone(), url: url.to_owned() }
    }

    pub(super) fn hidden_fields(&self) -> String {
        let inputs = self.page.html.split("<input type=\"hidden\" ").skip(1);
        let fields = inputs.map(|input| Vec::from_iter(input.split('"').take(4)));
        Vec::from_iter(fields.map(|parts| format!("{}={}", parts[1], parts[3]))).join("&")
    }

    /// Submits it with these typed fields, and follows the redirect.
    pub(super) async fn submit(&self, typed: &str) -> Reply {
        let fields = format!("{}&{typed}", self.hidden_fields());
        let reply = send(&self.app, &self.url, SAME_ORIGIN, Some(&fields)).await;
        match reply.headers.get("location") {
            Some(next) => get(&self.app, &format!("/{}", next.to_str().unwrap())).await,
            None => reply,
        }
    }
}

/// Opens a form, and submits it at once.
pub(super) async fn post(app: &Router, url: &str, typed: &str) -> Reply {
    Form::open(app, url).await.submit(typed).await
}

/// Released leases, and a dashboard with actions.
pub(super) async fn with_leases<D: TestDb>(db: &D, names: &[&str]) -> (Fence<D::Db>, Router) {
    let fence = db.fence().await;
    for name in names {
        db.sql(format!(
            "INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, leased_until)
             VALUES ({}, 'owner', 1, {})",
            D::literal(name),
            D::EXPIRED
        ))
        .await;
    }
    let app = Dashboard::new(fence.admin()).actions(true).router();
    (fence, app)
}

/// Gives a lease a daily job that has been due since 1970.
pub(super) async fn add_overdue_job(db: &impl TestDb, lease: &str) {
    db.sql(rows::schedule(lease, "next_due_at=1, due_after=0")).await;
}

/// Gives the daily job of a lease a period of 1970 that it has given up.
pub(super) async fn add_unfinished(db: &impl TestDb, lease: &str, day: i64, error: &str) {
    let (key, at) = (format!("1970-01-{:02}T00:00:00Z/P1D", day + 1), day * 86_400_000_000);
    let period = format!("period_start=0, period_end={at}, first_due_at={at}, next_due_at={at}");
    let attempt = format!("attempts=1, outcome='{error}', updated_at={day}");
    let row = format!("work_key='{key}', {period}, {attempt}, {}", rows::UNFINISHED);
    db.sql(rows::work(lease, &row)).await;
}
