//! Parts that several pages share. A *tone* is a color class of the style sheet.

use std::time::SystemTime;

use maud::{Markup, html};

use super::{
    View,
    format::{label, name},
};
use crate::{
    admin::{Health, HistoryOutcome, JobStatus, LeaseReport},
    dashboard::link::{Action, Link},
    model::run_end::outcome::{LOST, SUCCEEDED},
};

pub(super) fn health_style(health: Health) -> (&'static str, &'static str) {
    match health {
        Health::GivenUp => ("bad", "Given up"),
        Health::Overdue => ("warn", "Overdue"),
        Health::Failing => ("bad", "Failing"),
        Health::Paused => ("held", "Paused"),
        Health::Running => ("busy", "Running"),
        Health::Ok => ("good", "OK"),
    }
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

pub(super) fn health_badge(health: Health) -> Markup {
    let (tone, text) = health_style(health);
    html! { span.badge.(tone) { (text) } }
}

pub(super) fn outcome_badge(outcome: HistoryOutcome) -> Markup {
    html! { span.badge.(outcome_style(outcome).0) { (label(outcome.as_str())) } }
}

pub(super) fn empty(title: &str, hint: Markup) -> Markup {
    html! { .empty { h2 { (title) } p.muted { (hint) } } }
}

pub(super) fn action_label(action: Action) -> &'static str {
    match action {
        Action::Pause => "Pause",
        Action::Resume => "Resume",
        Action::Trigger => "Run now",
        Action::Rerun => "Rerun",
        Action::Revoke => "Revoke",
        Action::Retire => "Retire",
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
        let link = Link { action: Some(action), job, key, ..Link::lease(lease) };
        html! { @if self.has_actions { a.button href=(link) { (action_label(action)) } } }
    }

    /// If this row is an unfinished period of a job that accepts reruns.
    pub(super) fn rerun_unfinished(self, report: &LeaseReport, row: &JobStatus) -> Option<Markup> {
        let has_schedule = report.jobs.iter().any(|job| job.job == row.job && is_scheduled(job));
        let key = row.given_up.as_deref().filter(|_| has_schedule && is_unfinished_period(row))?;
        Some(self.button(Action::Rerun, &report.name, Some(&row.job), Some(key)))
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
        let next = next.map(|next| Link { after: Some(next.clone()), ..self.link.first_page() });
        html! {
            footer.row {
                small { (summary) " · Times are in UTC" }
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
    job.schedule.is_some() && !job.retired
}

pub(super) fn is_unfinished_period(row: &JobStatus) -> bool {
    row.cause.as_ref().is_some_and(|cause| cause.starts_with("unfinished"))
}

/// When the job's next occurrence or retry is due.
pub(super) fn next_run(job: &JobStatus) -> Option<SystemTime> {
    job.next_run.into_iter().chain(job.next_retry.filter(|_| !job.running)).min()
}

/// Why the job needs attention.
pub(super) fn job_problem(job: &JobStatus) -> Option<String> {
    let limit = job.max_attempts.map(|limit| format!(" of {limit}")).unwrap_or_default();
    match (&job.last_error, &job.given_up) {
        _ if job.retired => None,
        (error, _) if job.cause.is_some() => {
            let error = error.as_deref().filter(|_| job.attempts > 0).map(explain);
            let error = error.map(|it| format!(". Attempt {}{limit} {it}", job.attempts));
            Some(sentence(job.cause.as_ref()?) + &error.unwrap_or_default())
        }
        (Some(outcome), _) if job.attempts > 0 && outcome != "retired" => {
            Some(format!("Attempt {}{limit} {}", job.attempts, explain(outcome)))
        }
        (_, Some(key)) => Some(format!("Gave up on {}", name(key))),
        _ if job.backlog > 0 => Some(format!("Earlier occurrences to retry: {}", job.backlog)),
        _ => None,
    }
}

/// How the lease's latest run ended, unless it succeeded or was dismissed.
pub(super) fn last_failure(report: &LeaseReport) -> Option<String> {
    let outcome = report.lease.as_ref()?.outcome.as_deref()?;
    (!matches!(outcome, SUCCEEDED | "retired")).then(|| format!("Last run {}", explain(outcome)))
}

fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

fn explain(outcome: &str) -> &str {
    if outcome == LOST { "lost: its lease expired" } else { outcome }
}
