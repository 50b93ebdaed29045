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
    /// The word of a tile. This, `search` or `after` selects the list of leases.
    pub(super) health: Option<String>,
    pub(super) search: Option<String>,
    /// The cursor of a later page.
    pub(super) after: Option<String>,
    /// The number of that page, from 2.
    pub(super) page: Option<u32>,
    /// GET shows the action's confirmation, POST performs it.
    pub(super) action: Option<Action>,
    /// Without a lease, this selects the job on all its leases.
    pub(super) job: Option<String>,
    pub(super) key: Option<String>,
    /// The action is about every job.
    pub(super) all: Option<bool>,
    /// The result of the action that redirected here. No free text, because anyone can write a URL.
    pub(super) done: Option<Notice>,
    /// The units of work, or for a retirement the leases, that this action has changed.
    pub(super) count: Option<u64>,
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
    Revoked,
    Draining,
    Retired,
    JobPaused,
    JobResumed,
    Retried,
    PartlyRetried,
    NotRetried,
    RunAllowed,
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
        Self { after: None, page: None, done: None, count: None, ..self.clone() }
    }

    pub(super) fn next_page(&self, cursor: &str) -> Self {
        let page = Some(self.page_number().saturating_add(1));
        Self { after: Some(cursor.to_owned()), page, ..self.first_page() }
    }

    pub(super) fn page_number(&self) -> u32 {
        self.after.as_ref().map_or(1, |_| self.page.unwrap_or(2))
    }

    /// The pause of the job with this name. The empty name stands for all jobs.
    pub(super) fn pause_of(job: &str) -> Self {
        if job.is_empty() { Self { all: Some(true), ..Self::default() } } else { Self::job(job) }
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
