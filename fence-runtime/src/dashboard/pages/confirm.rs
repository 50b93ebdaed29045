//! The form that explains an action and takes its reason.

use maud::{Markup, html};

use super::{
    Page, Refresh, View,
    format::{count, name, utc},
    widgets::{action_label, errors, obstacles},
};
use crate::{
    admin::{
        HistoryEntry, JobSummary, LeaseReport, Obstacle, OpenWork, PastOccurrence, UnfinishedCause,
        UnfinishedSummary, shown::Shown,
    },
    base::{error::Error, limits::LONGEST_NOTE},
    dashboard::link::{Action, Link},
};

/// How many units of work a cancellation names.
const UNITS_NAMED: usize = 5;

/// What the operator must know to decide.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) lease: Option<LeaseReport>,
    pub(crate) job: Option<JobSummary>,
    pub(crate) occurrence: Option<Result<PastOccurrence, Error>>,
    pub(crate) earlier_rerun: Option<HistoryEntry>,
    pub(crate) work: Option<UnfinishedSummary>,
    /// How an operator has closed that work: `cancelled` or `dismissed`.
    pub(crate) closed: Option<&'static str>,
    /// What has become of the work with the link's key, if the action does not select it.
    pub(crate) advice: Option<String>,
    /// The work that is waiting or running.
    pub(crate) open: Option<Vec<OpenWork>>,
    /// The reason of the pause.
    pub(crate) pause: Option<String>,
    /// The names under which that work would run, other than the one in the link.
    pub(crate) later_names: Vec<String>,
}

pub(crate) fn page(view: View<'_>, action: Action, facts: &Facts, shown: &Shown) -> Page {
    let (link, report) = (view.link, facts.lease.as_ref());
    let (question, effect) = describe(action, link);
    let is_request = matches!(action, Action::Trigger | Action::Rerun);
    let is_risky =
        matches!(action, Action::Rerun | Action::Revoke | Action::Dismiss | Action::Cancel);
    let units = facts.work.as_ref().map(|work| work.total);
    let units = units.or(facts.open.as_ref().map(|open| open.len() as u64));
    let is_empty = units == Some(0);
    let main = html! {
        form.card.confirm method="post" action=(link) {
            h1 { (question) }
            input type="hidden" name="shown" value=(shown);
            input type="hidden" name="count" value=(units.unwrap_or(0));
            (subject(link, action, facts))
            @if let Some(work) = &facts.work {
                (errors(work))
                @if action == Action::Retry { (obstacles(work)) }
            }
            @if is_empty {
                p.callout.plain {
                    "No work is selected. "
                    @if let Some(advice) = &facts.advice { (advice) } @else {
                        "It may have been resolved meanwhile."
                        @if link.key.is_some() { " Otherwise check the key, which must be whole." }
                    }
                }
            } @else {
                p.callout.(if is_risky { "warn" } else { "plain" }) { (effect) }
            }
            @if action == Action::Retry && facts.work.as_ref().is_some_and(is_from_absence) {
                p.callout.bad {
                    "The job was retired. If it had moved, another lease may have run this period, "
                    "and a retry repeats it."
                }
            }
            @if let Some(closed) = facts.closed {
                p.callout.bad {
                    b { "An operator has " (closed) " this work." }
                    " A retry starts it again. The history shows the reason."
                }
            }
            @for job in &facts.later_names {
                p.callout.warn {
                    "The job that will run is " b { (name(job)) } ", which has replaced this one."
                }
            }
            @match &facts.occurrence {
                Some(Ok(found)) if found.has_succeeded => {
                    p.callout.bad { b { "It has already succeeded." } }
                }
                Some(Err(error)) => { p.callout.bad { (error) } }
                _ => {}
            }
            @if let Some(entry) = &facts.earlier_rerun {
                p.callout.bad {
                    b { "A rerun was already requested" } " by " (entry.holder) " at "
                    (utc(entry.started_at, "%F %T UTC")) ". The history shows what became of it."
                }
            }
            @if let Some(report) = report.filter(|_| is_request) {
                @if report.has_pause() {
                    p.callout.held { "The lease is paused, so the run waits until it is resumed." }
                }
                @if report.jobs.iter().any(|job| !job.requests.is_empty()) {
                    p.callout.busy { "This lease already has a pending request." }
                }
            }
            label {
                span { "Reason " span.muted { "(optional, kept in the history)" } }
                input name="reason" maxlength=(LONGEST_NOTE) autocomplete="off" autofocus;
            }
            .row {
                button.button.bad[is_risky] disabled[is_empty] { (action_label(action)) }
                a.button href=(link.subject()) {
                    @if action == Action::Cancel { "Back" } @else { "Cancel" }
                }
            }
        }
    };
    Page { title: question.into(), main, refresh: Refresh::Never }
}

fn is_from_absence(work: &UnfinishedSummary) -> bool {
    let is_skipped = work.obstacles.contains_key(&Obstacle::NeedsKey);
    !is_skipped && work.errors.iter().any(|it| it.cause == UnfinishedCause::WhileRetired)
}

/// What the action is about.
fn subject(link: &Link, action: Action, facts: &Facts) -> Markup {
    let occurrence = facts.occurrence.as_ref().and_then(|it| it.as_ref().ok());
    let revoked = facts.lease.iter().flat_map(|it| &it.lease).find(|_| action == Action::Revoke);
    let counts_work = facts.work.is_some() || facts.open.is_some();
    html! {
        dl {
            @if let Some(lease) = &link.lease { dt { "Lease" } dd { (name(lease)) } }
            @else if facts.work.is_some() { dt { "Leases" } dd { "all of this job" } }
            @if let Some(job) = &link.job { dt { "Job" } dd { (name(job)) } }
            @if let Some(job) = facts.job.as_ref().filter(|_| !counts_work) {
                dt { "Leases" } dd { (count(job.leases - job.retired)) }
            }
            @if let Some(key) = occurrence.map(|it| &it.work_key).or(link.key.as_ref()) {
                dt { "Work key" }
                dd { (name(key)) }
            }
            @if let Some(it) = occurrence {
                dt { "Period" }
                dd { (utc(it.period_start, "%F %T")) " to " (utc(it.period_end, "%F %T UTC")) }
                dt { "Last outcome" } dd { (it.last_outcome) }
            }
            @if let Some(reason) = &facts.pause { dt { "Paused" } dd { (reason) } }
            @if let Some(lease) = revoked {
                dt { "Holder" } dd { (lease.holder) ", token " (lease.fence_token) }
            }
            @if let Some(open) = &facts.open {
                dt { "Running" } dd { (count(open.iter().filter(|it| it.running).count() as u64)) }
                dt { "Units of work" }
                dd {
                    (count(open.len() as u64))
                    @if link.lease.is_none() || link.key.is_none() {
                        @for unit in open.iter().take(UNITS_NAMED) {
                            small { (name(&unit.work_key)) " on " (name(&unit.lease)) }
                        }
                        @if open.len() > UNITS_NAMED { small { "and others" } }
                    }
                }
            }
            @if let Some(work) = &facts.work {
                dt { "Unfinished" } dd { (count(work.total - work.failing)) }
                @if work.failing > 0 { dt { "Failing" } dd { (count(work.failing)) } }
            }
        }
    }
}

fn describe(action: Action, link: &Link) -> (&'static str, &'static str) {
    let (of_many, of_job) = (link.lease.is_none(), link.job.is_some());
    match action {
        Action::Pause if of_many => (
            if of_job { "Pause this job?" } else { "Pause every job?" },
            "No replica starts a run on any lease, including future ones, until this is resumed. \
             Runs in progress are told to stop, at no cost in attempts. A job without steps \
             runs to its end and commits, unless it watches for a stop or you revoke its lease.",
        ),
        Action::Resume if of_many => (
            if of_job { "Resume this job?" } else { "Resume every job?" },
            "Replicas start due runs again. Other pauses stay.",
        ),
        Action::Retire if of_many => (
            "Retire this job?",
            "This stops reporting a job that was removed, on all its leases. Required work stays \
             listed. If the job returns, its required periods in between are listed too. A rename \
             needs no retirement.",
        ),
        Action::Retry => (
            "Retry this work?",
            "The schedulers run the selected units in turn, and failing ones without their \
             backoff. Nothing that is done runs again.",
        ),
        Action::Dismiss => (
            "Dismiss this work?",
            "It is closed without running, and its pending retries are deleted. Steps that it has \
             committed stay committed, and their records are kept.",
        ),
        Action::Cancel => (
            "Cancel this work?",
            "It stops for good, and a run of it is revoked. Steps that it has committed stay \
             committed. Later periods still run.",
        ),
        Action::Pause => (
            "Pause this lease?",
            "No replica starts its jobs until it is resumed. A run in progress is told to stop. A \
             job without steps runs to its end and commits, unless it watches for a stop or you \
             revoke the lease.",
        ),
        Action::Resume => (
            "Resume this lease?",
            "Replicas start its due jobs again, unless those are paused too.",
        ),
        Action::Trigger => (
            "Run this job now?",
            "A scheduler retries the latest occurrence if it is not done, or starts a continuous \
             job without its backoff. Otherwise it starts an extra run.",
        ),
        Action::Rerun => (
            "Run this occurrence again?",
            "The job runs again with the same work key, even if it has succeeded. Writes and side \
             effects that are not idempotent happen twice.",
        ),
        Action::Revoke => (
            "Revoke this lease?",
            "Its holder cannot begin another fenced transaction. What it has committed stays. A \
             replica may start the job again unless you pause the lease first.",
        ),
        Action::Retire => (
            "Retire this job?",
            "This dismisses given-up work, or stops reporting a job that was removed, and deletes \
             its pending requests. Required periods stay listed. A replica that still schedules \
             the job keeps running it.",
        ),
    }
}
