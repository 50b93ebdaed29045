//! The HTML of the pages, and the frame around them.

use std::time::SystemTime;

use maud::{DOCTYPE, Markup, html};

use super::{
    assets,
    link::{Entries, Link, Notice},
};

pub(super) mod confirm;
mod format;
pub(super) mod history;
pub(super) mod job;
pub(super) mod jobs;
pub(super) mod lease;
pub(super) mod leases;
mod periods;
mod timeline;
mod widgets;

/// What a page depends on besides its data.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) link: &'a Link,
    pub(super) has_actions: bool,
}

pub(super) struct Page {
    title: String,
    main: Markup,
    refresh: Refresh,
}

enum Refresh {
    Never,
    /// The page shows the state at this time of the database.
    Live(SystemTime),
    /// The state could not be read, for this reason.
    Outage(String),
}

impl Page {
    pub(super) fn outage(cause: String) -> Self {
        let hint = html! {
            "Jobs may or may not be running. This page retries by itself. "
            "If the database is slow, use the " code { "fence" } " command, which waits longer."
        };
        let main = html! { .card { (widgets::empty("The database could not be read", hint)) } };
        Self { title: "Status unknown".into(), main, refresh: Refresh::Outage(cause) }
    }

    pub(super) fn error(title: &str, cause: &str, back: &Link) -> Self {
        let main = html! {
            .card.confirm {
                h1 { (title) }
                p.callout.bad { (cause) }
                p { a.button href=(back) { "Back" } }
            }
        };
        Self { title: title.into(), main, refresh: Refresh::Never }
    }

    pub(super) fn render(self, view: View<'_>, label: Option<&str>) -> String {
        let is_live = !matches!(self.refresh, Refresh::Never);
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) @if let Some(label) = label { " · " (label) } " · fence" }
                    link rel="icon" href=(assets::url("icon"));
                    link rel="stylesheet" href=(assets::url("style"));
                    script type="module" src=(assets::url("script")) {}
                }
                body.fence.live[is_live] {
                    header.top { (self.navigation(view, label)) }
                    #outage role="alert" {
                        @if let Refresh::Outage(cause) = &self.refresh {
                            "Status unknown: " (cause)
                        }
                    }
                    @if let Some((tone, text)) = view.link.done.map(notice) {
                        #notice class=(tone) role="status" { (text) }
                    }
                    main #main { (self.main) }
                }
            }
        };
        page.into_string()
    }

    fn navigation(&self, view: View<'_>, label: Option<&str>) -> Markup {
        let is_history = view.link.lease.is_none() && view.link.history.is_some();
        let is_lease = !is_history && (view.link.lease.is_some() || view.link.lists_leases());
        let history = Link { history: Some(Entries::All), ..Link::default() };
        html! {
            nav aria-label="Main" {
                a.brand href="?" {
                    img src=(assets::url("icon")) alt="" width="24" height="24";
                    "fence"
                }
                @if let Some(label) = label { b #label title=(label) { (label) } }
                a href="?" aria-current=[(!is_history && !is_lease).then_some("true")] { "Jobs" }
                a href=(Link::leases(None)) aria-current=[is_lease.then_some("true")] { "Leases" }
                a href=(history) aria-current=[is_history.then_some("true")] { "History" }
                small #updated {
                    @if let Refresh::Live(now) = self.refresh {
                        span { @if !view.has_actions { "Read-only · " } "Updated " }
                        (format::utc(now, "%H:%M:%S UTC"))
                    }
                }
            }
        }
    }
}

fn notice(notice: Notice) -> (&'static str, &'static str) {
    match notice {
        Notice::Paused => ("held", "The lease was paused."),
        Notice::Resumed => ("good", "The lease was resumed."),
        Notice::Requested => ("busy", "The run was requested."),
        Notice::AlreadyRunning => (
            "warn",
            "An earlier request for this run has already started, so no further run follows. \
             Repeat the action after that run has ended.",
        ),
        Notice::Revoked => ("good", "The lease was revoked. Its old holder can no longer commit."),
        Notice::Draining => (
            "warn",
            "The holder cannot begin another transaction, but one that is open may still commit.",
        ),
        Notice::Retired => ("good", "The job was retired, or its given-up work was dismissed."),
        Notice::NotRetired => ("good", "Nothing changed: the job is retired, or has a later name."),
        Notice::JobPaused => ("held", "The pause has begun. Runs in progress are told to stop."),
        Notice::JobResumed => ("good", "The pause has ended. Other pauses stay."),
        Notice::Retried => ("busy", "The retries were requested."),
        Notice::AlreadyDue => ("busy", "The next attempts are already running or due."),
        Notice::NotRetried => ("warn", "No scheduler can run some of the retries now."),
        Notice::Dismissed => ("good", "The work was dismissed."),
        Notice::Cancelled => ("good", "The work was cancelled. No write of it commits any more."),
        Notice::PartlyCancelled => {
            ("warn", "Work that has started or ended an attempt meanwhile was not cancelled.")
        }
        Notice::CompletedFirst => {
            ("warn", "Work was completed first, and is done: see the history.")
        }
        Notice::CancelDraining => (
            "warn",
            "The work was cancelled, but a transaction that is open may still commit. Check the \
             history.",
        ),
        Notice::PartlyDismissed => {
            ("warn", "Work that is running or has changed was not dismissed.")
        }
    }
}
