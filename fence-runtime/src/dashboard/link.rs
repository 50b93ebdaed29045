//! The address of a page is a query string without a path. So links work under any prefix, even
//! one that a proxy strips, and no browser or proxy normalizes a lease name such as `a/../b`.

use maud::Render;
use serde::{Deserialize, Serialize};

use crate::{
    admin::Selector,
    base::{error::Error, model::lease::LeaseName},
};

#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Link {
    pub(super) asset: Option<String>,
    pub(super) lease: Option<String>,
    /// Without a lease, this selects the history of all leases instead of the overview.
    pub(super) history: Option<Entries>,
    /// A date in UTC that limits the history.
    pub(super) day: Option<String>,
    /// This, `search` or `after` selects the list of leases.
    pub(super) health: Option<String>,
    pub(super) search: Option<String>,
    /// The cursor of a later page.
    pub(super) after: Option<String>,
    /// GET shows the action's confirmation, POST performs it.
    pub(super) action: Option<Action>,
    /// Without a lease, this selects the job on all its leases.
    pub(super) job: Option<String>,
    pub(super) key: Option<String>,
    /// The action is about every job.
    pub(super) all: Option<bool>,
    /// The result of the action that redirected here. No free text, because anyone can write a URL.
    pub(super) done: Option<Notice>,
}

#[derive(Clone, Copy, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entries {
    All,
    Failures,
}

#[derive(Clone, Copy, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Pause,
    Resume,
    Trigger,
    Rerun,
    Revoke,
    Retire,
    Retry,
    Dismiss,
    Cancel,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Notice {
    Paused,
    Resumed,
    Requested,
    AlreadyRunning,
    Revoked,
    Draining,
    Retired,
    NotRetired,
    JobPaused,
    JobResumed,
    Retried,
    AlreadyDue,
    NotRetried,
    Dismissed,
    PartlyDismissed,
    Cancelled,
    PartlyCancelled,
    CompletedFirst,
    CancelDraining,
}

impl Link {
    pub(super) fn lease(name: &str) -> Self {
        Self { lease: Some(name.to_owned()), ..Self::default() }
    }

    pub(super) fn job(name: &str) -> Self {
        Self { job: Some(name.to_owned()), ..Self::default() }
    }

    /// The list of all leases, or of a job's.
    pub(super) fn leases(job: Option<&str>) -> Self {
        Self { search: Some(String::new()), job: job.map(str::to_owned), ..Self::default() }
    }

    pub(super) fn lists_leases(&self) -> bool {
        self.health.is_some() || self.search.is_some() || self.after.is_some()
    }

    /// The page of what an action is about.
    pub(super) fn subject(&self) -> Self {
        let page = self.lease.as_deref().map(Self::lease);
        page.or_else(|| self.job.as_deref().map(Self::job)).unwrap_or_default()
    }

    /// The work that it names.
    pub(super) fn selector(&self) -> Result<Selector, Error> {
        let lease = self.lease.clone().map(LeaseName::new).transpose()?;
        let selector = lease.iter().fold(Selector::all(), Selector::lease);
        Ok(self.key.iter().fold(self.job.iter().fold(selector, Selector::job), Selector::key))
    }

    /// A cleared date field submits an empty text.
    pub(super) fn day(&self) -> Option<&str> {
        self.day.as_deref().filter(|day| !day.is_empty())
    }

    /// The first page with the same filters.
    pub(super) fn first_page(&self) -> Self {
        Self { after: None, done: None, ..self.clone() }
    }

    pub(super) fn url(&self) -> String {
        format!("?{}", serde_urlencoded::to_string(self).unwrap_or_default())
    }
}

impl Render for Link {
    fn render_to(&self, buffer: &mut String) {
        self.url().render_to(buffer);
    }
}
