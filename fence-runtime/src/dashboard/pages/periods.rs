//! A chart with a bar for each recent period of a job. A full bar is all of its leases.

use maud::{Markup, html};

use super::{View, format::count};
use crate::{
    admin::{PeriodCounts, RecentPeriods},
    dashboard::link::Link,
};

const HEIGHT: u64 = 120;
/// A single lease among thousands must still be visible.
const LEAST_HEIGHT: u64 = 4;
/// The tone and the name of each part, from the top.
const PARTS: [(&str, &str); 5] = [
    ("bad", "unfinished"),
    ("warn", "failed"),
    ("held", "waiting"),
    ("busy", "running"),
    ("good", "done"),
];

pub(super) fn section(view: View<'_>, job: &str, recent: &RecentPeriods, leases: u64) -> Markup {
    let full = recent.periods.iter().map(PeriodCounts::with_waiting).fold(leases.max(1), u64::max);
    html! {
        section.card #periods {
            header.row {
                h2 { "Recent periods" }
                small #zone { "Times are in " (zone(recent)) }
                .row.end.legend {
                    @for (tone, text) in PARTS.into_iter().rev() { small.(tone) { (text) } }
                    small.none title="No success is recorded. Old records are pruned" {
                        "not done"
                    }
                }
            }
            ol.periods { @for period in &recent.periods { (bar(view, job, period, full)) } }
        }
    }
}

fn bar(view: View<'_>, job: &str, period: &PeriodCounts, full: u64) -> Markup {
    let PeriodCounts { work_key: key, done, running, failed, unfinished, waiting } = period;
    let counts = [*unfinished, *failed, *waiting, *running, *done];
    let heights = counts.map(|n| if n == 0 { 0 } else { (n * HEIGHT / full).max(LEAST_HEIGHT) });
    let parts = PARTS.iter().zip(counts).filter(|it| it.1 > 0);
    let parts = Vec::from_iter(parts.map(|((_, text), n)| format!("{} {text}", count(n))));
    let summary =
        format!("{key}: {}", if parts.is_empty() { "not done".into() } else { parts.join(", ") });
    let (stack, link) =
        (heights.iter().sum::<u64>(), Link { key: Some(key.clone()), ..Link::job(job) });
    let top = HEIGHT.saturating_sub(stack);
    html! {
        li id={ "period-" (key) } {
            a href=[(*unfinished > 0).then_some(&link)] title=(summary) aria-label=(summary)
                aria-current=[(view.link.key == link.key).then_some("true")] {
                b.figure.bad { @if *unfinished > 0 { (count(*unfinished)) } }
                svg viewBox={ "0 0 1 " (top + stack) } preserveAspectRatio="none" {
                    @for (at, (tone, _)) in PARTS.into_iter().enumerate() {
                        rect.(tone) y=(top + heights[..at].iter().sum::<u64>()) width="1"
                            height=(heights[at]) {}
                    }
                }
                small { (key.get(5..10).unwrap_or(key)) br; (time_of(key)) }
            }
        }
    }
}

/// The zone of the keys. The text of a `cron` schedule ends with it.
fn zone(recent: &RecentPeriods) -> &str {
    let cron = recent.schedule.as_deref().filter(|it| !it.starts_with("every"));
    cron.and_then(|it| it.rsplit(' ').next()).unwrap_or("UTC")
}

/// Without seconds that are zero.
fn time_of(key: &str) -> &str {
    let time = key.get(11..19).unwrap_or_default();
    time.strip_suffix(":00").unwrap_or(time)
}
