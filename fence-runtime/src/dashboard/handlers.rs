//! Loads the data of a page, or performs an action.

use std::time::{Duration, SystemTime};

use axum::{
    Extension, Form,
    extract::{Query, State},
    http::StatusCode,
    response::{Html, IntoResponse, Redirect, Response},
};
use serde::Deserialize;

use super::{
    Actor, Dashboard, assets,
    link::{Entries, Link},
    pages::{self, Page, View},
    source::Command,
};
use crate::{
    admin::{Health, HistoryOutcome, HistoryPage, HistoryQuery, LeaseReport, StatusQuery},
    error::{Error, ErrorKind},
    model::lease::{LeaseName, MAX_NAME_BYTES},
    text::quoted,
};

/// For all queries of a page together. The script's timeout is longer.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Deserialize)]
pub(super) struct Confirmation {
    #[serde(default)]
    reason: String,
    /// The token of the run that the operator agreed to revoke.
    token: Option<i64>,
}

struct Failure(StatusCode, String);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::Config => Self(StatusCode::BAD_REQUEST, error.to_string()),
            _ => Self(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        }
    }
}

pub(super) async fn show(State(dashboard): State<Dashboard>, Query(link): Query<Link>) -> Response {
    if let Some(asset) = &link.asset {
        return assets::serve(asset);
    }
    let view = View { link: &link, has_actions: dashboard.has_actions };
    let page =
        tokio::time::timeout(PAGE_TIMEOUT, dashboard.page(view)).await.unwrap_or_else(|_| {
            let message = format!("the database did not respond within {PAGE_TIMEOUT:?}");
            Err(Failure(StatusCode::SERVICE_UNAVAILABLE, message))
        });
    let (status, page) = match page {
        Ok(page) => (StatusCode::OK, page),
        Err(Failure(status, cause)) if status.is_server_error() => (status, Page::outage(cause)),
        Err(Failure(status, cause)) => {
            (status, Page::error("This page cannot be shown", &cause, &Link::default()))
        }
    };
    (status, Html(page.render(view))).into_response()
}

pub(super) async fn act(
    State(dashboard): State<Dashboard>,
    Query(link): Query<Link>,
    actor: Option<Extension<Actor>>,
    Form(form): Form<Confirmation>,
) -> Response {
    match dashboard.perform(link.clone(), form, actor.map(|Extension(Actor(name))| name)).await {
        Ok(next) => Redirect::to(&next.url()).into_response(),
        Err(Failure(status, cause)) => {
            let title = match status.is_server_error() {
                true => "The action may or may not have taken effect",
                false => "Nothing was changed",
            };
            let back = link.lease.as_deref().map(Link::lease).unwrap_or_default();
            let view = View { link: &link, has_actions: dashboard.has_actions };
            (status, Html(Page::error(title, &cause, &back).render(view))).into_response()
        }
    }
}

impl Dashboard {
    async fn page(&self, view: View<'_>) -> Result<Page, Failure> {
        let link = view.link;
        let lease = link.lease.clone().map(LeaseName::new).transpose()?;
        Ok(match (lease, link.action) {
            (Some(lease), Some(action)) => {
                self.require_actions()?;
                let report = self.report(&lease).await?;
                pages::confirm::page(view, action, &report, self.success(&lease, link).await?)
            }
            (Some(lease), None) => {
                let report = self.report(&lease).await?;
                let history = self.history(link, HistoryQuery::new().lease(&lease)).await?;
                pages::lease::page(view, &report, &history)
            }
            (None, _) if link.history.is_some() => {
                pages::history::page(view, &self.history(link, HistoryQuery::new()).await?)
            }
            (None, _) => self.overview(view).await?,
        })
    }

    async fn overview(&self, view: View<'_>) -> Result<Page, Error> {
        let Link { search, health, after, .. } = view.link;
        let query = StatusQuery::new().search(search.as_deref().unwrap_or_default().trim());
        let only = health.as_deref().map(str::parse).transpose()?;
        let health = if only.is_some() { only.as_slice() } else { Health::ALL };
        let counts = self.source.counts(&query).await?;
        let query = after.iter().fold(query.health(health), |query, cursor| query.after(cursor));
        Ok(pages::overview::page(view, &counts, &self.source.status(&query).await?))
    }

    async fn report(&self, lease: &LeaseName) -> Result<LeaseReport, Failure> {
        self.source.lease(lease).await?.ok_or_else(|| {
            let name = quoted(lease.as_str(), MAX_NAME_BYTES);
            Failure(StatusCode::NOT_FOUND, format!("There is no lease {name}. Check its name."))
        })
    }

    /// When the latest recorded run that completed the link's occurrence started.
    async fn success(&self, lease: &LeaseName, link: &Link) -> Result<Option<SystemTime>, Error> {
        let (Some(job), Some(key)) = (&link.job, &link.key) else { return Ok(None) };
        let runs = HistoryQuery::new().lease(lease).job(job).work_key(key);
        let query = runs.outcomes(&[HistoryOutcome::Succeeded]).limit(1);
        Ok(self.source.history(&query).await?.entries.first().map(|run| run.started_at))
    }

    /// The inner error is a missing table or privilege, which leaves the rest of a page valid.
    async fn history(
        &self,
        link: &Link,
        mut query: HistoryQuery,
    ) -> Result<Result<HistoryPage, Error>, Failure> {
        if link.history == Some(Entries::Failures) {
            query = query.outcomes(HistoryOutcome::FAILURES);
        }
        if let Some(day) = link.day() {
            let start = start_of(day)?;
            query = query.since(start).until(start + DAY);
        }
        if let Some(cursor) = &link.after {
            query = query.after(cursor);
        }
        match self.source.history(&query).await {
            Err(error) if error.kind() != ErrorKind::Schema => Err(error.into()),
            history => Ok(history),
        }
    }

    /// Returns the page to show next.
    async fn perform(
        &self,
        link: Link,
        form: Confirmation,
        actor: Option<String>,
    ) -> Result<Link, Failure> {
        self.require_actions()?;
        let Some((name, action)) = link.lease.zip(link.action) else {
            let message = "The request lacks a lease or an action. Use the dashboard's form.";
            return Err(Failure(StatusCode::BAD_REQUEST, message.into()));
        };
        let lease = LeaseName::new(name.clone())?;
        if let Some(token) = form.token
            && self.report(&lease).await?.lease.is_some_and(|now| now.fence_token != token)
        {
            let message = format!("The run with token {token} has ended. Check the lease again.");
            return Err(Failure(StatusCode::CONFLICT, message));
        }
        let reason = match form.reason.trim() {
            "" => "from the dashboard".to_owned(),
            reason => reason.to_owned(),
        };
        let key = link.key.unwrap_or_default();
        let command = Command { action, lease, job: link.job, key, reason, actor };
        // In a task, so that a closed tab does not separate an action from its history entry.
        let notice = tokio::spawn(self.source.perform(command))
            .await
            .map_err(|error| Failure(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))??;
        Ok(Link { done: Some(notice), ..Link::lease(&name) })
    }

    fn require_actions(&self) -> Result<(), Failure> {
        if self.has_actions {
            return Ok(());
        }
        let message = "This dashboard is read-only. Enable actions with `Dashboard::actions`, or \
                       with `fence dashboard --actions`.";
        Err(Failure(StatusCode::FORBIDDEN, message.into()))
    }
}

fn start_of(day: &str) -> Result<SystemTime, Failure> {
    let start = format!("{day}T00:00Z").parse::<jiff::Timestamp>().map_err(|_| {
        let message = format!("{} is not a date. Write it as 2027-03-02.", quoted(day, 40));
        Failure(StatusCode::BAD_REQUEST, message)
    })?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(start.as_second().try_into().unwrap_or(0)))
}
