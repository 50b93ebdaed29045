//! Reads the rows of jobs, plans them, and stores and logs what changes.

use std::sync::Arc;

use futures_util::FutureExt;
use tracing::warn;

use super::{
    job_spec::{Caller, JobSpec},
    sightings,
};
use crate::{
    base::{
        error::Error,
        model::{completion::Completion, lease::LeaseName},
        order::Order,
        telemetry::{Telemetry, given_up::GivenUp, reporting::Reporting},
    },
    lease::state::shared::{Advice, FenceState},
    work::{
        plan::{
            Plan, Step,
            changes::{Changes, Skip, Transition},
            conflict::{SHARED_KEY, Sighting},
            rows::{WorkRow, WorkState},
            snapshot::{Snapshot, Target},
        },
        sql::{
            live_names::Reporter,
            schedules::{self, Unsaved},
            snapshots,
        },
    },
};

pub(super) const TARGET: &str = "fence_runtime::schedule";
const NOT_READ: &str = "the job's state could not be read";

/// Plans jobs with one query, or up to three after an edit or a skip. `known` has the completion
/// records that an acquire has reported.
pub(crate) async fn decide(
    shared: &FenceState,
    jobs: &[&JobSpec],
    known: &[Completion],
) -> Result<Vec<(Snapshot, Plan)>, Error> {
    let plan = |at: usize, snapshot: &mut Snapshot| {
        snapshot.completions.extend_from_slice(known);
        jobs[at].plan(snapshot)
    };
    // The jobs of one call have one caller.
    let reporting = jobs.first().map(|job| job.reporting.clone()).unwrap_or_default();
    let targets = jobs.iter().map(|job| job.target()).collect();
    let planned = plan_and_save(shared, targets, &plan, &reporting).await?;
    let mut seen = Vec::new();
    for (job, (_, plan)) in jobs.iter().zip(&planned) {
        warn_of_late_rename(shared, job, &plan.changes);
        // A scheduler that keeps running reports undeclared names at each reload instead.
        let reports_later = job.caller == Caller::Scheduler && job.scheduling.pass.is_none();
        let is_reported = |it: &&Sighting| !reports_later || it.is_declared == Some(true);
        seen.extend(plan.changes.sightings.iter().filter(is_reported).cloned());
    }
    sightings::report(shared, Reporter::Plan, seen.into()).boxed().await;
    Ok(planned)
}

fn warn_of_late_rename(shared: &FenceState, job: &JobSpec, changes: &Changes) {
    if let Some(other) = &changes.late_former_name
        && shared.warns_of(Advice::LateRename, &job.policy.job)
    {
        warn!(
            target: TARGET, lease = %job.name, job = &*job.policy.job, other,
            "`renamed_from` comes too late, because the new name has already started on its own. \
             The two stay separate jobs, and their periods can overlap: run `fence retire` for the \
             old name, and dismiss its later periods"
        );
    }
}

/// Stores the changes of each plan that starts nothing. If its rows have changed meanwhile, its
/// step becomes [`Step::Again`]. `plan` gets the index of the target.
pub(crate) async fn plan_and_save(
    shared: &FenceState,
    targets: Arc<[Target]>,
    plan: &(dyn Fn(usize, &mut Snapshot) -> Plan + Sync),
    reporting: &Reporting,
) -> Result<Vec<(Snapshot, Plan)>, Error> {
    let read = read_snapshots(shared, &targets);
    let mut planned =
        Vec::from_iter(read.await?.into_iter().enumerate().map(|(at, mut snapshot)| {
            let plan = plan(at, &mut snapshot);
            (snapshot, plan)
        }));

    let needs_details = |at: &usize| matches!(planned[*at].1.step, Step::ReadDetails);
    let unsure = Vec::from_iter((0..planned.len()).filter(needs_details));
    if !unsure.is_empty() {
        let read: Arc<[_]> =
            unsure.iter().map(|&at| (targets[at].clone(), planned[at].0.clone())).collect();
        let read = shared
            .run_query(NOT_READ, read, |link, it| Box::pin(snapshots::read_details(link, it)));
        for (at, mut snapshot) in unsure.into_iter().zip(read.await?) {
            let plan = plan(at, &mut snapshot);
            planned[at] = (snapshot, plan);
        }
    }

    let is_unsaved =
        |Plan { step, changes }: &Plan| !matches!(step, Step::Start(_)) && !changes.is_empty();
    let changed = Vec::from_iter((0..planned.len()).filter(|at| is_unsaved(&planned[*at].1)));
    if changed.is_empty() {
        return Ok(planned);
    }
    let unsaved = changed.iter().map(|&at| {
        let (lease, (snapshot, plan)) = (targets[at].lease.clone(), &planned[at]);
        let has_scheduler = plan.changes.schedule.as_ref().is_some_and(|it| it.row.has_scheduler);
        let creates_lease = has_scheduler && snapshot.lease.is_none();
        Unsaved { lease, creates_lease, changes: plan.changes.clone() }
    });
    let args = (Arc::<[_]>::from_iter(unsaved), shared.holder.clone(), shared.history);
    let saved = shared.run_query(
        "the job's state could not be stored",
        args,
        |link, (all, holder, history)| Box::pin(schedules::save(link, all, holder, *history)),
    );
    for (at, is_saved) in changed.into_iter().zip(saved.await?) {
        match is_saved {
            true => {
                let Target { lease, job, .. } = &targets[at];
                let (snapshot, Plan { changes, .. }) = &planned[at];
                let is_paused = snapshot.is_paused();
                log_changes(lease, job, changes, is_paused, reporting, &shared.telemetry);
            }
            false => planned[at].1.step = Step::Again,
        }
    }
    Ok(planned)
}

async fn read_snapshots(
    shared: &FenceState,
    targets: &Arc<[Target]>,
) -> Result<Vec<Snapshot>, Error> {
    // The combined statement is not tested on Citus.
    let args = (targets.clone(), shared.workers.is_none());
    shared.run_query(NOT_READ, args, |link, it| Box::pin(snapshots::read(link, &it.0, it.1))).await
}

pub(super) fn log_changes(
    lease: &LeaseName,
    job: &Arc<str>,
    changes: &Changes,
    is_paused: bool,
    reporting: &Reporting,
    telemetry: &Telemetry,
) {
    log_skips(lease, job, &changes.skips, is_paused, telemetry);
    let mut is_repeat = changes.follows_failure;
    for Skip { key, why, .. } in changes.skips.iter().filter(|skip| skip.is_given_up) {
        for (_, row) in changes.work.iter().filter(|it| it.1.work_key == *key) {
            let event = given_up_event(lease, row, why);
            event.log(&event.error, is_repeat, telemetry);
            is_repeat = true;
            // A request for it is still pending otherwise.
            if !row.is_open() {
                reporting.given_up(event);
            }
        }
    }
    let job = &**job;
    if let Some(other) = &changes.undeclared_name {
        warn!(
            target: TARGET, %lease, job, other,
            "continuing the periods of another name that had another schedule, as after a \
             rollback. If these are two jobs, each now misses the other's periods: give one of \
             them a lease of its own"
        );
    }
    for (transition, WorkRow { work_key, request_id: request, .. }) in &changes.work {
        if let Transition::CancelRequest(why) = transition {
            warn!(target: TARGET, %lease, job, work_key, request, "{why}");
        }
    }
    let written =
        changes.work.iter().filter(|it| matches!(it.0, Transition::Add | Transition::PassOver));
    let listed =
        Vec::from_iter(written.map(|it| &it.1).filter(|it| it.state == WorkState::Unfinished));
    let is_given_up = |key: &str| changes.skips.iter().any(|it| it.is_given_up && it.key == key);
    let missed = listed.iter().filter(|row| row.attempts == 0 && !is_given_up(&row.work_key));
    let missed = missed.map(|row| row.units.unsigned_abs());
    let conflicts = changes.schedule.iter().flat_map(|it| &it.conflicts);
    let is_taken = |row: &&WorkRow| {
        changes
            .skips
            .iter()
            .any(|it| it.why == SHARED_KEY && Some(&it.key) == row.last_key.as_ref())
    };
    let taken = conflicts.filter(is_taken).count() as u64;
    reporting.count(|counts| counts.missed += missed.sum::<u64>() + taken);
    if let Some(first) = listed.first() {
        let (first, count) = (&first.work_key, listed.iter().map(|row| row.units).sum::<i64>());
        warn!(
            target: TARGET, %lease, job, first, count,
            "required work is unfinished until you retry or dismiss it; see `fence unfinished`"
        );
    }
}

/// `row` has the outcome of the last attempt.
pub(crate) fn given_up_event(lease: &LeaseName, row: &WorkRow, reason: &str) -> GivenUp {
    GivenUp {
        job: row.job.clone(),
        lease: lease.clone(),
        work_key: row.public_key().map(str::to_owned),
        attempt: row.attempts.max(1).try_into().unwrap_or(u32::MAX),
        error: row.outcome.clone().unwrap_or_default(),
        reason: reason.to_owned(),
        is_required: row.required,
    }
}

/// Logs the occurrences that are passed over without an attempt.
fn log_skips(
    lease: &LeaseName,
    job: &Arc<str>,
    skips: &[Skip],
    is_paused: bool,
    telemetry: &Telemetry,
) {
    let mut skips = Vec::from_iter(skips.iter().filter(|skip| !skip.is_given_up));
    skips.order_by_key(|skip| skip.times.map(|times| times.at));
    skips.iter().for_each(|_| telemetry.skipped(job));
    let job = &**job;
    for group in skips.chunk_by(|a, b| a.why == b.why) {
        let is_missed = group.iter().all(|skip| skip.is_missed());
        let pause = if is_paused && is_missed { ", because the job is paused" } else { "" };
        match group {
            [Skip { key: work_key, why, .. }] => {
                warn!(target: TARGET, %lease, job, work_key, "occurrence skipped: {why}{pause}");
            }
            [Skip { key: first, why, .. }, .., Skip { key: last, .. }] => {
                warn!(
                    target: TARGET, %lease, job, first, last,
                    "{} occurrences skipped: {why}{pause}", group.len()
                );
            }
            [] => {}
        }
    }
}
