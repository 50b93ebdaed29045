//! The message about the action that has led to a page.

use maud::{Markup, html};

use super::format::counted;
use crate::dashboard::link::{Link, Notice};

pub(super) fn banner(link: &Link) -> Markup {
    html! {
        @if let Some((tone, text)) = link.done.map(|it| describe(it, link.count.unwrap_or(0))) {
            #notice class=(tone) role="status" { (text) }
        }
    }
}

fn describe(notice: Notice, count: u64) -> (&'static str, String) {
    let work = format!("{} of work", counted(count, "unit"));
    match notice {
        Notice::Paused => ("held", "The lease was paused.".into()),
        Notice::Resumed => ("good", "The lease was resumed.".into()),
        Notice::JobPaused => {
            ("held", "The pause has begun. Runs in progress are told to stop.".into())
        }
        Notice::JobResumed => ("good", "The pause has ended. Other pauses stay.".into()),
        Notice::Requested => ("busy", "The run was requested.".into()),
        Notice::Revoked => {
            ("good", "The lease was revoked. Its old holder can no longer commit.".into())
        }
        Notice::Draining => (
            "warn",
            "The holder cannot begin another transaction, but one that is open may still commit."
                .into(),
        ),
        Notice::Retired => (
            "good",
            format!(
                "On {}, the job was retired or its given-up work was dismissed.",
                counted(count, "lease")
            ),
        ),
        Notice::Retried => ("busy", format!("A retry of {work} was requested.")),
        Notice::PartlyRetried => (
            "busy",
            format!("A retry of {work} was requested. The rest is under way, or has changed."),
        ),
        Notice::NotRetried => (
            "warn",
            format!("A retry of {work} was requested, but some selected work cannot start now."),
        ),
        Notice::RunAllowed => (
            "warn",
            "No scheduler has this work. Only the service's next `run` can start it.".into(),
        ),
        Notice::Dismissed => ("good", format!("Dismissed {work}.")),
        Notice::PartlyDismissed => {
            ("warn", format!("Dismissed {work}. The rest is running or has changed."))
        }
        Notice::Cancelled => {
            ("good", format!("Cancelled {work}. No write of it commits any more."))
        }
        Notice::PartlyCancelled => {
            ("warn", format!("Cancelled {work}. The rest has ended or changed meanwhile."))
        }
        Notice::CompletedFirst => {
            ("warn", format!("Cancelled {work}. Other work was completed first: see the history."))
        }
        Notice::CancelDraining => (
            "warn",
            "The work was cancelled, but a transaction that is open may still commit. Check the \
             history."
                .into(),
        ),
    }
}
