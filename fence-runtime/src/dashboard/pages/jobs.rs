//! A row for each job, the most urgent first.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, last_success, moment, name},
    widgets::{failure_text, health_badge, health_tone, running_badge},
};
use crate::{
    admin::{Health, JobSummary, JobsPage},
    dashboard::link::{Action, Link},
};

pub(crate) fn page(view: View<'_>, page: &JobsPage) -> Page {
    let all = Link::pause_of("");
    let main = html! {
        .row { h1 { "Jobs" } (view.search()) }
        @if let Some(reason) = &page.paused { (view.job_pause("", reason)) }
        (table(view, page))
        .row {
            small { "Times are in UTC" }
            .end {
                @if page.paused.is_none() { (view.action(Action::Pause, all, "Pause all")) }
            }
        }
    };
    let title = match page.jobs.iter().filter(|job| job.health.needs_attention()).count() {
        0 => "Jobs".into(),
        number => format!("({}) Jobs", count(number as u64)),
    };
    Page { title, main, refresh: Refresh::Live(page.now) }
}

pub(super) fn table(view: View<'_>, page: &JobsPage) -> Markup {
    let columns = ["Status", "Job", "Leases", "Unfinished", "Last success", "Next run"];
    html! {
        section.card #jobs {
            table.list {
                (view.table_head(&columns))
                tbody { @for job in &page.jobs { (row(view, page, job)) } }
            }
        }
    }
}

pub(super) fn badge(job: &JobSummary) -> Markup {
    if job.is_retired() && job.health == Health::Ok {
        return html! { span.badge.plain { "Retired" } };
    }
    if job.is_disabled() && job.health == Health::Ok {
        return html! { span.badge.plain { "Disabled" } };
    }
    html! {
        (health_badge(job.health, job.health.word(job.unfinished)))
        (running_badge(job.health != Health::Running && job.with_run > 0))
    }
}

pub(super) fn next_run(page: &JobsPage, job: &JobSummary) -> Markup {
    match job.leases > 0 && job.with_pause == job.leases {
        true => html! { span.muted { "paused" } },
        false => moment(job.next_run, page.now, "none"),
    }
}

/// `2 unfinished, 5 ok`.
pub(super) fn health_on_leases(job: &JobSummary) -> String {
    let parts = job.parts().into_iter().filter(|it| it.leases > 0);
    let parts = Vec::from_iter(parts.map(|it| format!("{} {}", count(it.leases), it.word)));
    [vec![parts.join(", ")], job.totals()].concat().join("; ")
}

fn row(view: View<'_>, page: &JobsPage, job: &JobSummary) -> Markup {
    let link = job.job.as_deref().map_or_else(|| Link::leases(None), Link::job);
    let mut parts = job.parts();
    parts.retain(|it| it.leases > 0);
    // A single lease among thousands must still be visible.
    let widths =
        Vec::from_iter(parts.iter().map(|it| (it.leases * 100 / job.leases.max(1)).max(3)));
    html! {
        tr id=(link) {
            td.state { (badge(job)) }
            td {
                a.name href=(link) { (name(job.job.as_deref().unwrap_or("Without a schedule"))) }
                @if job.conflicts > 0 { p.note.warn { "Conflict: two names are in use" } }
                @if let Some(failure) = &job.latest_failure {
                    p.note.bad { (failure_text(failure, page.now)) }
                }
                @if let Some(reason) = &job.pause { p.note.short.held { "Paused: " (reason) } }
                @if job.requests > 0 { p.note.busy { "Pending requests: " (count(job.requests)) } }
            }
            td.wide data-label="Leases" {
                svg.share viewBox={ "0 0 " (widths.iter().sum::<u64>().max(1)) " 1" }
                    preserveAspectRatio="none" aria-hidden="true" {
                    @for (at, part) in parts.iter().enumerate() {
                        rect.(health_tone(part.health)) x=(widths[..at].iter().sum::<u64>())
                            width=(widths[at]) height="1" {}
                    }
                }
                small { (health_on_leases(job)) }
            }
            td data-label="Unfinished" {
                @if job.unfinished > 0 { b.figure.bad { (count(job.unfinished)) } }
                @else { span.muted { "0" } }
            }
            td data-label="Last success" { (last_success(job, page.now)) }
            td data-label="Next run" { (next_run(page, job)) }
            td.action {
                @if job.pause.is_some() { (view.action(Action::Resume, link, "Resume")) }
            }
        }
    }
}
