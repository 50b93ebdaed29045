//! One job on all its leases.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, moment, name, relative},
    jobs, periods,
    widgets::{action_label, errors, tiles},
};
use crate::{
    admin::{Health, JobSummary, JobsPage, Obstacle, RecentPeriods, UnfinishedSummary},
    dashboard::link::{Action, Entries, Link},
};

pub(crate) fn page(
    view: View<'_>,
    job: &str,
    page: &JobsPage,
    periods: &RecentPeriods,
    work: &UnfinishedSummary,
) -> Page {
    let summary = page.jobs.first();
    let pause = summary.and_then(|it| it.pause.as_ref());
    let button = |action: Action| view.action(action, Link::job(job), action_label(action));
    let main = html! {
        .row {
            h1 { (name(job)) }
            @if let Some(summary) = summary { (jobs::badge(summary)) }
            .row.end {
                a.tab href=(Link { history: Some(Entries::All), ..Link::job(job) }) { "History" }
                @if summary.is_some_and(|it| it.late > 0) { (button(Action::Retire)) }
                @if summary.is_some_and(|it| it.running + it.failing > 0) {
                    (button(Action::Cancel))
                }
                span { (button(if pause.is_some() { Action::Resume } else { Action::Pause })) }
            }
        }
        @if let Some(reason) = pause { p.callout.held #pause { b { "Paused: " } (reason) } }
        @if let Some(reason) = &page.paused {
            p.callout.held #all { b { "Everything is paused: " } (reason) }
        }
        @if !periods.periods.is_empty() {
            (periods::section(view, job, periods, summary.map_or(0, |it| it.leases - it.retired)))
        }
        @if work.total > 0 || view.link.key.is_some() { (unfinished(view, job, work)) }
        @match summary {
            Some(summary) => { (facts(page, summary, periods)) }
            None => { p.callout.plain { "It has no schedule and no unfinished work." } }
        }
    };
    Page { title: name(job), main, refresh: Refresh::Live(page.now) }
}

fn unfinished(view: View<'_>, job: &str, work: &UnfinishedSummary) -> Markup {
    let selected = Link { key: view.link.key.clone(), ..Link::job(job) };
    let button = |action: Action| view.action(action, selected.clone(), action_label(action));
    let refused = [Obstacle::Once, Obstacle::Retired].map(|it| work.obstacles.get(&it));
    html! {
        section.card #unfinished {
            header.row {
                h2 { "Unfinished: " span.figure.bad { (count(work.total)) } }
                @if let Some(key) = &selected.key {
                    code { (name(key)) } a href=(Link::job(job)) { "All periods" }
                }
                .row.end {
                    @if work.total > refused.into_iter().flatten().sum() { (button(Action::Retry)) }
                    @if work.total > 0 { (button(Action::Dismiss)) }
                }
            }
            (errors(work))
        }
    }
}

fn facts(page: &JobsPage, job: &JobSummary, periods: &RecentPeriods) -> Markup {
    let of = |health: Health| match health {
        Health::Paused => job.with_pause,
        _ => job.count(health),
    };
    html! {
        (tiles(&Link::leases(job.job.as_deref()), false, job.leases, of))
        section.card #facts aria-label="Job" {
            dl.facts {
                div { dt { "Schedule" } dd {
                    (periods.schedule.as_deref().unwrap_or("none"))
                    @if periods.has_other_schedules { small { "and others" } }
                    @if job.retired > 0 { small { "retired on " (count(job.retired)) " leases" } }
                } }
                div { dt { "Last success" } dd { (moment(job.last_success, page.now, "none")) } }
                div { dt { "Next run" } dd { (jobs::next_run(page, job)) } }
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
