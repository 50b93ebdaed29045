//! Loads the data of a page.

use std::time::{Duration, SystemTime};

use axum::{
    extract::{FromRequestParts, Query, State},
    http::{StatusCode, request::Parts},
    response::{Html, IntoResponse, Response},
};
use tokio::sync::watch;
use tracing::warn;

use super::{
    Dashboard, assets,
    command::outdated,
    link::{Entries, Link},
    pages::{self, Page, View},
};
use crate::{
    admin::{
        Health, HistoryOutcome, HistoryQuery, JobStatus, JobsPage, LeaseReport, Part, Selector,
        StatusQuery,
        bounded_history::{BoundedHistory, DEPTH},
    },
    base::{
        error::{Error, ErrorKind, Refusal},
        model::lease::{LeaseName, MAX_NAME_BYTES},
        text::quoted,
    },
};

const TARGET: &str = "fence_runtime::dashboard";
const NOT_SHOWN: &str = "This page cannot be shown";
/// For all queries of a page together. The script's timeout is longer.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many paused leases the page of a job names.
const PAUSES_SHOWN: usize = 3;
const DAY: Duration = Duration::from_secs(24 * 3600);

pub(super) struct Failure(pub(super) StatusCode, pub(super) String);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.kind() {
            _ if error.is_refusal(Refusal::OutdatedForm) => Self(StatusCode::CONFLICT, outdated()),
            ErrorKind::Config => Self(StatusCode::BAD_REQUEST, error.to_string()),
            _ => Self(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Link {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Response> {
        let Ok(Query(mut link)) = Query::<Self>::try_from_uri(&request.uri) else {
            let cause = "Its address has a parameter that the dashboard does not understand.";
            let home = Self::default();
            let page = Page::error(NOT_SHOWN, cause, "", &home);
            let html = page.render(View { link: &home, has_actions: false }, None);
            return Err((StatusCode::BAD_REQUEST, Html(html)).into_response());
        };
        // No name begins or ends with white space, but a pasted one may.
        for name in [&mut link.lease, &mut link.job, &mut link.key].into_iter().flatten() {
            *name = name.trim().to_owned();
        }
        Ok(link)
    }
}

pub(super) async fn show(State(dashboard): State<Dashboard>, link: Link) -> Response {
    if let Some(asset) = &link.asset {
        return assets::serve(asset);
    }
    let view = View { link: &link, has_actions: dashboard.has_actions };
    let (status, page) = match in_time(dashboard.page(view)).await {
        Ok(page) => (StatusCode::OK, page),
        Err(Failure(status, cause)) if status.is_server_error() => {
            log_outage(&cause);
            (status, Page::outage(cause))
        }
        Err(Failure(status, cause)) => {
            (status, Page::error(NOT_SHOWN, &cause, "", &Link::default()))
        }
    };
    (status, Html(page.render(view, dashboard.label.as_deref()))).into_response()
}

/// For a dashboard that has not reached its database yet.
pub(super) async fn show_outage(
    State(cause): State<watch::Receiver<String>>,
    link: Link,
) -> Response {
    if let Some(asset) = &link.asset {
        return assets::serve(asset);
    }
    let page = Page::outage(cause.borrow().clone());
    let html = page.render(View { link: &link, has_actions: false }, None);
    (StatusCode::SERVICE_UNAVAILABLE, Html(html)).into_response()
}

pub(super) fn log_outage(error: &str) {
    warn!(target: TARGET, error, "the dashboard cannot read the database");
}

pub(super) async fn in_time<T>(
    read: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(PAGE_TIMEOUT, read).await.unwrap_or_else(|_| {
        let message = format!("timed out: the database did not respond within {PAGE_TIMEOUT:?}");
        Err(Failure(StatusCode::SERVICE_UNAVAILABLE, message))
    })
}

impl Dashboard {
    async fn page(&self, view: View<'_>) -> Result<Page, Failure> {
        let link = view.link;
        Ok(match (link.lease.clone().map(LeaseName::new).transpose()?, &link.job) {
            _ if link.action.is_some() => self.confirmation(view).await?,
            (Some(lease), _) => {
                let report = self.report(&lease).await?;
                let history = self.history(link, HistoryQuery::new().lease(&lease)).await?;
                pages::lease::page(view, &report, &history)
            }
            (None, job) if link.history.is_some() => {
                let query = job.iter().fold(HistoryQuery::new(), HistoryQuery::job);
                pages::history::page(view, &self.history(link, query).await?)
            }
            (None, _) if link.lists_leases() => self.leases(view).await?,
            (None, Some(job)) => pages::job::page(view, job, &self.job_facts(job, link).await?),
            (None, None) => match self.admin.jobs(&Selector::all()).await? {
                jobs if jobs.jobs.iter().any(|it| it.job.is_some()) || jobs.paused.is_some() => {
                    pages::jobs::page(view, &jobs)
                }
                _ => self.leases(view).await?,
            },
        })
    }

    async fn job_facts(&self, job: &str, link: &Link) -> Result<pages::job::Facts, Failure> {
        let jobs = self.admin.jobs(&Selector::all().job(job)).await?;
        let jobs = self.if_known(job, jobs).await?;
        let selector = link.selector()?;
        let mut failing = 0;
        if jobs.jobs.iter().any(|it| it.health <= Health::Failing && it.open_work > 0) {
            failing = self.admin.count_failing(&selector.clone().with_failing()).await?;
        }
        let mut paused = None;
        if jobs.jobs.iter().any(|it| it.with_pause > 0) {
            let query = StatusQuery::new().job(job).paused().limit(PAUSES_SHOWN);
            paused = Some(self.admin.status(&query).await?);
        }
        Ok(pages::job::Facts {
            paused,
            periods: self.admin.recent_periods(job).await?,
            work: self.admin.summarize(&selector, known_total(link, &jobs), |_| ()).await?,
            failing,
            late: self.late_entries(job, &jobs).await?,
            lease_to_trigger: self.lease_to_trigger(&jobs).await?,
            jobs,
        })
    }

    /// The job's only lease, if the job accepts a trigger there.
    async fn lease_to_trigger(&self, page: &JobsPage) -> Result<Option<String>, Error> {
        // Only a job with a schedule tracks its success.
        let summary = page.jobs.first().filter(|it| it.leases == 1 && it.tracks_success);
        let Some(job) = summary.and_then(|it| it.job.as_ref()) else { return Ok(None) };
        let leases = self.admin.status(&StatusQuery::new().job(job)).await?.leases;
        let accepts =
            |lease: &LeaseReport| lease.jobs.iter().any(|it| it.job == *job && it.accepts_trigger);
        Ok(leases.into_iter().find(accepts).map(|lease| lease.name))
    }

    /// The schedules of a job on the first leases where it is overdue.
    async fn late_entries(&self, job: &str, page: &JobsPage) -> Result<Vec<JobStatus>, Error> {
        let Some(summary) = page.jobs.first().filter(|it| it.late > 0) else {
            return Ok(Vec::new());
        };
        let name = summary.job.as_deref().unwrap_or(job);
        // A filter for health reads all work. If most leases are late, the first few will do.
        if summary.conflicts == 0 && summary.late * 2 > summary.leases - summary.retired {
            let entries = self.schedules_on(StatusQuery::new().limit(10), name).await?;
            if entries.iter().any(|it| it.health.needs_operator()) {
                return Ok(entries);
            }
        }
        let with = |health: Health| StatusQuery::new().health(&[health]);
        if summary.overdue > 0 {
            let entries = self.schedules_on(with(Health::Overdue), name).await?;
            if entries.iter().any(|it| it.health == Health::Overdue) {
                return Ok(entries);
            }
        }
        // Unfinished work, also of another job, gives a lease this health instead.
        self.schedules_on(with(Health::GivenUp), name).await
    }

    /// The schedules of a job on the first page of these leases.
    async fn schedules_on(&self, query: StatusQuery, job: &str) -> Result<Vec<JobStatus>, Error> {
        let query = query.job(job);
        let leases = self.admin.status(&query).await?.leases;
        let entries = leases.into_iter().flat_map(|lease| lease.jobs);
        Ok(entries.filter(|it| it.job == job && it.schedule.is_some()).collect())
    }

    async fn leases(&self, view: View<'_>) -> Result<Page, Error> {
        let Link { search, health, after, job, .. } = view.link;
        let search = search.as_deref().unwrap_or_default().trim();
        let query = job.iter().fold(StatusQuery::new().search(search), StatusQuery::job);
        let mut only = health.as_deref().map(Part::parse).transpose()?;
        let query = after.iter().fold(query, StatusQuery::after).health(Health::ALL);
        let (counts, status) = match &only {
            // The tiles count all leases, and these tabs list those of any health.
            Some(part) if part.health == Health::Paused => {
                (self.admin.counts(&query).await?, self.admin.status(&query.paused()).await?)
            }
            Some(part) if part.health == Health::Running => {
                (self.admin.counts(&query).await?, self.admin.status(&query.held()).await?)
            }
            Some(part) => self.admin.counted_status(&query.part(part)).await?,
            None => self.admin.counted_status(&query).await?,
        };
        if let Some(part) = &mut only {
            part.leases =
                counts.parts().iter().find(|it| it.word == part.word).map_or(0, |it| it.leases);
        }
        let mut jobs = None;
        if !search.is_empty() && job.is_none() && after.is_none() {
            let matches = |job: &String| job.to_lowercase().contains(&search.to_lowercase());
            let found = jobs.insert(self.admin.jobs(&Selector::all().named_jobs()).await?);
            found.jobs.retain(|it| it.job.as_ref().is_some_and(matches));
        }
        Ok(pages::leases::page(view, &counts, only.as_ref(), &status, jobs.as_ref()))
    }

    /// Rejects an unknown job. The page has no row for one that only the history knows.
    pub(super) async fn if_known(&self, job: &str, page: JobsPage) -> Result<JobsPage, Failure> {
        if page.jobs.is_empty() && !self.admin.may_know_job(job, DEPTH).await? {
            let message = format!("There is no job {}. Check its name.", quoted(job, 100));
            return Err(Failure(StatusCode::NOT_FOUND, message));
        }
        Ok(page)
    }

    pub(super) async fn report(&self, lease: &LeaseName) -> Result<LeaseReport, Failure> {
        self.admin.lease(lease).await?.ok_or_else(|| {
            let name = quoted(lease.as_str(), MAX_NAME_BYTES);
            Failure(StatusCode::NOT_FOUND, format!("There is no lease {name}. Check its name."))
        })
    }

    async fn history(
        &self,
        link: &Link,
        mut query: HistoryQuery,
    ) -> Result<BoundedHistory, Failure> {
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
        Ok(self.admin.bounded_history(&query).await?)
    }
}

/// The units of unfinished work that `link` selects, if the page of its job shows that number.
pub(super) fn known_total(link: &Link, page: &JobsPage) -> Option<u64> {
    link.key.is_none().then(|| page.jobs.iter().map(|job| job.unfinished).sum())
}

fn start_of(day: &str) -> Result<SystemTime, Failure> {
    let start = format!("{day}T00:00Z").parse::<jiff::Timestamp>().map_err(|_| {
        let message = format!("{} is not a date. Write it as 2027-03-02.", quoted(day, 40));
        Failure(StatusCode::BAD_REQUEST, message)
    })?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(start.as_second().try_into().unwrap_or(0)))
}
