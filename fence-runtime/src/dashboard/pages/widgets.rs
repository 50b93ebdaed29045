//! Parts that several pages share. A *tone* is a color class of the style sheet.

use std::time::SystemTime;

use maud::{Markup, html};

use super::{
    View,
    format::{count, label, moment, name, relative},
};
use crate::{
    admin::{
        Failure, Health, HistoryOutcome, JobStatus, LeaseReport, Obstacle, UnfinishedSummary,
        WorkAction,
    },
    base::{
        model::run_end::outcome::{LOST, SUCCEEDED},
        text::sentence,
    },
    dashboard::link::{Action, Link},
};

pub(super) fn health_tone(health: Health) -> &'static str {
    match health {
        Health::GivenUp | Health::Failing => "bad",
        Health::Overdue => "warn",
        Health::Paused => "held",
        Health::Running => "busy",
        Health::Ok => "good",
    }
}

/// A [word](Health::word) at the start of a line.
pub(super) fn health_label(word: &str) -> String {
    if word == Health::Ok.as_str() { "OK".to_owned() } else { sentence(word) }
}

/// The tone, and a symbol for readers who cannot tell the colors apart.
pub(super) fn outcome_style(outcome: HistoryOutcome) -> (&'static str, &'static str) {
    use HistoryOutcome::*;
    match outcome {
        Running => ("busy", "…"),
        Succeeded => ("good", "✓"),
        Failed | Panicked | GivenUp => ("bad", "✗"),
        Lost | Unknown => ("warn", outcome.as_str()),
        _ if outcome.is_action() => ("held", outcome.as_str()),
        _ => ("plain", outcome.as_str()),
    }
}

pub(super) fn health_badge(health: Health, word: &str) -> Markup {
    html! { span.badge.(health_tone(health)) { (health_label(word)) } }
}

/// Follows the badge of a more urgent health.
pub(super) fn running_badge(is_running: bool) -> Markup {
    html! { @if is_running { " " (health_badge(Health::Running, Health::Running.as_str())) } }
}

pub(super) fn outcome_badge(outcome: HistoryOutcome) -> Markup {
    html! { span.badge.(outcome_style(outcome).0) { (label(outcome.as_str())) } }
}

pub(super) fn empty(title: &str, hint: Markup) -> Markup {
    html! { .empty { h2 { (title) } p.muted { (hint) } } }
}

/// When a job starts next.
pub(super) fn next_start(
    time: Option<SystemTime>,
    is_paused: bool,
    now: SystemTime,
    otherwise: &str,
) -> Markup {
    moment(time, now, if is_paused { "paused" } else { otherwise })
}

/// The commonest errors, and what would stop a retry.
pub(super) fn errors(work: &UnfinishedSummary) -> Markup {
    let shown = &work.errors[..work.errors.len().min(5)];
    let rest: u64 = work.errors[shown.len()..].iter().map(|it| it.count).sum();
    let ungrouped = work.total.saturating_sub(work.errors.iter().map(|it| it.count).sum());
    html! {
        ul.errors {
            @for group in shown {
                li {
                    b { (count(group.count)) }
                    span {
                        (group.error.as_deref().unwrap_or("not attempted"))
                        small {
                            (label(group.cause.as_str()))
                            @if group.varies { " · one of several similar errors" }
                        }
                    }
                }
            }
            @if rest > 0 { li { b { (count(rest)) } span.muted { "others" } } }
            @if ungrouped > 0 {
                li { b { (count(ungrouped)) } span.muted { "more, perhaps with these errors" } }
            }
        }
    }
}

/// Why a retry would not start some of the work.
pub(super) fn obstacles(work: &UnfinishedSummary) -> Markup {
    html! {
        @for (obstacle, units) in &work.obstacles {
            p.callout.warn { b { (count(*units)) } " " (obstacle.advice()) "." }
        }
    }
}

pub(super) fn action_label(action: Action) -> &'static str {
    match action {
        Action::Pause => "Pause",
        Action::Resume => "Resume",
        Action::Trigger => "Run now",
        Action::Rerun => "Rerun",
        Action::Revoke => "Revoke",
        Action::Retire => "Retire",
        Action::Retry => "Retry",
        Action::Dismiss => "Dismiss",
        Action::Cancel => "Cancel work",
    }
}

impl View<'_> {
    /// A link to the action's confirmation, unless the dashboard is read-only.
    pub(super) fn button(
        self,
        action: Action,
        lease: &str,
        job: Option<&str>,
        key: Option<&str>,
    ) -> Markup {
        let (job, key) = (job.map(str::to_owned), key.map(str::to_owned));
        self.action(action, Link { job, key, ..Link::lease(lease) }, action_label(action))
    }

    pub(super) fn action(self, action: Action, subject: Link, text: &str) -> Markup {
        let link = Link { action: Some(action), ..subject };
        html! { @if self.has_actions { a.button href=(link) { (text) } } }
    }

    /// The action that makes up for this row's failure, if a scheduler can run it.
    pub(super) fn repair(self, report: &LeaseReport, row: &JobStatus) -> Option<Markup> {
        let (action, key) = match row.given_up.as_deref() {
            _ if row.obstacle.is_some_and(|it| it != Obstacle::Paused) => return None,
            _ if row.schedule.is_none() && row.actions.contains(&WorkAction::Retry) => {
                (Action::Retry, Some(row.work_key.as_deref()?))
            }
            // That of required work has a row of its own.
            Some(key) if is_scheduled(row) && !row.running => {
                let is_listed = |it: &JobStatus| it.job == row.job && is_unfinished_period(it);
                (Action::Rerun, Some((!report.jobs.iter().any(is_listed)).then_some(key)?))
            }
            _ => return None,
        };
        Some(self.button(action, &report.name, Some(&row.job), key))
    }

    /// A pause with its reason, and the button that ends it.
    pub(super) fn pause(self, title: Markup, reason: &str, subject: Link, button: &str) -> Markup {
        html! {
            .callout.held.row {
                span { b { (title) ": " } (reason) }
                .end { (self.action(Action::Resume, subject, button)) }
            }
        }
    }

    /// The same for the pause of a job, or with an empty name of everything.
    pub(super) fn job_pause(self, job: &str, reason: &str) -> Markup {
        let subject = Link::pause_of(job);
        if job.is_empty() {
            return self.pause(html! { "Everything is paused" }, reason, subject, "Resume all");
        }
        let title = html! { "Job " a href=(subject) { (name(job)) } " is paused" };
        self.pause(title, reason, subject, "Resume job")
    }

    pub(super) fn search(self) -> Markup {
        let Link { health, job, search, .. } = self.link;
        html! {
            form.end role="search" {
                @for (name, value) in [("health", health), ("job", job)] {
                    @if let Some(value) = value { input type="hidden" name=(name) value=(value); }
                }
                input #search type="search" name="search" value=[search] maxlength="190"
                    placeholder="Search jobs and leases" aria-label="Search jobs and leases"
                    aria-keyshortcuts="/" autocomplete="off" spellcheck="false";
            }
        }
    }

    pub(super) fn table_head(self, columns: &[&str]) -> Markup {
        html! {
            thead { tr {
                @for column in columns { th scope="col" { (column) } }
                th scope="col" { @if self.has_actions { span.unseen { "Actions" } } }
            } }
        }
    }

    pub(super) fn pager(self, summary: &str, next: Option<&String>) -> Markup {
        let next = next.map(|next| self.link.next_page(next));
        html! {
            footer.row {
                small {
                    @if next.is_some() || self.link.after.is_some() {
                        "Page " (self.link.page_number()) " · "
                    }
                    (summary) " · Times are in UTC"
                }
                .row.end {
                    @if self.link.after.is_some() {
                        a.button href=(self.link.first_page()) { "First page" }
                    }
                    @if let Some(next) = next { a.button rel="next" href=(next) { "Next page" } }
                }
            }
        }
    }
}

/// Whether the job accepts triggers and reruns.
pub(super) fn is_scheduled(job: &JobStatus) -> bool {
    job.schedule.is_some() && !job.retired && !job.disabled
}

/// The attempt that has failed last, and when the job runs again.
pub(super) fn failure_text(failure: &Failure, now: SystemTime) -> String {
    let text = sentence(&failure.to_string());
    match failure.next_run {
        Some(time) if time < now => format!("{text} · next run due {}", relative(time, now)),
        Some(time) => format!("{text} · next run {}", relative(time, now)),
        None => text,
    }
}

pub(super) fn is_unfinished_period(row: &JobStatus) -> bool {
    row.cause.as_ref().is_some_and(|cause| cause.starts_with("unfinished"))
}

/// Why the job needs attention.
pub(super) fn job_problem(job: &JobStatus) -> Option<String> {
    let limit = job.max_attempts.map(|limit| format!(" of {limit}")).unwrap_or_default();
    match (&job.last_error, &job.given_up) {
        _ if job.retired || job.disabled => None,
        (error, _) if job.cause.is_some() => {
            let error = error.as_deref().filter(|_| job.attempts > 0).map(explain);
            let error = error.map(|it| format!(". Attempt {}{limit} {it}", job.attempts));
            let given_up = job.given_up.as_ref().map(|key| format!(". Gave up on {}", name(key)));
            Some(sentence(job.cause.as_ref()?) + &error.or(given_up).unwrap_or_default())
        }
        (Some(outcome), _) if job.attempts > 0 && outcome != "retired" => {
            Some(format!("Attempt {}{limit} {}", job.attempts, explain(outcome)))
        }
        (_, Some(key)) => Some(format!("Gave up on {}", name(key))),
        _ if job.backlog > 0 => Some(format!("Earlier occurrences to retry: {}", job.backlog)),
        _ => None,
    }
}

/// How the lease's latest run ended, unless it succeeded, and what has become of its work.
pub(super) fn last_failure(report: &LeaseReport) -> Option<String> {
    let outcome = report.lease.as_ref()?.outcome.as_deref()?;
    let failure = (!matches!(outcome, SUCCEEDED | "retired" | "postponed"))
        .then(|| format!("Last run {}", explain(outcome)));
    let parts = report.closed_work.clone().into_iter().chain(failure);
    parts.reduce(|closed, failure| format!("{closed}. {failure}"))
}

fn explain(outcome: &str) -> &str {
    if outcome == LOST { "lost: its lease expired" } else { outcome }
}
