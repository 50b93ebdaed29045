//! A chart with a row for each holder and a column for each run. The columns are evenly spaced: on
//! a time axis, a nightly run of a few seconds would be invisible.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};

use super::{
    format::{duration, utc},
    widgets::outcome_style,
};
use crate::admin::{HistoryEntry, HistoryOutcome, bounded_history::BoundedHistory};

const MOST_RUNS: usize = 14;
const BAR_HEIGHT: f64 = 28.0;

pub(super) struct Run<'a> {
    pub(super) token: i64,
    /// The run before this one, if it did not release the lease itself.
    pub(super) taken_from: Option<&'a HistoryEntry>,
    entry: &'a HistoryEntry,
    length: Option<Duration>,
}

/// The runs in a page of one lease's history, oldest first.
pub(super) fn runs(BoundedHistory { page, earlier_run, .. }: &BoundedHistory) -> Vec<Run<'_>> {
    use HistoryOutcome::{Lost, Revoked, Superseded};
    let mut previous = earlier_run.as_ref();
    let runs = page.entries.iter().rev().filter_map(|entry| {
        let token = entry.fence_token?;
        let taken_from =
            previous.replace(entry).filter(|it| matches!(it.outcome, Lost | Revoked | Superseded));
        Some(Run { token, taken_from, entry, length: length(entry, page.now) })
    });
    runs.collect()
}

/// How long a run has held its lease, if that is known.
pub(super) fn length(entry: &HistoryEntry, now: SystemTime) -> Option<Duration> {
    let end = if entry.outcome == HistoryOutcome::Running { now } else { entry.ended_at? };
    end.duration_since(entry.started_at).ok()
}

pub(super) fn section(runs: &[Run<'_>]) -> Markup {
    let runs = &runs[runs.len().saturating_sub(MOST_RUNS)..];
    let mut holders: Vec<_> = runs.iter().map(|run| &run.entry.holder).collect();
    holders.sort_unstable();
    holders.dedup();
    let longest = runs.iter().filter_map(|run| run.length).max().unwrap_or_default();
    let cells = |cell: &dyn Fn(&Run<'_>) -> Markup| {
        html! { @for run in runs { td.takeover[run.taken_from.is_some()] { (cell(run)) } } }
    };
    html! {
        section.card #timeline {
            header.row { h2 { "Timeline" } small { "Runs by holder, with their fencing tokens" } }
            .timeline { table {
                tr { th scope="row" { "Duration" } (cells(&|run| bar(run, longest))) }
                @for holder in holders {
                    tr.lane {
                        th scope="row" { div title=(holder) { (holder) } }
                        (cells(&|run| html! { @if run.entry.holder == *holder { (chip(run)) } }))
                    }
                }
                tr.axis { th scope="row" { "Started" } (cells(&start)) }
            } }
        }
    }
}

fn bar(run: &Run<'_>, longest: Duration) -> Markup {
    let share = run.length.unwrap_or_default().div_duration_f64(longest);
    // `max` also replaces the NaN of 0 / 0.
    let height = (share * BAR_HEIGHT).round().max(2.0);
    html! {
        svg.(outcome_style(run.entry.outcome).0) width="20" height=(BAR_HEIGHT) aria-hidden="true" {
            rect y=(BAR_HEIGHT - height) width="20" height=(height) rx="2" {}
        }
        small { (run.length.map_or_else(|| "unknown".into(), duration)) }
    }
}

fn chip(Run { token, entry, .. }: &Run<'_>) -> Markup {
    let (tone, symbol) = outcome_style(entry.outcome);
    let summary = format!("Token {token}: {}", entry.outcome);
    html! {
        a.run.(tone) id={ "token-" (token) } href={ "#run-" (token) } aria-label=(summary)
            title=(entry.detail.as_ref().unwrap_or(&summary)) { (token) " " (symbol) }
    }
}

fn start(run: &Run<'_>) -> Markup {
    html! {
        small { (utc(run.entry.started_at, "%a %-d")) br; (utc(run.entry.started_at, "%H:%M")) }
        @if run.taken_from.is_some() { b { "takeover" } }
    }
}
