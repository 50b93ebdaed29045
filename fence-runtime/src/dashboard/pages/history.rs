//! The list of runs, skips and actions, of one lease or of all.

use std::time::SystemTime;

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{duration, name, relative, utc},
    timeline::{Run, length},
    widgets::{empty, is_scheduled, outcome_badge, outcome_style},
};
use crate::{
    admin::{HistoryEntry, HistoryOutcome, LeaseReport, Obstacle, bounded_history::BoundedHistory},
    base::model::pauses::RULE,
    dashboard::link::{Action, Entries, Link},
};

pub(crate) fn page(view: View<'_>, history: &BoundedHistory) -> Page {
    let main = html! {
        h1 {
            "History"
            @if let Some(job) = &view.link.job { " of " a href=(Link::job(job)) { (name(job)) } }
        }
        (section(view, history, None, &[]))
    };
    Page { title: "History".into(), main, refresh: Refresh::Live(history.page.now) }
}

pub(super) fn section(
    view: View<'_>,
    history: &BoundedHistory,
    report: Option<&LeaseReport>,
    runs: &[Run<'_>],
) -> Markup {
    let is_filtered = view.link.history == Some(Entries::Failures) || view.link.day().is_some();
    html! {
        section.card #history {
            header.row { h2 { "Runs and actions" } (filters(view.link)) }
            (limits(history))
            @match history {
                BoundedHistory { page, stopped_at: Some(_), .. } if page.entries.is_empty() => {
                    (view.pager("No match so far", page.next.as_ref()))
                }
                BoundedHistory { page, .. } if page.entries.is_empty() && is_filtered => {
                    @let all = Link { history: Some(Entries::All), ..view.link.subject() };
                    (empty("No entries match", html! { a href=(all) { "Show all" } }))
                }
                BoundedHistory { page, .. } if page.entries.is_empty() => {
                    (empty("No entries", html! {
                        "Runs are recorded only by a fence that is built with "
                        code { ".history(retention)" } "."
                    }))
                }
                BoundedHistory { page, .. } => {
                    table.list {
                        (view.table_head(&["Outcome", "Work", "Started", "Duration", "By"]))
                        tbody {
                            @for entry in &page.entries {
                                (row(view, entry, page.now, report, runs))
                            }
                        }
                    }
                    (view.pager("Newest first", page.next.as_ref()))
                }
            }
        }
    }
}

/// Says which entries the page has not examined.
fn limits(history: &BoundedHistory) -> Markup {
    html! {
        @if let Some(time) = history.stopped_at {
            p.callout.plain #stopped {
                "This page has searched back to " (utc(time, "%a %-d %b, %T")) ". "
                "The next page searches older entries."
            }
        }
        @if let Some(time) = history.narrowed_at {
            p.callout.plain #narrowed {
                "Before " (utc(time, "%a %-d %b, %T")) ", this list has only the leases on which "
                "the job has a schedule. " code { "fence history --job" } " searches all leases."
            }
        }
    }
}

fn filters(link: &Link) -> Markup {
    let selected = link.history.unwrap_or(Entries::All);
    html! {
        form.row.end {
            @for (entries, text) in [(Entries::All, "All"), (Entries::Failures, "Failures")] {
                @let target = Link { history: Some(entries), ..link.first_page() };
                a.tab href=(target) aria-current=[(entries == selected).then_some("true")] {
                    (text)
                }
                @if entries == selected {
                    input type="hidden" name="history" value=(text.to_lowercase());
                }
            }
            @if let Some(lease) = &link.lease { input type="hidden" name="lease" value=(lease); }
            @if let Some(job) = &link.job { input type="hidden" name="job" value=(job); }
            input #search type="date" name="day" value=[&link.day] max="9998-12-31"
                aria-label="Only this day, in UTC";
        }
    }
}

fn row(
    view: View<'_>,
    entry: &HistoryEntry,
    now: SystemTime,
    report: Option<&LeaseReport>,
    runs: &[Run<'_>],
) -> Markup {
    let (link, subject) = match entry.lease.strip_prefix(RULE) {
        Some("") => (Link::default(), "All jobs"),
        Some(job) => (Link::job(job), job),
        None => (Link::lease(&entry.lease), entry.lease.as_str()),
    };
    let started = utc(entry.started_at, "%FT%T%.3fZ");
    // The script matches rows by ID, and the timeline links to them.
    let id = match (report, entry.fence_token) {
        (Some(_), Some(token)) => format!("run-{token}"),
        _ => format!("{started}-{}{}", entry.outcome, link.url()),
    };
    let run = runs.iter().find(|run| Some(run.token) == entry.fence_token);
    let about = [
        entry.job.as_deref().filter(|_| !entry.lease.starts_with(RULE)).map(name),
        entry.attempt.filter(|attempt| *attempt > 1).map(|attempt| format!("attempt {attempt}")),
        entry.fence_token.and(entry.request_id.as_ref()).map(|_| "requested run".to_owned()),
    ];
    html! {
        tr id=(id) {
            td.state { (outcome_badge(entry.outcome)) }
            td {
                @if report.is_none_or(|it| it.name != entry.lease) {
                    div { a.name href=(link) { (name(subject)) } }
                }
                @if let Some(key) = &entry.work_key { code { (name(key)) } }
                small { (about.into_iter().flatten().collect::<Vec<_>>().join(" · ")) }
                @if let Some(old) = run.and_then(|run| run.taken_from) {
                    p.note.warn { "Took over from " (old.holder) ", whose run was " (old.outcome) }
                }
                @if let Some(detail) = &entry.detail {
                    p.note.(outcome_style(entry.outcome).0) { (detail) }
                } @else if entry.outcome == HistoryOutcome::Lost {
                    p.note.warn { "The lease expired before the run reported a result" }
                }
            }
            td data-label="Started" {
                time datetime=(started) title=(started) {
                    (utc(entry.started_at, "%a %-d %b, %T"))
                    small { (relative(entry.started_at, now)) }
                }
            }
            td data-label="Duration" {
                @if entry.fence_token.is_some() {
                    (length(entry, now).map_or_else(|| "unknown".into(), duration))
                }
            }
            td.wide data-label="By" {
                (entry.holder)
                @if let Some(token) = entry.fence_token { small { "token " (token) } }
            }
            td.action {
                @if report.is_some_and(|report| can_rerun(entry, report)) {
                    @let (job, key) = (entry.job.as_deref(), entry.work_key.as_deref());
                    (view.button(Action::Rerun, &entry.lease, job, key))
                }
            }
        }
    }
}

fn can_rerun(entry: &HistoryEntry, report: &LeaseReport) -> bool {
    !entry.outcome.is_action()
        && entry.outcome != HistoryOutcome::Running
        && entry.work_key.as_ref().is_some_and(|key| !key.starts_with("request/"))
        && report.jobs.iter().any(|job| {
            let is_running = job.running && job.work_key == entry.work_key;
            is_scheduled(job)
                && !is_running
                && job.obstacle.is_none_or(|it| it == Obstacle::Paused)
                && Some(&job.job) == entry.job.as_ref()
        })
}
