//! The form that explains an action and takes its reason.

use std::time::SystemTime;

use maud::html;

use super::{
    Page, Refresh, View,
    format::{name, utc},
    widgets::action_label,
};
use crate::{
    admin::LeaseReport,
    dashboard::link::{Action, Link},
    limits::LONGEST_NOTE,
};

pub(crate) fn page(
    view: View<'_>,
    action: Action,
    report: &LeaseReport,
    succeeded: Option<SystemTime>,
) -> Page {
    let (question, effect) = describe(action);
    let (link, lease) = (view.link, report.lease.as_ref());
    let revoked = lease.filter(|_| action == Action::Revoke);
    let is_request = matches!(action, Action::Trigger | Action::Rerun);
    let is_risky = matches!(action, Action::Rerun | Action::Revoke);
    let main = html! {
        form.card.confirm method="post" action=(link) {
            h1 { (question) }
            dl {
                dt { "Lease" } dd { (name(&report.name)) }
                @if let Some(job) = &link.job { dt { "Job" } dd { (name(job)) } }
                @if let Some(key) = &link.key { dt { "Occurrence" } dd { (name(key)) } }
                @if let Some(lease) = revoked {
                    dt { "Holder" }
                    dd {
                        (lease.holder) ", token " (lease.fence_token)
                        input type="hidden" name="token" value=(lease.fence_token);
                    }
                }
            }
            p.callout.(if is_risky { "warn" } else { "plain" }) { (effect) }
            @if let Some(time) = succeeded {
                p.callout.bad {
                    b { "It has already succeeded" } " on " (utc(time, "%a %-d %b at %H:%M UTC."))
                }
            }
            @if is_request && lease.is_some_and(|lease| lease.paused.is_some()) {
                p.callout.held { "The lease is paused, so the run waits until it is resumed." }
            }
            @if is_request && report.jobs.iter().any(|job| !job.requests.is_empty()) {
                p.callout.busy { "This lease already has a pending trigger or rerun." }
            }
            label {
                span { "Reason " span.muted { "(optional, kept in the history)" } }
                input name="reason" maxlength=(LONGEST_NOTE) autocomplete="off" autofocus;
            }
            .row {
                button.button.bad[is_risky] { (action_label(action)) }
                a.button href=(Link::lease(&report.name)) { "Cancel" }
            }
        }
    };
    Page { title: question.into(), main, refresh: Refresh::Never }
}

fn describe(action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Pause => (
            "Pause this lease?",
            "No replica starts its jobs until it is resumed. A run in progress continues.",
        ),
        Action::Resume => ("Resume this lease?", "Replicas start its due jobs again."),
        Action::Trigger => (
            "Run this job now?",
            "A scheduler retries the latest occurrence if it is unfinished. Otherwise it starts an \
             extra run.",
        ),
        Action::Rerun => (
            "Run this occurrence again?",
            "The job runs again with the same work key, even if it has succeeded. Writes and side \
             effects that are not idempotent happen twice.",
        ),
        Action::Revoke => (
            "Revoke this lease?",
            "Its holder cannot begin another fenced transaction. What it has committed stays. A \
             replica may start the job again unless you pause the lease first.",
        ),
        Action::Retire => (
            "Retire this job?",
            "This dismisses given-up work, or stops reporting a job that was removed, and deletes \
             its pending requests. Required periods stay listed. A replica that still schedules \
             the job keeps running it.",
        ),
    }
}
