//! One lease: its state, its jobs, and their runs.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, duration, label, moment, name, relative},
    history, timeline,
    widgets::{
        health_badge, health_tone, is_unfinished_period, job_problem, last_failure, next_run,
        sentence,
    },
};
use crate::{
    admin::{Health, JobStatus, LeaseReport, WorkAction, bounded_history::BoundedHistory},
    dashboard::link::{Action, Entries, Link},
};

pub(crate) fn page(view: View<'_>, report: &LeaseReport, history: &BoundedHistory) -> Page {
    let lease = report.lease.as_ref();
    let paused = lease.and_then(|lease| lease.paused.as_ref());
    let button = |action| view.button(action, &report.name, None, None);
    let runs = match view.link.history {
        // Failures alone do not show which run took over from which.
        Some(Entries::Failures) => Vec::new(),
        _ => timeline::runs(&history.page),
    };
    let main = html! {
        .row {
            h1 { (name(&report.name)) }
            (health_badge(report.health, report.health_word()))
            .row.end {
                @if lease.is_some_and(|it| it.remaining.is_some()) { (button(Action::Revoke)) }
                span { (button(if paused.is_some() { Action::Resume } else { Action::Pause })) }
            }
        }
        @if let Some(reason) = paused { p.callout.held { b { "Paused: " } (reason) } }
        @if let Some(reason) = &report.job_pause {
            p.callout.held {
                b { "Job paused: " } (reason)
                small {
                    "Resuming the lease does not end this pause. See the "
                    a href="?" { "list of jobs" } "."
                }
            }
        }
        (facts(report))
        @if !report.jobs.is_empty() {
            section.card #jobs aria-label="Jobs" {
                table.list {
                    (view.table_head(&["Status", "Job", "Latest work", "Next run"]))
                    tbody { @for job in &report.jobs { (job_row(view, report, job)) } }
                }
                @if report.omitted_jobs > 0 {
                    footer { (count(report.omitted_jobs)) " more are not shown." }
                }
            }
        }
        @if !runs.is_empty() { (timeline::section(&runs)) }
        (history::section(view, history, Some(report), &runs))
    };
    Page { title: name(&report.name), main, refresh: Refresh::Live(report.now) }
}

fn facts(report: &LeaseReport) -> Markup {
    let (Some(lease), now) = (&report.lease, report.now) else {
        return html! { p.callout.plain { "No run has acquired this lease yet." } };
    };
    let has_job_error = report.jobs.iter().any(|job| job.last_error.is_some());
    let has_job_cause = report.jobs.iter().any(|job| job.cause == report.cause);
    html! {
        section.card #facts aria-label="Lease" {
            dl.facts {
                div { dt { "Holder" } dd {
                    @if let Some(remaining) = lease.remaining {
                        (lease.holder)
                        small {
                            "acquired " (relative(lease.acquired_at, now))
                            ", expires in " (duration(remaining))
                        }
                    } @else {
                        "none"
                        @if !lease.holder.is_empty() { small { "last: " (lease.holder) } }
                    }
                } }
                div { dt { "Fencing token" } dd { (lease.fence_token) } }
                div { dt { "Last success" } dd { (moment(lease.succeeded_at, now, "never")) } }
                div { dt { "Last run ended" } dd { (moment(lease.ended_at, now, "never")) } }
            }
            @if let Some(cause) = report.cause.as_deref().filter(|_| !has_job_cause) {
                p.callout.bad { (sentence(cause)) }
            }
            @for session in &report.blocking_sessions {
                p.callout.bad {
                    b { "Blocked by database session " (session) ". " }
                    "No run can start until its transaction ends."
                }
            }
            @if let Some(progress) = &lease.progress {
                @if lease.remaining.is_some() {
                    p.callout.busy { b { "Progress: " } (progress) }
                } @else {
                    p.callout.plain { b { "Last progress: " } (progress) }
                }
            }
            @if let Some(failure) = last_failure(report).filter(|_| !has_job_error) {
                p.callout.(if report.health < Health::Paused { "bad" } else { "plain" }) {
                    (failure)
                }
            }
        }
    }
}

fn job_row(view: View<'_>, report: &LeaseReport, job: &JobStatus) -> Markup {
    let button = |action| view.button(action, &report.name, Some(&job.job), None);
    let has_effect = |action: WorkAction| job.actions.contains(&action);
    let is_open = (job.running || job.next_retry.is_some()) && has_effect(WorkAction::Cancel);
    let dismissible = job.work_key.as_deref().filter(|_| has_effect(WorkAction::Dismiss));
    let kind = if job.request_id.is_some() { "requested run" } else { "single unit of work" };
    html! {
        tr {
            td.state {
                @if job.retired { span.badge.plain { "Retired" } }
                @else { (health_badge(job.health, job.health.word(job.unfinished))) }
            }
            td {
                a.name href=(Link::job(&job.job)) { (name(&job.job)) }
                small { (job.schedule.as_deref().unwrap_or(kind)) }
                @if let Some(problem) = job_problem(job) {
                    p.note.(health_tone(job.health.min(Health::Failing))) { (problem) }
                }
                @if let Some(step) = &job.last_step {
                    p.note.plain {
                        "Last step: " (step) ", " (relative(step.recorded_at, report.now))
                    }
                }
                @if let Some(key) = &job.skipped { p.note.plain { "Last skipped: " (name(key)) } }
                @for request in &job.requests {
                    p.note.busy {
                        (label(request.kind.as_str())) " of " (name(&request.work_key))
                        " is pending, requested " (relative(request.requested_at, report.now))
                        ": " (request.reason)
                    }
                }
            }
            td.wide data-label="Latest work" {
                @if let Some(key) = &job.work_key { code { (name(key)) } }
                @else { span.muted { "none" } }
            }
            td data-label="Next run" { (moment(next_run(job), report.now, "none")) }
            td.action {
                @if job.accepts_trigger { (button(Action::Trigger)) }
                (view.repair(report, job).unwrap_or_default())
                @if let Some(key) = job.work_key.as_deref().filter(|_| is_open) {
                    (view.button(Action::Cancel, &report.name, None, Some(key)))
                }
                @if is_unfinished_period(job) {
                    @if let Some(key) = dismissible {
                        (view.button(Action::Dismiss, &report.name, Some(&job.job), Some(key)))
                    }
                } @else if job.health <= Health::Overdue && has_effect(WorkAction::Retire) {
                    (button(Action::Retire))
                }
            }
        }
    }
}
