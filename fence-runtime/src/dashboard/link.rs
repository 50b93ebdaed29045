//! The address of a page is a query string without a path. So links work under any prefix, even
//! one that a proxy strips, and no browser or proxy normalizes a lease name such as `a/../b`.

use maud::Render;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Link {
    pub(super) asset: Option<String>,
    pub(super) lease: Option<String>,
    /// Without a lease, this selects the history of all leases instead of the overview.
    pub(super) history: Option<Entries>,
    /// A date in UTC that limits the history.
    pub(super) day: Option<String>,
    pub(super) health: Option<String>,
    pub(super) search: Option<String>,
    /// The cursor of a later page.
    pub(super) after: Option<String>,
    /// GET shows the action's confirmation, POST performs it.
    pub(super) action: Option<Action>,
    pub(super) job: Option<String>,
    pub(super) key: Option<String>,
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
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Notice {
    Paused,
    Resumed,
    Requested,
    Revoked,
    Draining,
    Retired,
}

impl Link {
    pub(super) fn lease(name: &str) -> Self {
        Self { lease: Some(name.to_owned()), ..Self::default() }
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
