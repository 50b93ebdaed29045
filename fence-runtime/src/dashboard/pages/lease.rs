//! One lease: its state, its jobs, and their runs.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, counted, duration, label, moment, name, relative},
    history, timeline,
    widgets::{
        health_badge, health_tone, is_unfinished_period, job_problem, last_failure, next_start,
        running_badge,
    },
};
use crate::{
    admin::{
        Health, JobStatus, LeaseReport, Obstacle, WorkAction, bounded_history::BoundedHistory,
    },
    base::text::sentence,
    dashboard::link::{Action, Entries, Link},
};

pub(crate) fn page(view: View<'_>, report: &LeaseReport, history: &BoundedHistory) -> Page {
    let lease = report.lease.as_ref();
    let paused = lease.and_then(|lease| lease.paused.as_ref());
    let button = |action| view.button(action, &report.name, None, None);
    let runs = match view.link.history {
        // Failures alone do not show which run took over from which.
        Some(Entries::Failures) => Vec::new(),
        _ => timeline::runs(history),
    };
    let main = html! {
        .row {
            h1 { (name(&report.name)) }
            (health_badge(report.health, report.health_word()))
            (running_badge(report.is_also_running()))
            .row.end {
                @if lease.is_some_and(|it| it.remaining.is_some()) { (button(Action::Revoke)) }
                span { (button(if paused.is_some() { Action::Resume } else { Action::Pause })) }
            }
        }
        @if let Some(reason) = paused { p.callout.held { b { "Paused: " } (reason) } }
        @if let Some((job, reason)) = report.paused_job.as_ref().zip(report.job_pause.as_ref()) {
            (view.job_pause(job, reason))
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
                (bulk_buttons(view, report))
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
    // The script matches rows by ID, so that typed text stays in its row.
    let key = job.work_key.clone().or(job.first_key.clone()).filter(|_| job.schedule.is_none());
    html! {
        tr id=(Link { key, ..Link::job(&job.job) }) {
            td.state {
                @if job.retired { span.badge.plain { "Retired" } }
                @else if job.disabled { span.badge.plain { "Disabled" } }
                @else { (health_badge(job.health, job.health.word(job.unfinished))) }
                (running_badge(job.is_also_running()))
            }
            td {
                a.name href=(Link::job(&job.job)) { (name(&job.job)) }
                small { (kind(job)) }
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
                        @if report.is_running(request) { " is running" } @else { " is pending" }
                        ", requested " (relative(request.requested_at, report.now))
                        ": " (request.reason)
                    }
                }
            }
            td.wide data-label="Latest work" {
                @if let Some(key) = &job.work_key { code { (name(key)) } }
                @else if let Some(key) = &job.first_key { (period_form(view, report, job, key)) }
                @else { span.muted { "none" } }
            }
            td data-label="Next run" {
                @let is_paused = job.is_paused && job.next_run.or(job.next_retry).is_some();
                (next_start(job.next_start(), is_paused, report.now, "none"))
            }
            td.action { (buttons(view, report, job)) }
        }
    }
}

fn kind(job: &JobStatus) -> String {
    match &job.schedule {
        Some(schedule) => schedule.clone(),
        None if job.first_key.is_some() => counted(job.unfinished, "period"),
        None if job.request_id.is_some() => "requested run".into(),
        None if job.work_key.is_some() => "one unit of work".into(),
        None => "no schedule".into(),
    }
}

/// Each acts only on what its row shows.
fn buttons(view: View<'_>, report: &LeaseReport, job: &JobStatus) -> Markup {
    let button = |action, key| view.button(action, &report.name, Some(&job.job), key);
    let has_effect = |action: WorkAction| job.actions.contains(&action);
    let key = job.work_key.as_deref();
    let is_listed = is_unfinished_period(job);
    let is_reported = !is_listed && job.health <= Health::Overdue;
    // A retirement would close all units of that job on the lease.
    let is_unit = job.schedule.is_none() && key.is_some();
    let is_open = job.running || job.next_retry.is_some() || (is_unit && is_reported);
    html! {
        @if job.accepts_trigger { (button(Action::Trigger, None)) }
        (view.repair(report, job).unwrap_or_default())
        @if key.is_some() && is_open && has_effect(WorkAction::Cancel) {
            (view.button(Action::Cancel, &report.name, None, key))
        }
        @if key.is_some() && is_listed && has_effect(WorkAction::Dismiss) {
            (button(Action::Dismiss, key))
        }
        @if is_reported && !is_unit && has_effect(WorkAction::Retire) {
            (button(Action::Retire, None))
        }
    }
}

/// Selects one period of a range by its key.
fn period_form(view: View<'_>, report: &LeaseReport, job: &JobStatus, first: &str) -> Markup {
    html! {
        @if view.has_actions {
            form.row {
                input type="hidden" name="lease" value=(report.name);
                input type="hidden" name="job" value=(job.job);
                input name="key" value=(first) required maxlength="190" spellcheck="false"
                    aria-label="The key of one period";
                @if job.obstacle.is_none_or(Obstacle::stores_retry) {
                    button.button.quiet name="action" value="retry" { "Retry one" }
                }
                button.button.quiet name="action" value="dismiss" { "Dismiss one" }
            }
        } @else {
            "from " code { (name(first)) }
        }
    }
}

/// The buttons for all unfinished work of each job on this lease, if no single row has that.
fn bulk_buttons(view: View<'_>, report: &LeaseReport) -> Markup {
    let mut units = BTreeMap::<&str, u64>::new();
    for row in report.jobs.iter().filter(|it| is_unfinished_period(it) && it.schedule.is_none()) {
        *units.entry(&row.job).or_default() += row.unfinished;
    }
    html! {
        @for (job, _) in units.into_iter().filter(|it| it.1 > 1 && view.has_actions) {
            @let work = Link { job: Some(job.to_owned()), ..Link::lease(&report.name) };
            footer.row {
                "All unfinished work of " (name(job)) " on this lease"
                .row.end {
                    @if let Some(text) = retry_label(report, job) {
                        (view.action(Action::Retry, work.clone(), text))
                    }
                    (view.action(Action::Dismiss, work, "Dismiss all"))
                }
            }
        }
    }
}

/// A retry of a job's unfinished work also starts its failing work. `None` if it can start nothing.
fn retry_label(report: &LeaseReport, job: &str) -> Option<&'static str> {
    let rows = || report.jobs.iter().filter(|it| it.job == job);
    rows().find(|it| is_unfinished_period(it) && it.obstacle.is_none_or(Obstacle::stores_retry))?;
    let has_failing = rows().any(|it| !is_unfinished_period(it) && it.next_retry.is_some());
    Some(if has_failing { "Retry all, with failing work" } else { "Retry all" })
}
