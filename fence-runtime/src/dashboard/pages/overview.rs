//! All leases, the most urgent first.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, moment, name},
    widgets::{
        empty, health_badge, health_style, is_scheduled, job_problem, last_failure, next_run,
    },
};
use crate::{
    admin::{Counts, Health, LeaseReport, StatusPage},
    dashboard::link::{Action, Link},
};

/// How many of a lease's schedules its row lists.
const SCHEDULES: usize = 3;

pub(crate) fn page(view: View<'_>, counts: &Counts, status: &StatusPage) -> Page {
    let link = view.link;
    let filters = [
        (None, counts.total),
        (Some(Health::GivenUp), counts.given_up),
        (Some(Health::Overdue), counts.overdue),
        (Some(Health::Failing), counts.failing),
        (Some(Health::Paused), counts.paused),
        (Some(Health::Running), counts.running),
        (Some(Health::Ok), counts.ok),
    ];
    let selected = filters.iter().find(|it| it.0.map(Health::as_str) == link.health.as_deref());
    let total = selected.map_or(0, |it| it.1);
    let summary = format!("Showing {} of {}", status.leases.len(), count(total));
    let no_run = if status.has_schedules { "no schedule" } else { "unknown" };
    let main = html! {
        .row {
            h1 { "Jobs" }
            form.end role="search" {
                @if let Some(health) = &link.health {
                    input type="hidden" name="health" value=(health);
                }
                input #search type="search" name="search" value=[&link.search] maxlength="190"
                    placeholder="Search lease names" aria-label="Search lease names"
                    aria-keyshortcuts="/" autocomplete="off" spellcheck="false";
            }
        }
        nav.counts aria-label="Filter by status" {
            @for (health, number) in filters { (filter(link, health, number)) }
        }
        @if counts.unfinished > 0 {
            p.callout.bad #unfinished {
                b { "Unfinished: " (count(counts.unfinished)) ". " }
                "This required work was given up or missed. Rerun it, or close it with "
                code { "fence dismiss" } "."
            }
        }
        @if counts.with_retired_job > 0 {
            p.muted #retired { "Leases with a retired job: " (count(counts.with_retired_job)) }
        }
        @if !status.has_schedules {
            p.callout.plain {
                "This database has no schedule tables, so next runs and overdue jobs are unknown. "
                "Run " code { "fence migrate" } " to add them."
            }
        }
        section.card {
            @if !status.leases.is_empty() {
                table.list {
                    (view.table_head(&["Status", "Lease", "Holder", "Last success", "Next run"]))
                    tbody { @for report in &status.leases { (row(view, report, no_run)) } }
                }
                (view.pager(&summary, status.next.as_ref()))
            } @else if counts.total == 0 && link.search.as_ref().is_none_or(String::is_empty) {
                (empty("No jobs yet", html! { "A job appears once it is scheduled or has run." }))
            } @else {
                (empty("No lease matches", html! { a href="?" { "Show all" } }))
            }
        }
    };
    let title = match counts.attention() {
        0 => "Jobs".into(),
        number => format!("({}) Jobs", count(number)),
    };
    Page { title, main, refresh: Refresh::Live(status.now) }
}

fn filter(current: &Link, health: Option<Health>, number: u64) -> Markup {
    let (tone, text) = health.map_or(("", "All"), health_style);
    let link = Link { health: health.map(|it| it.to_string()), ..current.first_page() };
    html! {
        a.card href=(link) aria-current=[(link.health == current.health).then_some("true")] {
            (text) b class=(if number == 0 { "plain" } else { tone }) { (count(number)) }
        }
    }
}

/// `no_run` is the text for a lease without a next run.
fn row(view: View<'_>, report: &LeaseReport, no_run: &str) -> Markup {
    let (link, lease) = (Link::lease(&report.name), report.lease.as_ref());
    let held = lease.filter(|lease| lease.remaining.is_some());
    let paused = lease.and_then(|lease| lease.paused.as_ref());
    let next = report.jobs.iter().filter_map(next_run).min();
    let is_retired = !report.jobs.is_empty() && report.jobs.iter().all(|job| job.retired);
    let worst = report.jobs.iter().min_by_key(|job| job.health);
    let problem = worst.and_then(job_problem).or_else(|| last_failure(report));
    let tone = if report.health < Health::Paused { health_style(report.health).0 } else { "plain" };
    html! {
        tr id=(link) {
            td.state {
                @if report.health == Health::Ok && is_retired { span.badge.plain { "Retired" } }
                @else { (health_badge(report.health)) }
            }
            td {
                a.name href=(link) { (name(&report.name)) }
                @for job in report.jobs.iter().filter(|job| is_scheduled(job)).take(SCHEDULES) {
                    small { (name(&job.job)) " · " (job.schedule.as_deref().unwrap_or_default()) }
                }
                @if let Some(problem) = problem { p.note.short.(tone) { (problem) } }
                @if let Some(reason) = paused { p.note.short.held { "Paused: " (reason) } }
                @if let Some(progress) = held.and_then(|lease| lease.progress.as_ref()) {
                    p.note.short.busy { (progress) }
                }
            }
            td.wide data-label="Holder" {
                @if let Some(lease) = lease.filter(|lease| !lease.holder.is_empty()) {
                    .short.muted[held.is_none()] { (lease.holder) }
                    small { "token " (lease.fence_token) @if held.is_none() { ", ended" } }
                } @else {
                    span.muted { "none" }
                }
            }
            td data-label="Last success" {
                (moment(lease.and_then(|lease| lease.succeeded_at), report.now, "never"))
            }
            td data-label="Next run" {
                @if paused.is_some() { span.muted { "paused" } }
                @else { (moment(next, report.now, no_run)) }
            }
            td.action { (likely_action(view, report).unwrap_or_default()) }
        }
    }
}

fn likely_action(view: View<'_>, report: &LeaseReport) -> Option<Markup> {
    if report.lease.as_ref().is_some_and(|lease| lease.paused.is_some()) {
        return Some(view.button(Action::Resume, &report.name, None, None));
    }
    if let Some(button) = report.jobs.iter().find_map(|job| view.rerun_unfinished(report, job)) {
        return Some(button);
    }
    let job = report.jobs.iter().filter(|job| is_scheduled(job)).min_by_key(|job| job.health)?;
    // Unlike a rerun, a trigger does not repeat the work if the retry succeeds first.
    if job.next_retry.is_some() && job.given_up.is_none() {
        return Some(view.button(Action::Trigger, &report.name, Some(&job.job), None));
    }
    // An overdue job's latest key is that of the occurrence before the missing one.
    let key = job.given_up.as_deref().or(job.work_key.as_deref());
    let key = key.filter(|_| !job.running && job.health != Health::Overdue)?;
    Some(view.button(Action::Rerun, &report.name, Some(&job.job), Some(key)))
}
