//! Confirms and performs an action.

use axum::{
    Extension, Form,
    extract::State,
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
    admin::{
        HistoryEntry, HistoryOutcome, HistoryQuery, PastOccurrence, Selector, WorkAction,
        shown::Shown,
    },
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
    },
    work::plan::{phase::Phase, rows::WorkRow},
};

const UNCHANGED: &str = "Nothing changed";
const UNKNOWN: &str = "The action may or may not have taken effect";

#[derive(Deserialize)]
pub(super) struct Confirmation {
    #[serde(default)]
    reason: String,
    /// The text of a [`Shown`]. Release 0.11.0 expects a number here, so it rejects the form.
    #[serde(default)]
    shown: String,
    /// How many units the operator saw.
    #[serde(default)]
    count: u64,
}

pub(super) async fn act(
    State(dashboard): State<Dashboard>,
    link: Link,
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
        let lease = link.lease.clone().map(LeaseName::new).transpose()?;
        let mut shown = self.admin.start_form().await?;
        match self.states(link, action, lease.as_ref()).await {
            Ok(states) => states.iter().for_each(|state| shown.add(state)),
            // The action reports the same mistake, if the page does not.
            Err(error) if error.kind() == ErrorKind::Config => {}
            Err(error) => return Err(error.into()),
        }
        let mut selected = None;
        if let Some(lease) = &lease {
            facts.lease = Some(self.report(lease).await?);
            if let (Action::Rerun, Some(key)) = (action, &link.key) {
                facts.occurrence =
                    match self.admin.occurrence(lease, link.job.as_deref(), key).await {
                        Err(error) if error.kind() != ErrorKind::Config => return Err(error.into()),
                        found => Some(found),
                    };
                if let Some(Ok(found)) = &facts.occurrence {
                    facts.earlier_rerun = self.earlier_rerun(lease, found).await?;
                }
            }
        } else if let Some(job) = &link.job {
            let page = self.admin.job_counts(&Selector::all().job(job)).await?;
            let page = selected.insert(self.if_known(job, page).await?);
            facts.job = page.jobs.last().cloned();
        }
        if matches!(action, Action::Pause | Action::Resume) {
            facts.pause = self.admin.own_pause(lease.as_ref(), link.job.as_deref()).await?;
        }
        if matches!(action, Action::Retry | Action::Dismiss) {
            let total = selected.as_ref().and_then(|page| known_total(link, page));
            let selector = match action {
                Action::Retry => link.selector()?.with_dismissed().with_failing(),
                _ => link.selector()?,
            };
            let visit = |row: &WorkRow| {
                shown.add_work(row);
                match row.phase() {
                    Phase::Cancelled => facts.closed = Some("cancelled"),
                    Phase::Dismissed(_) => facts.closed = Some("dismissed"),
                    _ => {}
                }
            };
            let work = facts.work.insert(self.admin.summarize(&selector, total, visit).await?);
            if work.total == 0 && selector.selects_work() {
                let action =
                    if action == Action::Retry { WorkAction::Retry } else { WorkAction::Dismiss };
                facts.advice = command::advice(&self.admin, action, &link.selector()?).await;
            }
        }
        if action == Action::Cancel {
            let open = facts.open.insert(self.admin.open_work(&link.selector()?).await?);
            open.iter().for_each(|unit| shown.add_work(&unit.row));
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
        Ok(pages::confirm::page(view, action, &facts, &shown))
    }

    /// The states of an action that has no list of work. See [`Shown`].
    async fn states(
        &self,
        link: &Link,
        action: Action,
        lease: Option<&LeaseName>,
    ) -> Result<Vec<String>, Error> {
        let (admin, job) = (&self.admin, link.job.as_deref());
        Ok(match (action, lease, &link.key) {
            (Action::Pause | Action::Resume, ..) => vec![admin.pause_state(lease, job).await?],
            (Action::Trigger, Some(lease), _) => admin.trigger_states(lease, job).await?,
            (Action::Rerun, Some(lease), Some(key)) => admin.rerun_states(lease, job, key).await?,
            (Action::Revoke, Some(lease), _) => vec![admin.latest_run(lease).await?.0],
            _ => Vec::new(),
        })
    }

    /// Rejects an invalid form. It only reads.
    async fn prepare(
        &self,
        link: &Link,
        form: Confirmation,
        actor: Option<String>,
    ) -> Result<Command, Failure> {
        let (action, lease) =
            (self.allowed(link)?, link.lease.clone().map(LeaseName::new).transpose()?);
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
        let Some(shown) = Shown::parse(&form.shown) else {
            let message = "The form is incomplete, or from another release. Open it again.";
            return Err(Failure(StatusCode::BAD_REQUEST, message.into()));
        };
        let admin = self.admin.for_form(shown);
        Ok(Command {
            admin: actor.map_or_else(|| admin.clone(), |name| admin.with_actor(&name)),
            action,
            lease,
            job: link.job.clone(),
            key: link.key.clone().unwrap_or_default(),
            selector: link.selector()?,
            count: form.count,
            reason,
        })
    }

    /// Returns what it has changed.
    async fn perform(&self, command: Command) -> Result<(Notice, Option<u64>), Failure> {
        // In a task, so that a closed tab does not separate an action from its history entry.
        let effect = tokio::spawn(command::perform(command))
            .await
            .map_err(|error| Failure(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))??;
        match effect {
            Effect::Changed(notice, count) => Ok((notice, count)),
            Effect::Unchanged(why) => Err(Failure(StatusCode::CONFLICT, why)),
        }
    }

    async fn earlier_rerun(
        &self,
        lease: &LeaseName,
        found: &PastOccurrence,
    ) -> Result<Option<HistoryEntry>, Failure> {
        let query = HistoryQuery::new().lease(lease).outcomes(&[HistoryOutcome::Rerun]);
        let query =
            query.job(&found.job).work_key(&found.work_key).since(found.period_end).limit(1);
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
