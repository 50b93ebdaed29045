//! The HTML of the pages, and the frame around them.

use std::time::SystemTime;

use maud::{DOCTYPE, Markup, html};

use super::{
    assets,
    link::{Entries, Link},
};

pub(super) mod confirm;
mod format;
pub(super) mod history;
pub(super) mod job;
pub(super) mod jobs;
pub(super) mod lease;
pub(super) mod leases;
mod notice;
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

    /// `reason` is what the operator has typed into a form, if anything.
    pub(super) fn error(title: &str, cause: &str, reason: &str, back: &Link) -> Self {
        let main = html! {
            .card.confirm {
                h1 { (title) }
                p.callout.bad { (cause) }
                @if !reason.is_empty() { dl { dt { "Your reason" } dd { (reason) } } }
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
                    (notice::banner(view.link))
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
