//! Reads the state of jobs, plans them, and stores and logs what is skipped.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::{error, info, warn};

use super::prepared::{Caller, Prepared};
use crate::{
    backend::{
        Backend, optional, state,
        transitions::{self, Change},
    },
    error::{Error, ErrorKind},
    plan::{
        Idle, Plan, PossibleName, Skip, Step, Update,
        amend::{self, Amended, Amendment},
        attempt::Attempt,
        snapshot::{Completion, Snapshot, StateKey},
    },
    state::shared::Shared,
    telemetry,
};

const TARGET: &str = "fence_runtime::schedule";
/// How often a plain `every` job checks whether the state table has become usable.
const PROBE_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) enum Decision {
    Start(Arc<Attempt>),
    /// See [`Step::Confirm`].
    Confirm,
    Wait {
        until: Option<i64>,
        why: Idle,
    },
    /// The state has just changed, so the job must be planned again.
    Again,
}

/// Plans jobs with one query, or up to three after a registration or a skip. `known` is a
/// completion record that an acquire has reported.
pub(crate) async fn decide<DB: Backend>(
    shared: &Shared<DB>,
    jobs: &[&Prepared],
    known: &[Completion],
) -> Result<Vec<(Snapshot, Result<Decision, Error>)>, Error> {
    let mut snapshots = read(shared, jobs.iter().map(|job| job.state_key()).collect()).await?;
    let mut plans: Vec<Result<Plan, Error>> = Vec::with_capacity(jobs.len());
    for (job, snapshot) in jobs.iter().zip(&mut snapshots) {
        snapshot.completions.extend_from_slice(known);
        plans.push(job.plan(snapshot));
    }
    let unsure: Vec<usize> = (0..jobs.len())
        .filter(|&at| plans[at].as_ref().is_ok_and(|plan| plan.needs_completions))
        .collect();
    if !unsure.is_empty() {
        let keys: Arc<[StateKey]> = unsure.iter().map(|&at| jobs[at].state_key()).collect();
        let found =
            shared.ask(NOT_READ, keys, |link, keys| Box::pin(state::read_lease(link, keys)));
        for (at, (completions, others)) in unsure.into_iter().zip(found.await?) {
            snapshots[at].completions.extend(completions);
            snapshots[at].others = others;
            plans[at] = jobs[at].plan(&snapshots[at]);
        }
        Box::pin(find_former_names(shared, jobs, &mut snapshots, &mut plans)).await?;
    }
    let (mut decisions, mut changes, mut changed) = (Vec::new(), Vec::new(), Vec::new());
    for ((job, snapshot), plan) in jobs.iter().zip(snapshots).zip(plans) {
        let decision = plan.map(|plan| {
            let (decision, update) = conclude(job, &snapshot, plan);
            if let Some(update) = update {
                changes.push(Change::new(job.state_key(), &snapshot, update));
                changed.push(decisions.len());
            }
            decision
        });
        decisions.push((snapshot, decision));
    }
    for (is_saved, at) in save(shared, changes).await?.into_iter().zip(changed) {
        if !is_saved {
            decisions[at].1 = Ok(Decision::Again);
        }
    }
    Ok(decisions)
}

/// Plans a job again if other leases show that it was renamed.
async fn find_former_names<DB: Backend>(
    shared: &Shared<DB>,
    jobs: &[&Prepared],
    snapshots: &mut [Snapshot],
    plans: &mut [Result<Plan, Error>],
) -> Result<(), Error> {
    let mut pairs: BTreeMap<(Arc<str>, PossibleName), Vec<usize>> = BTreeMap::new();
    for (at, plan) in plans.iter().enumerate() {
        for name in plan.iter().flat_map(|plan| &plan.possible_names) {
            pairs.entry((jobs[at].state_key().job, name.clone())).or_default().push(at);
        }
    }
    for (pair, affected) in pairs {
        let is_one_job = shared
            .ask(NOT_READ, pair.clone(), |link, pair| Box::pin(state::is_one_job(link, pair)));
        if is_one_job.await? {
            for at in affected {
                snapshots[at].former_names.push(pair.1.clone());
                plans[at] = jobs[at].plan(&snapshots[at]);
            }
        }
    }
    Ok(())
}

/// Returns for each change whether its row was still as it had been read.
async fn save<DB: Backend>(shared: &Shared<DB>, changes: Vec<Change>) -> Result<Vec<bool>, Error> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let changes: Arc<[Change]> = changes.into();
    let about = (changes.clone(), shared.holder.clone(), shared.history);
    let failed = "the job's state could not be stored";
    let saved = shared.ask(failed, about, |link, (changes, holder, history)| {
        Box::pin(transitions::save(link, changes, holder, *history))
    });
    let saved = saved.await?;
    saved.iter().for_each(|&at| log_skips(&changes[at].key, &changes[at].update));
    Ok((0..changes.len()).map(|at| saved.contains(&at)).collect())
}

/// Returns for each amendment whether it is done with. The others must be repeated.
pub(crate) async fn amend<DB: Backend>(
    shared: &Shared<DB>,
    amendments: &[(StateKey, Amendment)],
) -> Result<Vec<bool>, Error> {
    let snapshots = read(shared, amendments.iter().map(|it| it.0.clone()).collect()).await?;
    let (mut is_done, mut changes, mut changed) = (Vec::new(), Vec::new(), Vec::new());
    for ((key, amendment), snapshot) in amendments.iter().zip(&snapshots) {
        let amended = amend::amend(snapshot, amendment).unwrap_or_else(|error| {
            error!(target: TARGET, lease = %key.lease, job = &*key.job, "{error}");
            Amended::Unchanged
        });
        is_done.push(matches!(amended, Amended::Unchanged));
        if let Amended::Update(update) = amended {
            changes.push(Change::new(key.clone(), snapshot, *update));
            changed.push(is_done.len() - 1);
        }
    }
    for (is_saved, at) in save(shared, changes).await?.into_iter().zip(changed) {
        is_done[at] = is_saved;
    }
    Ok(is_done)
}

/// The decision, and the update that must be stored now.
fn conclude(job: &Prepared, snapshot: &Snapshot, plan: Plan) -> (Decision, Option<Update>) {
    match (plan.step, plan.registration) {
        (Step::Confirm, _) => (Decision::Confirm, None),
        // The job may be paused or wait for a slot, and a batch acquires only existing leases.
        (Step::Start { .. }, Some(update)) if job.caller == Caller::Scheduler => {
            (Decision::Again, Some(update))
        }
        (Step::Start { attempt, occurrence }, _) => {
            (Decision::Start(job.attempt(snapshot, plan.update, attempt, occurrence).into()), None)
        }
        (Step::Wait { until, why }, _) => {
            (Decision::Wait { until, why }, plan.is_changed.then_some(plan.update))
        }
    }
}

const NOT_READ: &str = "the job's state could not be read";

pub(crate) async fn read<DB: Backend>(
    shared: &Shared<DB>,
    keys: Arc<[StateKey]>,
) -> Result<Vec<Snapshot>, Error> {
    let read = shared.ask(NOT_READ, keys, |link, keys| Box::pin(state::read(link, keys)));
    read.await
}

pub(super) fn log_skips(StateKey { lease, job, .. }: &StateKey, update: &Update) {
    let skips = &update.skips;
    for skip in skips {
        match skip.attempts {
            0 => telemetry::skipped(job),
            _ => telemetry::gave_up(job),
        }
    }
    let job = &**job;
    if let Some(other) = update.parts_from.as_deref() {
        warn!(
            target: TARGET, %lease, job, other,
            "these names once shared a schedule, and now count as two jobs. If this is a rollback \
             to a name that was never retired, their periods overlap"
        );
    }
    for group in skips.chunk_by(|a, b| a.why == b.why && a.attempts + b.attempts == 0) {
        match group {
            [Skip { key: work_key, attempts: 0, why, .. }] => {
                warn!(target: TARGET, %lease, job, work_key, "occurrence skipped: {why}");
            }
            [Skip { key: work_key, attempts, why, .. }] => {
                error!(target: TARGET, %lease, job, work_key, attempts, "work given up: {why}");
            }
            [Skip { key: first, why, .. }, .., Skip { key: last, .. }] => {
                warn!(
                    target: TARGET, %lease, job, first, last,
                    "{} occurrences skipped: {why}", group.len()
                );
            }
            [] => {}
        }
    }
    if let Some(first) =
        update.listed.first().filter(|_| !skips.is_empty() || update.next_at.is_none())
    {
        let count: i64 = update.listed.iter().map(|owed| owed.count).sum();
        warn!(
            target: TARGET, %lease, job, first = first.key, count,
            "required work is unfinished until you retry or dismiss it; see `fence unfinished`"
        );
    }
}

/// Whether runs of this job are planned from its state. Plain `every` also works without it.
pub(crate) async fn is_planned<DB: Backend>(
    shared: &Shared<DB>,
    job: &Prepared,
) -> Result<bool, Error> {
    let is_required = job.policy.needs_state;
    if !is_required && (job.policy.schedule.is_none() || !job.has_own_name) {
        return Ok(false);
    }
    let probed = *shared.state_table.borrow();
    match probed {
        Some((true, _)) => return Ok(true),
        Some((false, at)) if !is_required && at.elapsed() < PROBE_INTERVAL => return Ok(false),
        _ => {}
    }
    let is_usable = match require(shared, optional::STATE).await {
        Ok(()) => true,
        Err(error) if error.kind() == ErrorKind::Schema && !is_required => {
            if probed.is_none() {
                info!(target: TARGET, "`every` cannot detect missed or moved periods: {error}");
            }
            false
        }
        Err(error) => return Err(error),
    };
    shared.state_table.send_replace(Some((is_usable, Instant::now())));
    Ok(is_usable)
}

/// Checks that this role can use the table.
pub(crate) async fn require<DB: Backend>(
    shared: &Shared<DB>,
    table: optional::Table,
) -> Result<(), Error> {
    let checked = shared.ask(NOT_READ, table, |link, table| {
        Box::pin(table.check::<DB::Protocol>(link.conn, link.tables))
    });
    checked.await?
}
