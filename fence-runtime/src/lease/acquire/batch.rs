//! Acquires many released leases in one round trip.

use std::{
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use super::{
    classify::{Sent, classify},
    may_have_acquired,
    request::Request,
    won::Acquired,
};
use crate::{
    base::{
        error::Error,
        model::{
            lease::{LeaseName, OwnerToken, Settings},
            micros::micros,
        },
    },
    db::{AcquireResponse, Claim, LeaseRow, Link, Statement, Wanted, WorkStart, claims::take_all},
    lease::state::shared::{CountedRun, FenceState},
};

/// A lease that was released with `token` when it was last read.
pub(crate) struct Startable {
    pub(crate) lease: LeaseName,
    pub(crate) settings: Settings,
    pub(crate) request: Request,
    /// The lease is acquired only while the database's clock is in this range.
    pub(crate) valid: RangeInclusive<i64>,
    /// The number of the attempt that its bookkeeping stores.
    pub(crate) attempt: i64,
    pub(crate) token: i64,
    /// How the run with that token ended.
    pub(crate) last_outcome: Option<String>,
    /// The database's clock has reached this time.
    pub(crate) now: i64,
}

/// Whether [`acquire_batch`] can take a lease that was released with `token`.
/// It knows no takeovers, generations or floors, and
/// does not wait for the workers of Citus.
pub(crate) fn can_batch(
    shared: &FenceState,
    lease: &LeaseName,
    settings: &Settings,
    token: i64,
) -> bool {
    shared.workers.is_none()
        && settings.generation.is_none()
        && token >= shared.seen.highest_token(lease)
}

pub(crate) enum BatchResponse<T> {
    /// One entry for each job. `None`: another run came first, or the request is outdated.
    Acquired(Vec<Option<T>>),
    /// Nothing was acquired, because one of the jobs would have made all wait for a lock.
    Blocked,
}

/// The jobs must have different leases. If dropped, it continues in the background and releases
/// what it acquires. See [`take_all`] for `starts`.
pub(crate) async fn acquire_batch(
    shared: &Arc<FenceState>,
    jobs: Vec<Startable>,
    starts: &'static [Statement],
) -> Result<BatchResponse<Acquired>, Error> {
    let batch = Arc::new(Batch {
        shared: shared.clone(),
        wanted: jobs.iter().map(Startable::wanted).collect(),
        jobs,
        starts,
        may_hold_leases: AtomicBool::new(false),
        _counted: CountedRun::new(shared.clone()),
    });
    let failed = "the leases could not be acquired";
    let response =
        shared.run_query_once(failed, batch.clone(), |link, it| Box::pin(it.run(link))).await;
    if response.as_ref().is_err_and(|error| !may_have_acquired(shared.dialect(), error)) {
        batch.may_hold_leases.store(false, SeqCst);
    }
    response
}

/// The caller and the query share it, so it is dropped when both have ended.
struct Batch {
    shared: Arc<FenceState>,
    jobs: Vec<Startable>,
    wanted: Vec<Wanted>,
    starts: &'static [Statement],
    /// The query was sent, and no response shows which leases it has acquired.
    may_hold_leases: AtomicBool,
    /// Makes a shutdown wait for the query, even if its caller is dropped.
    _counted: CountedRun,
}

impl Batch {
    async fn run(&self, link: &mut Link<'_>) -> sqlx::Result<BatchResponse<Acquired>> {
        let Self { shared, jobs, wanted, .. } = self;
        let claims = jobs.iter().zip(wanted);
        let sent = Vec::from_iter(claims.map(|(it, wanted)| Sent::now(&it.request, &wanted.claim)));
        let mut held = Vec::from_iter(jobs.iter().map(|_| None));
        self.may_hold_leases.store(true, SeqCst);
        let taken = match take_all(link, wanted, &shared.holder, self.starts).await {
            Err(error) if link.dialect().may_be_gap_lock(&error) => None,
            taken => Some(taken?),
        };
        self.may_hold_leases.store(false, SeqCst);
        let Some(taken) = taken else { return Ok(BatchResponse::Blocked) };
        for (index, is_started) in taken {
            let startable = &jobs[index];
            let sent = &sent[index];
            if let Ok(won) = classify(sent, startable.response(sent.claim, is_started)) {
                shared.seen.note_token(&sent.claim.name, won.token);
                held[index] =
                    won.hold(&startable.request, startable.settings, sent, &shared.keeper).ok();
            }
        }
        Ok(BatchResponse::Acquired(held))
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        if self.may_hold_leases.load(SeqCst) {
            for (wanted, startable) in self.wanted.iter().zip(&self.jobs) {
                self.shared.keeper.release_late(wanted.claim.clone(), startable.settings);
            }
        }
    }
}

impl Startable {
    fn wanted(&self) -> Wanted {
        let bookkeeping = self.request.bookkeeping.clone();
        Wanted {
            claim: Claim { name: self.lease.clone(), owner: OwnerToken::fresh(), bookkeeping },
            job: self.request.pause_of.clone(),
            token: self.token,
            valid: self.valid.clone(),
            ttl: self.settings.ttl,
        }
    }

    /// A batch reads no rows back. The row of a lease that it has taken follows from what it sent.
    fn response(&self, claim: &Claim, is_started: bool) -> AcquireResponse {
        let row = LeaseRow {
            owner: claim.owner.to_string(),
            token: self.token.saturating_add(1),
            remaining_us: micros(self.settings.ttl),
            acquired_at_us: self.now,
            outcome: self.last_outcome.clone(),
            ..LeaseRow::default()
        };
        let work = self.request.work.as_ref().map(|work| work.key.to_string());
        let start = WorkStart {
            attempt: is_started.then_some(self.attempt),
            is_outdated: !is_started,
            ..WorkStart::default()
        };
        AcquireResponse { row, work, start, ..AcquireResponse::default() }
    }
}
