//! The keeper's view of a run: its lease's identity, deadline, loss and release.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::time_limits::TimeLimits;
use crate::{
    base::{
        limits::{LONGEST_NOTE, safety_margin},
        model::{lease::Settings, pauses::Pauses, run_info::RunInfo},
        telemetry::Telemetry,
        text::excerpt,
    },
    db::Identity,
    lease::run_state::{Event, RunState, loss::Loss, shared::SharedState},
};

/// A successful acquire.
pub(crate) struct Grant {
    pub(crate) id: Identity,
    pub(crate) settings: Settings,
    /// The path of the job's function.
    pub(crate) path: &'static str,
    pub(crate) sent: Instant,
    /// The time until the lease expires, by the database's clock.
    pub(crate) remaining: Duration,
    /// An earlier attempt got no response, and may still arrive at the database.
    pub(crate) has_lost_acquire: bool,
}

pub(crate) struct HeldLease {
    pub(crate) id: Identity,
    pub(crate) settings: Settings,
    pub(crate) path: &'static str,
    pub(crate) job: Arc<str>,
    other_names: Vec<Arc<str>>,
    pub(super) has_lost_acquire: bool,
    pub(super) started: Instant,
    clock: Mutex<Clock>,
    /// Private, so that the keeper sees no step or transaction.
    run: Arc<SharedState>,
}

struct Clock {
    deadline: Instant,
    /// The number of [`Suspension`]s.
    suspensions: usize,
    last_poll: Instant,
    limits: TimeLimits,
}

impl HeldLease {
    pub(crate) fn new(grant: Grant, info: &RunInfo, run: Arc<SharedState>) -> Self {
        let Grant { id, settings, path, sent, remaining, has_lost_acquire } = grant;
        let deadline = deadline(sent, remaining, &settings);
        let limits = TimeLimits::new(settings, sent);
        let clock = Clock { deadline, suspensions: 0, last_poll: Instant::now(), limits };
        Self {
            id,
            settings,
            path,
            job: info.job.clone(),
            other_names: info.other_names.clone(),
            has_lost_acquire,
            started: sent,
            clock: Mutex::new(clock),
            run,
        }
    }

    pub(super) fn telemetry(&self) -> &Telemetry {
        &self.run.telemetry
    }

    /// A renewal that was sent at `sent` was confirmed. `remaining` is by the database's clock.
    pub(crate) fn renewed(&self, sent: Instant, remaining: Duration) {
        let mut clock = self.clock();
        clock.deadline = clock.deadline.max(deadline(sent, remaining, &self.settings));
    }

    /// Until when the lease may be relied on. `None` while the deadline is suspended, or if the
    /// job is releasing the lease.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        // Locked first, because a completion starts before its suspension ends.
        let clock = self.clock();
        (clock.suspensions == 0 && !self.is_releasing()).then_some(clock.deadline)
    }

    pub(crate) fn suspend_deadline(self: &Arc<Self>) -> Suspension {
        self.clock().suspensions += 1;
        Suspension(self.clone())
    }

    pub(crate) fn remaining(&self) -> Duration {
        if self.loss().is_some() || self.is_released() {
            return Duration::ZERO;
        }
        self.clock().deadline.saturating_duration_since(Instant::now())
    }

    /// Neither `max_runtime` nor `progress_timeout` ends before this time.
    pub(crate) fn time_limit(&self) -> Option<Instant> {
        self.clock().limits.earliest_end()
    }

    /// The same, but `None` if the job is releasing the lease.
    pub(super) fn end_of_runtime(&self) -> Option<Instant> {
        self.time_limit().filter(|_| !self.is_releasing())
    }

    /// The job has ended. The wait for its tasks has a timeout of its own.
    pub(crate) fn lift_max_runtime(&self) {
        self.clock().limits.lift_max_runtime();
    }

    /// Set once a time limit has passed, whether or not the keeper has noticed yet.
    pub(crate) fn overrun(&self) -> Option<Loss> {
        let exceeded = self.clock().limits.exceeded();
        exceeded.filter(|_| !self.is_releasing())
    }

    /// `progress_timeout` applies from this call until [`end_body`](Self::end_body).
    pub(crate) fn start_body(&self) {
        self.clock().limits.start_body();
    }

    pub(crate) fn end_body(&self) {
        self.clock().limits.end_body();
    }

    /// `what` completes the sentence "Its last progress was".
    pub(crate) fn note_progress(&self, what: impl fmt::Display) {
        if self.settings.progress_timeout.is_some() {
            self.note_progress_at(Instant::now(), &what.to_string());
        }
    }

    pub(crate) fn note_progress_at(&self, time: Instant, what: &str) {
        self.clock().limits.note_progress(time, what.into());
    }

    /// When `progress_timeout` ends, unless the job shows progress first.
    pub(crate) fn end_of_silence(&self) -> Option<Instant> {
        self.clock().limits.end_of_silence()
    }

    /// Set if `progress_timeout` had passed at this time.
    pub(crate) fn stall_at(&self, time: Instant) -> Option<Loss> {
        let stall = self.clock().limits.stall_at(time);
        stall.filter(|_| !self.is_releasing())
    }

    pub(crate) fn polled(&self) {
        self.clock().last_poll = Instant::now();
    }

    pub(super) fn last_poll(&self) -> Instant {
        self.clock().last_poll
    }

    pub(crate) fn lose(&self, loss: Loss) {
        self.run.apply(Event::Lost(loss));
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.run.read(RunState::loss)
    }

    /// The run's completion has committed. That commit or its follow-up releases the lease.
    pub(crate) fn is_released(&self) -> bool {
        self.run.read(RunState::is_completed)
    }

    /// Whether that follow-up or a transaction is still pending.
    pub(super) fn has_pending_writes(&self) -> bool {
        !self.run.read(RunState::is_settled)
    }

    /// The run's completion has committed, or its COMMIT is pending.
    pub(crate) fn is_releasing(&self) -> bool {
        self.run.read(RunState::is_completing)
    }

    /// Signals the job to stop if its lease is paused. `reason` is the operator's.
    pub(crate) fn note_pause(&self, reason: Option<&str>) {
        if let Some(reason) = reason {
            self.run.apply(Event::Paused(excerpt(reason, LONGEST_NOTE)));
        }
    }

    /// The same, if everything or one of the job's names is paused.
    pub(super) fn note_pauses(&self, pauses: &Pauses) {
        let mut names = [&self.job].into_iter().chain(&self.other_names);
        self.note_pause(names.find_map(|name| pauses.of(name)).map(String::as_str));
    }

    fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// On SQLite an open transaction blocks both takeovers and renewals, so the lease's deadline does
/// not apply until this is dropped.
pub(crate) struct Suspension(Arc<HeldLease>);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.clock().suspensions -= 1;
    }
}

/// Never later than the TTL. If the database's clock was set back, the lease lives longer there,
/// but only until the clock is corrected.
fn deadline(sent: Instant, remaining: Duration, settings: &Settings) -> Instant {
    let remaining = remaining.min(settings.ttl);
    sent + remaining.saturating_sub(safety_margin(remaining))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::base::model::lease::{FenceToken, LeaseName, LeaseOptions, OwnerToken, Untyped};

    pub(crate) fn held(options: LeaseOptions) -> Arc<HeldLease> {
        let id = Identity {
            name: LeaseName::new("group:job").expect("a name"),
            owner: OwnerToken::fresh(),
            token: FenceToken::from_database(7).expect("a token"),
            work: None,
            bookkeeping: Arc::new(()),
            receipts: Default::default(),
        };
        let remaining = Duration::from_secs(30);
        let settings = Settings::new(options, &Untyped::new("a"), remaining).expect("settings");
        let info = RunInfo::default();
        let run = Arc::new(SharedState::new(&id, &info, Telemetry::default()));
        let sent = Instant::now();
        let grant = Grant { id, settings, path: "job", sent, remaining, has_lost_acquire: false };
        Arc::new(HeldLease::new(grant, &info, run))
    }

    #[tokio::test]
    async fn a_job_that_took_too_long_is_known_before_the_keeper_says_so() {
        assert_eq!(held(LeaseOptions::new()).overrun(), None);
        let limit = Duration::from_nanos(1);
        let lease = held(LeaseOptions::new().max_runtime(limit));
        assert_eq!((lease.loss(), lease.overrun()), (None, Some(Loss::Overrun(limit))));
    }
}
