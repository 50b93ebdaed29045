//! One job on all its leases.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, duration, last_success, name, relative},
    jobs, periods,
    widgets::{action_label, errors, failure_text, obstacles},
};
use crate::{
    admin::{
        Failure, Health, JobStatus, JobSummary, JobsPage, RecentPeriods, StatusPage,
        UnfinishedSummary, WorkAction,
    },
    base::{model::delay, text::sentence},
    dashboard::link::{Action, Entries, Link},
    work::plan::rows::CONTINUOUS,
};

/// What the page shows.
pub(crate) struct Facts {
    pub(crate) jobs: JobsPage,
    /// The first of its leases that have a pause.
    pub(crate) paused: Option<StatusPage>,
    pub(crate) periods: RecentPeriods,
    pub(crate) work: UnfinishedSummary,
    /// The failing units that a retry would select.
    pub(crate) failing: u64,
    /// The job's entries on some of the leases where it needs attention.
    pub(crate) late: Vec<JobStatus>,
    pub(crate) lease_to_trigger: Option<String>,
}

pub(crate) fn page(view: View<'_>, job: &str, facts: &Facts) -> Page {
    let Facts { jobs: page, periods, work, late, lease_to_trigger, .. } = facts;
    let summary = page.jobs.first();
    let pause = summary.and_then(|it| it.pause.as_ref());
    let button = |action: Action| view.action(action, Link::job(job), action_label(action));
    let failure = summary.and_then(|it| it.latest_failure.as_ref());
    // The button retires the job on all its leases. A replica that still has it would revive it.
    // An invalid entry shows that a replica has the job, so a paused lease may well have it too.
    let is_rejected =
        |it: &JobStatus| it.cause.as_ref().is_some_and(|it| it.starts_with("rejected"));
    let paused = |it: &JobSummary| if late.iter().any(is_rejected) { 0 } else { it.with_pause };
    let is_late_everywhere =
        summary.is_some_and(|it| it.late + paused(it) + it.retired >= it.leases);
    let can_retire = |it: &JobStatus| it.actions.contains(&WorkAction::Retire);
    let seems_removed = is_late_everywhere && late.iter().any(can_retire);
    // A continuous job has this button beside its failure.
    let to_trigger = lease_to_trigger.as_deref().filter(|_| !is_continuous(periods));
    let main = html! {
        .row {
            h1 { (name(job)) }
            @if let Some(summary) = summary { (jobs::badge(summary)) }
            .row.end {
                a.tab href=(Link { history: Some(Entries::All), ..Link::job(job) }) { "History" }
                @if let Some(lease) = to_trigger {
                    (view.button(Action::Trigger, lease, Some(job), None))
                }
                @if seems_removed { (button(Action::Retire)) }
                @if summary.is_some_and(|it| it.open_work > 0) { (button(Action::Cancel)) }
                span { (button(if pause.is_some() { Action::Resume } else { Action::Pause })) }
            }
        }
        @if let Some(reason) = pause { p.callout.held #pause { b { "Paused: " } (reason) } }
        (other_pauses(view, job, facts))
        @if let Some(failure) = failure { (latest_failure(view, job, failure, page, periods)) }
        @if let Some(cause) = late.iter().find_map(|it| cause(it, "conflict")) {
            p.callout.warn #conflict { (cause) }
        }
        @if let Some(cause) = late.iter().find_map(|it| cause(it, "rejected")) {
            p.callout.bad #rejected { (cause) }
        }
        @if let Some(cause) = late.iter().find_map(other_cause) {
            p.callout.warn #cause { (cause) }
        }
        @if !periods.periods.is_empty() {
            @let active = summary.map_or(0, |it| it.leases - it.retired - it.disabled);
            (periods::section(view, job, periods, active))
        }
        @if work.total > 0 || view.link.key.is_some() { (unfinished(view, job, facts)) }
        @if facts.failing > 0 { (failing(view, job, facts)) }
        @match summary {
            Some(summary) => { (overview(page, summary, periods)) }
            None => { p.callout.plain { "It has no schedule and no unfinished work." } }
        }
    };
    Page { title: name(job), main, refresh: Refresh::Live(page.now) }
}

/// The pauses that stop the job, apart from the one under its name.
fn other_pauses(view: View<'_>, job: &str, facts: &Facts) -> Markup {
    let list = Link { health: Some(Health::Paused.to_string()), ..Link::leases(Some(job)) };
    let is_only_leases =
        facts.jobs.paused.is_none() && facts.jobs.jobs.iter().all(|it| it.pause.is_none());
    let has_more = facts.paused.as_ref().is_some_and(|page| page.next.is_some());
    html! {
        @if let Some(reason) = &facts.jobs.paused { (view.job_pause("", reason)) }
        @for report in facts.paused.iter().flat_map(|page| &page.leases) {
            @if let Some(reason) = report.lease.as_ref().and_then(|it| it.paused.as_ref()) {
                @let link = Link::lease(&report.name);
                @let title = html! { "Lease " a href=(link) { (name(&report.name)) } " is paused" };
                (view.pause(title, reason, link, "Resume lease"))
            }
        }
        @if is_only_leases && has_more { p { a href=(list) { "All paused leases" } } }
    }
}

/// The entry's cause, if it is of this kind.
fn cause(job: &JobStatus, kind: &str) -> Option<String> {
    job.cause.as_deref().filter(|cause| cause.starts_with(kind)).map(sentence)
}

/// Why the entry is overdue, unless that is a conflict or a rejection.
fn other_cause(job: &JobStatus) -> Option<String> {
    let has_own_callout = cause(job, "conflict").or_else(|| cause(job, "rejected")).is_some();
    cause(job, "").filter(|_| job.health.needs_operator() && !has_own_callout)
}

fn latest_failure(
    view: View<'_>,
    job: &str,
    failure: &Failure,
    page: &JobsPage,
    periods: &RecentPeriods,
) -> Markup {
    let Failure { lease, work_key, next_retry, .. } = failure;
    let is_delayed = next_retry.is_some_and(|time| time > page.now);
    html! {
        section.card #failure {
            header.row {
                h2 { "Latest failure, on " a href=(Link::lease(lease)) { (name(lease)) } }
                @if let Some(key) = work_key { code { (name(key)) } }
                .row.end {
                    @if is_delayed && is_continuous(periods) {
                        (view.button(Action::Trigger, lease, Some(job), None))
                    }
                }
            }
            p.callout.bad { (failure_text(failure, page.now)) }
        }
    }
}

fn unfinished(view: View<'_>, job: &str, facts: &Facts) -> Markup {
    let work = &facts.work;
    let selected = Link { key: view.link.key.clone(), ..Link::job(job) };
    let button = |action: Action, text: &str| view.action(action, selected.clone(), text);
    let retry = if facts.failing > 0 { "Retry with failing work" } else { "Retry" };
    let leases = Link { health: Some("unfinished".into()), ..Link::leases(Some(job)) };
    html! {
        section.card #unfinished {
            header.row {
                h2 { "Unfinished: " span.figure.bad { (count(work.total)) } }
                @if let Some(key) = &selected.key {
                    code { (name(key)) } a href=(Link::job(job)) { "All periods" }
                }
                .row.end {
                    @if work.total > 0 { a.tab href=(leases) { "By lease" } }
                    @if can_retry(work) { (button(Action::Retry, retry)) }
                    @if work.total > 0 { (button(Action::Dismiss, "Dismiss")) }
                }
            }
            (errors(work))
            (obstacles(work))
        }
    }
}

fn can_retry(work: &UnfinishedSummary) -> bool {
    let refused = work.obstacles.iter().filter(|(obstacle, _)| !obstacle.stores_retry());
    work.total > refused.map(|(_, units)| units).sum()
}

/// A retry starts unfinished work too, so this has a button only if there is none to start.
fn failing(view: View<'_>, job: &str, facts: &Facts) -> Markup {
    let selected = Link { key: view.link.key.clone(), ..Link::job(job) };
    html! {
        section.card #failing {
            header.row {
                h2 { "Required work that is failing: " span.figure.bad { (count(facts.failing)) } }
                @if !can_retry(&facts.work) {
                    .row.end { (view.action(Action::Retry, selected, "Retry")) }
                }
            }
        }
    }
}

fn is_continuous(periods: &RecentPeriods) -> bool {
    periods.schedule.as_deref() == Some(CONTINUOUS)
}

fn delay_text(periods: &RecentPeriods) -> Option<String> {
    let delays = periods.delays.as_ref().filter(|it| *it.end() > 0)?;
    let up_to = if delays.start() < delays.end() { "up to " } else { "" };
    Some(format!("delay {up_to}{}", delay::describe(*delays.end())))
}

fn oldest_work(page: &JobsPage, job: &JobSummary) -> Markup {
    html! {
        @if job.oldest_work_since.is_some() {
            (duration(page.oldest_work_age(job))) small { "without progress" }
        } @else if job.unfinished > 0 {
            span.muted { "only unfinished work" }
        } @else {
            span.muted { "none is due" }
        }
    }
}

fn overview(page: &JobsPage, job: &JobSummary, periods: &RecentPeriods) -> Markup {
    html! {
        section.card #facts aria-label="Job" {
            dl.facts {
                div #leases { dt { "Leases" } dd {
                    a href=(Link::leases(job.job.as_deref())) { (count(job.leases)) }
                    small { (jobs::health_on_leases(job)) }
                } }
                div { dt { "Schedule" } dd {
                    (periods.schedule.as_deref().unwrap_or("none"))
                    @if let Some(delay) = delay_text(periods) { " " (delay) }
                    @if periods.has_other_schedules { small { "and others" } }
                    @if job.retired > 0 { small { "retired on " (count(job.retired)) " leases" } }
                } }
                div { dt { "Last success" } dd { (last_success(job, page.now)) } }
                div { dt { "Next run" } dd { (jobs::next_run(page, job)) } }
                div #age { dt { "Oldest required work" } dd { (oldest_work(page, job)) } }
                div { dt { "Pending requests" } dd {
                    (count(job.requests))
                    @if let Some(time) = job.oldest_request {
                        small { "oldest " (relative(time, page.now)) }
                    }
                } }
            }
        }
    }
}
