//! One try to acquire a lease: plan the job, send the acquire, and interpret the response.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;
use tracing::{info, warn};

use crate::{
    backend::{Asked, Backend, Claim, Identity, blockers, generations, leases},
    error::Error,
    keeper::{Holding, Keeper, held_lease::Term},
    limits::LONGEST_NOTE,
    model::{
        lease::{FenceToken, LeaseName, OwnerToken, Settings},
        run_end::outcome::LOST,
        work::PieceOfWork,
    },
    plan::{Idle, Plan, Step, attempt::Basis, snapshot::Completion},
    run::{
        error::{Contended, Done, NotDue, Superseded},
        prepared::Prepared,
        tracking::{decide, is_planned, log_changes},
    },
    state::shared::Shared,
    telemetry,
    text::excerpt,
};

/// Log filters name this target, so it does not follow the module path.
pub(super) const TARGET: &str = "fence_runtime::acquire";

/// The tries to acquire one lease. One without an answer may have acquired the lease all the same:
/// then the lease must not stay held until it expires.
pub(super) struct Tries<'a> {
    keeper: &'a Keeper,
    pub(super) claim: Claim,
    /// The job name whose pause the acquire checks.
    pause_of: Arc<str>,
    /// No plan has read the row of this `once` work, so the acquire checks that it may start.
    checks_row: bool,
    settings: Settings,
    /// The last try has no answer yet, or none that says that nothing was acquired.
    pub(super) is_pending: bool,
    /// The answer to an earlier try was lost, and the try may still arrive, whatever the later ones
    /// were told. If it acquires the lease, its token is above this one.
    pub(super) token_before_lost: Option<i64>,
}

impl<'a> Tries<'a> {
    /// The owner token is the same for all tries: one whose response was lost may have succeeded.
    pub(super) fn new(keeper: &'a Keeper, job: &Prepared) -> Self {
        let claim = Claim { name: job.name.clone(), owner: OwnerToken::fresh(), attempt: None };
        Self {
            keeper,
            claim,
            pause_of: job.policy.job.clone(),
            checks_row: false,
            settings: job.settings,
            is_pending: false,
            token_before_lost: None,
        }
    }
}

impl Drop for Tries<'_> {
    fn drop(&mut self) {
        if self.is_pending || self.token_before_lost.is_some() {
            self.keeper.release_late(self.claim.clone(), self.settings);
        }
    }
}

pub(super) enum Acquired {
    Ours {
        holding: Holding,
        follows_lost: bool,
    },
    Superseded(Superseded),
    NotDue(NotDue),
    /// The state changed after it was read, or the chosen occurrence is done.
    Outdated {
        holding: Option<Holding>,
        completion: Option<Completion>,
    },
    /// The recorded generation changed just before the attempt.
    OtherGeneration,
    /// The next token would be one that this process has already seen.
    SetBack {
        next: i64,
    },
    /// The work needs no run any more.
    Done {
        done: Done,
        is_ours: bool,
    },
    /// Nobody may acquire the lease, for this reason.
    Paused(String),
    Others {
        contended: Contended,
        /// When the database was asked.
        asked: Instant,
    },
}

/// Gives the claim its attempt, or returns why no acquire is needed. `is_outdated`: an earlier try
/// has found that the job's rows are not as it assumed.
pub(super) async fn plan<DB: Backend>(
    shared: &Shared<DB>,
    job: &Prepared,
    tries: &mut Tries<'_>,
    completions: &[Completion],
    is_outdated: bool,
) -> Result<Option<Acquired>, Error> {
    let claim = &mut tries.claim;
    if shared.pool.is_closed() || !(is_planned(shared, job).await? || is_outdated) {
        claim.attempt = shared.history.map(|_| job.unplanned_attempt(Basis::Unplanned));
        tries.checks_row = job.once().is_some() && shared.has_work_tables();
        return Ok(None);
    }
    let outdated = Acquired::Outdated { holding: None, completion: None };
    let Some((snapshot, Plan { step, changes })) = decide(shared, &[job], completions).await?.pop()
    else {
        return Ok(Some(outdated));
    };
    // A try whose response was lost has stored the attempt.
    if snapshot.work.iter().any(|row| row.owner_token == Some(claim.owner.to_string())) {
        return Ok(None);
    }
    tries.pause_of = job.policy.job.clone();
    claim.attempt = Some(match step {
        Step::Start(start) => job.attempt(*start, changes, &snapshot),
        Step::Confirm => job.unplanned_attempt(Basis::Void),
        // The acquire reports the reason.
        Step::Paused { name, .. } => {
            tries.pause_of = name.map_or(job.policy.job.clone(), Arc::from);
            job.unplanned_attempt(Basis::Void)
        }
        Step::Again | Step::ReadDetails => return Ok(Some(outdated)),
        Step::Fail(error) | Step::NameInUse(error) => return Err(error),
        Step::Wait { why: Idle::Done(completion), .. } => {
            return Ok(Some(Acquired::Done { done: done(&job.name, completion), is_ours: false }));
        }
        Step::Wait { until, why } => {
            return Ok(Some(Acquired::NotDue(NotDue {
                lease: job.name.clone(),
                due_in: until.map(|until| Duration::from_micros(until.abs_diff(snapshot.now))),
                is_given_up: why == Idle::GivenUp,
            })));
        }
    });
    Ok(None)
}

fn done(lease: &LeaseName, Completion { key, token, done_at }: Completion) -> Done {
    let done_at = SystemTime::UNIX_EPOCH + Duration::from_micros(done_at.try_into().unwrap_or(0));
    Done { lease: lease.clone(), work_key: key, fence_token: token, done_at }
}

/// Dropped half-way, it goes on in the background, where a lease that it acquires is released at
/// once.
pub(super) async fn try_acquire<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    tries: &Tries<'_>,
    floor: i64,
    job: &Prepared,
) -> Result<Acquired, Error> {
    let name = &job.name;
    let failed = "the lease could not be acquired";
    if shared.pool.is_closed() {
        // The service has no more use for the database. Jobs that are running may end.
        return Err(Error::database(failed, sqlx::Error::PoolClosed).of_lease(name));
    }
    let has_lost_acquire = tries.token_before_lost.is_some();
    let checks = (tries.pause_of.clone(), tries.checks_row);
    let about = (
        shared.clone(),
        tries.claim.clone(),
        floor,
        Arc::new(job.clone()),
        has_lost_acquire,
        checks,
    );
    let acquired = shared.ask_once(failed, about, |link, about| {
        Box::pin(async move {
            let (shared, claim, floor, job, has_lost_acquire, (pause_of, checks_row)) = about;
            let Claim { name, owner, attempt, .. } = claim;
            let (settings, work) = (&job.settings, job.query(attempt.as_deref()));
            let (sent, holder) = (Instant::now(), &shared.holder);
            let wanted = (work.as_ref(), *checks_row);
            let asked = leases::acquire(link, claim, *floor, settings, holder, pause_of, wanted);
            let asked = match asked.await? {
                Ok(asked) => asked,
                Err(reason) => return Ok(Ok(Acquired::Paused(excerpt(reason, LONGEST_NOTE)))),
            };
            if asked.is_none() && settings.generation.is_some() {
                let recorded = generations::read(link, name).await?;
                if recorded.map(|recorded| recorded.generation) != settings.generation {
                    return Ok(Ok(Acquired::OtherGeneration));
                }
            }
            let Asked {
                row,
                work: work_key,
                done_token,
                done_at_us,
                attempt: number,
                is_held_back,
                has_earlier_steps,
            } = match asked {
                Some(asked) => asked,
                None if *floor > 0 => return Ok(Ok(Acquired::SetBack { next: 1 })),
                // The row that another contender had just inserted was rolled back.
                None => return Err(sqlx::Error::RowNotFound),
            };
            let is_ours = row.owner == owner.to_string();
            if let Some(token) = done_token {
                let (key, done_at) = (work_key.unwrap_or_default(), done_at_us.unwrap_or_default());
                let completion = Completion { key, token, done_at };
                // A schedule may have further occurrences to run.
                return Ok(Ok(
                    match attempt.as_ref().is_some_and(|it| it.row().schedule_id.is_some())
                        && job.request.is_none()
                        && !is_ours
                    {
                        true => Acquired::Outdated { holding: None, completion: Some(completion) },
                        false => Acquired::Done { done: done(name, completion), is_ours },
                    },
                ));
            }
            // Also this run's own, if it has expired before its answer came.
            if let Some(reason) = row.paused.as_ref().filter(|_| !is_ours || row.remaining_us <= 0)
            {
                return Ok(Ok(Acquired::Paused(excerpt(reason, LONGEST_NOTE))));
            }
            // Only an earlier try, sent with a lower floor, can have acquired such a token.
            if is_ours && *has_lost_acquire && row.token <= *floor {
                return Ok(Ok(Acquired::SetBack { next: row.token }));
            }
            if row.token < *floor && row.remaining_us <= 0 {
                return Ok(Ok(Acquired::SetBack { next: row.token + 1 }));
            }
            if !is_ours {
                if row.may_be_blocked() {
                    blockers::end_stalled(link, &row.name).await?;
                }
                let contended = Contended {
                    lease: name.clone(),
                    fence_token: row.token,
                    remaining: row.remaining(),
                    holder: excerpt(row.holder, LONGEST_NOTE),
                };
                return Ok(Ok(Acquired::Others { contended, asked: sent }));
            }
            if *has_lost_acquire {
                leases::await_replication(link, name).await?;
            }
            Ok(FenceToken::from_database(row.token).map(|token| {
                let kept = work.as_ref().and_then(|work| work.kept);
                let work = work_key.map(|key| PieceOfWork { key: key.into(), kept });
                let info =
                    job.info(attempt.as_deref(), number, work.as_ref().map(|it| it.key.clone()));
                let id = Identity {
                    name: name.clone(),
                    owner: *owner,
                    token,
                    work,
                    attempt: attempt.clone(),
                    late: Arc::default(),
                };
                let mut term = Term::new(id, *settings, job.path, sent, row.remaining());
                (term.info, term.has_lost_acquire) = (info, *has_lost_acquire);
                term.has_earlier_steps |= has_earlier_steps;
                term.reporting = job.reporting.clone();
                let holding = Holding::new(term, shared.keeper.clone());
                match is_held_back || (attempt.is_some() && number.is_none()) {
                    true => Acquired::Outdated { holding: Some(holding), completion: None },
                    false => Acquired::Ours {
                        holding,
                        follows_lost: row.outcome.as_deref() == Some(LOST),
                    },
                }
            }))
        })
    });
    let acquired = acquired.await.and_then(|acquired| acquired);
    let acquired = acquired.map_err(|error| error.of_lease(name))?;
    if let Acquired::Ours { holding, follows_lost } = &acquired {
        if *follows_lost {
            telemetry::took_over(&job.policy.job);
            warn!(
                target: TARGET, lease = %name, token = %holding.term().id.token,
                job = &*job.policy.job,
                "taking over from a lost run: its process ended, stalled or could not renew"
            );
        }
        announce(holding.term());
    }
    Ok(acquired)
}

pub(super) fn announce(Term { id, info, reporting, .. }: &Term) {
    let job = &*info.job;
    info!(target: TARGET, lease = %id.name, token = %id.token, job, "lease acquired");
    if let Some(attempt) = &id.attempt {
        log_changes(&id.name, &info.job, &attempt.changes, reporting);
    }
}
