//! Confirms and performs an action.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::{
    Extension, Form,
    extract::{Query, State},
    http::StatusCode,
    response::{Html, IntoResponse, Redirect, Response},
};
use serde::Deserialize;

use super::{
    Actor, Dashboard,
    command::{self, Command, Effect},
    handlers::{Failure, known_total},
    link::{Action, Link, Notice},
    pages::{self, Page, View, confirm::Facts},
};
use crate::{
    admin::{HistoryEntry, HistoryOutcome, HistoryQuery, Selector, StatusQuery},
    base::{error::ErrorKind, model::lease::LeaseName},
};

const UNCHANGED: &str = "Nothing changed";
const UNKNOWN: &str = "The action may or may not have taken effect";

#[derive(Deserialize)]
pub(super) struct Confirmation {
    #[serde(default)]
    reason: String,
    /// The token of the run that the operator agreed to revoke.
    token: Option<i64>,
    /// When the form's facts were read, in microseconds since 1970.
    as_of: Option<u64>,
    /// How many units the operator saw.
    shown: Option<u64>,
    /// The IDs of the units to cancel, with dots between them.
    units: Option<String>,
}

pub(super) async fn act(
    State(dashboard): State<Dashboard>,
    Query(link): Query<Link>,
    actor: Option<Extension<Actor>>,
    Form(form): Form<Confirmation>,
) -> Response {
    let reason = form.reason.clone();
    let actor = actor.map(|Extension(Actor(name))| name);
    let back = link.subject();
    let (status, page) = match dashboard.prepare(&link, form, actor).await {
        Err(Failure(status, cause)) => (status, Page::error(UNCHANGED, &cause, &reason, &back)),
        Ok(command) => match dashboard.perform(command).await {
            Ok((notice, count)) => {
                return Redirect::to(&Link { done: Some(notice), count, ..back }.url())
                    .into_response();
            }
            Err(Failure(status, cause)) => {
                let title = if status.is_server_error() { UNKNOWN } else { UNCHANGED };
                (status, Page::error(title, &cause, &reason, &back))
            }
        },
    };
    let view = View { link: &link, has_actions: dashboard.has_actions };
    (status, Html(page.render(view, dashboard.label.as_deref()))).into_response()
}

impl Dashboard {
    pub(super) async fn confirmation(&self, view: View<'_>) -> Result<Page, Failure> {
        let (link, mut facts) = (view.link, Facts::default());
        let action = self.allowed(link)?;
        let mut selected = None;
        if let Some(lease) = link.lease.clone().map(LeaseName::new).transpose()? {
            facts.lease = Some(self.report(&lease).await?);
            if let (Action::Rerun, Some(key)) = (action, &link.key) {
                facts.occurrence =
                    match self.admin.occurrence(&lease, link.job.as_deref(), key).await {
                        Err(error) if error.kind() != ErrorKind::Config => return Err(error.into()),
                        found => Some(found),
                    };
                if let Some(Ok(found)) = &facts.occurrence {
                    facts.earlier_rerun =
                        self.earlier_request(link, Some(found.period_end)).await?;
                }
            }
        } else if let Some(job) = &link.job {
            let page = self.admin.job_counts(&Selector::all().job(job)).await?;
            let page = selected.insert(self.if_known(job, page).await?);
            facts.job = page.jobs.last().cloned();
        }
        if action == Action::Retry {
            let total = selected.as_ref().and_then(|page| known_total(link, page));
            let selector = link.selector()?.with_dismissed().with_failing();
            facts.work = Some(self.admin.summarize(&selector, total).await?);
        }
        if action == Action::Dismiss {
            // An earlier count could lack work that the form's `as_of` includes.
            facts.work = Some(self.admin.summarize(&link.selector()?, None).await?);
        }
        if action == Action::Cancel {
            let now = self.admin.status(&StatusQuery::new().limit(1)).await?.now;
            facts.open = Some((now, self.admin.open_work(&link.selector()?).await?));
        }
        if action == Action::Retry {
            let page = match selected {
                Some(page) => page,
                None => self.admin.job_counts(&link.selector()?).await?,
            };
            let jobs = page.jobs.into_iter();
            let others = jobs.filter(|it| it.unfinished > 0 && it.job != link.job);
            facts.later_names = others.filter_map(|it| it.job).collect();
        }
        Ok(pages::confirm::page(view, action, &facts))
    }

    /// Rejects a form that no longer shows the state. It only reads.
    async fn prepare(
        &self,
        link: &Link,
        form: Confirmation,
        actor: Option<String>,
    ) -> Result<Command, Failure> {
        let (action, lease) =
            (self.allowed(link)?, link.lease.clone().map(LeaseName::new).transpose()?);
        if let Some((token, lease)) = form.token.zip(lease.as_ref())
            && self.report(lease).await?.lease.is_some_and(|now| now.fence_token != token)
        {
            let message = format!("The run with token {token} has ended. Check the lease again.");
            return Err(Failure(StatusCode::CONFLICT, message));
        }
        if let Some(shown) = form.shown.filter(|_| action == Action::Retry)
            && self.admin.summarize(&link.selector()?.with_dismissed(), None).await?.total > shown
        {
            let message = "More work is unfinished than the form showed. Check the job again.";
            return Err(Failure(StatusCode::CONFLICT, message.into()));
        }
        let as_of = form.as_of.and_then(|it| UNIX_EPOCH.checked_add(Duration::from_micros(it)));
        if as_of.is_some()
            && let Some(earlier) = self.earlier_request(link, as_of).await?
        {
            let message = format!(
                "{} has requested this run since the form was opened. Check the history.",
                earlier.holder
            );
            return Err(Failure(StatusCode::CONFLICT, message));
        }
        // Otherwise a pause would create a job whose name is mistyped.
        if matches!(action, Action::Pause | Action::Resume) {
            self.admin.check_names(&link.selector()?).await?;
        }
        // For any action, this also shows an outage before anything is written.
        let pause = self.admin.own_pause(lease.as_ref(), link.job.as_deref()).await?;
        if let Some(reason) = pause.filter(|_| action == Action::Pause) {
            return Err(Failure(StatusCode::CONFLICT, format!("It is already paused: {reason}")));
        }
        let reason = match form.reason.trim() {
            "" => "from the dashboard".to_owned(),
            reason => reason.to_owned(),
        };
        let selector = as_of.into_iter().fold(link.selector()?, |it, time| it.as_of(time));
        let (job, key) = (link.job.clone(), link.key.clone().unwrap_or_default());
        let shown = form.shown.unwrap_or(0);
        let units = form.units.map(|ids| ids.split('.').map(str::to_owned).collect());
        Ok(Command { action, lease, job, key, selector, shown, units, reason, actor })
    }

    /// Returns what it has changed.
    async fn perform(&self, command: Command) -> Result<(Notice, Option<u64>), Failure> {
        // In a task, so that a closed tab does not separate an action from its history entry.
        let effect = tokio::spawn(command::perform(self.admin.clone(), command))
            .await
            .map_err(|error| Failure(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))??;
        match effect {
            Effect::Changed(notice, count) => Ok((notice, count)),
            Effect::Unchanged(why) => Err(Failure(StatusCode::CONFLICT, why)),
        }
    }

    /// The latest entry of the same trigger or rerun. Unlike other actions, these would run again.
    async fn earlier_request(
        &self,
        link: &Link,
        since: Option<SystemTime>,
    ) -> Result<Option<HistoryEntry>, Failure> {
        let outcome = match (link.action, since) {
            (Some(Action::Rerun), _) => HistoryOutcome::Rerun,
            (Some(Action::Trigger), Some(_)) => HistoryOutcome::Trigger,
            _ => return Ok(None),
        };
        let lease = LeaseName::new(link.lease.clone().unwrap_or_default())?;
        let mut query = HistoryQuery::new().lease(&lease).outcomes(&[outcome]).limit(1);
        query = link.job.iter().fold(query, HistoryQuery::job);
        query = link.key.iter().fold(query, HistoryQuery::work_key);
        query = since.into_iter().fold(query, HistoryQuery::since);
        Ok(self.admin.history(&query).await?.entries.pop())
    }

    fn allowed(&self, link: &Link) -> Result<Action, Failure> {
        if !self.has_actions {
            let message = "This dashboard is read-only. Enable actions with `Dashboard::actions`, \
                           or with `fence dashboard --actions`.";
            return Err(Failure(StatusCode::FORBIDDEN, message.into()));
        }
        let has_subject = |action: &Action| match action {
            Action::Trigger | Action::Rerun | Action::Revoke => link.lease.is_some(),
            Action::Retry | Action::Dismiss => link.job.is_some(),
            Action::Retire | Action::Cancel => link.lease.is_some() || link.job.is_some(),
            Action::Pause | Action::Resume => {
                link.lease.is_some() || link.job.is_some() || link.all == Some(true)
            }
        };
        link.action.filter(has_subject).ok_or_else(|| {
            let message =
                "The request lacks an action, a lease or a job. Use the dashboard's form.";
            Failure(StatusCode::BAD_REQUEST, message.into())
        })
    }
}
