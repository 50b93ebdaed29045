//! A lease that the keeper has yet to release.

use std::time::Duration;

use tokio::{sync::oneshot, time::Instant};
use tracing::{debug, warn};

use super::event_loop::TARGET;
use crate::{
    base::{
        limits::{FIRST_RETRY_DELAY, MIN_TTL},
        model::{
            lease::FenceToken,
            run_end::{RunEnd, WorkEnd},
        },
        telemetry::given_up::Expected,
    },
    db::{Claim, Identity, Link, Renewal, leases::Released},
    lease::run_state::loss::Loss,
};

pub(super) struct Release {
    pub(super) claim: Claim,
    /// `None`: whether the lease was acquired is unknown, and the acquire may still arrive.
    pub(super) token: Option<FenceToken>,
    /// How the run ended, if there was one.
    pub(super) outcome: Option<RunEnd>,
    pub(super) given_up: Option<Expected>,
    /// Set if the lease should still be held. If its row is gone, a new connection tries once more.
    pub(super) expected_row: Option<Identity>,
    /// How often the release was confirmed so far.
    pub(super) times: u32,
    /// The timeout of one attempt.
    pub(super) timeout: Duration,
    pub(super) until: Instant,
    pub(super) done: Option<oneshot::Sender<()>>,
}

impl Release {
    /// For a lease whose acquire has had no response.
    pub(super) fn new(claim: Claim, timeout: Duration, until: Instant) -> Self {
        Self {
            claim,
            token: None,
            outcome: None,
            given_up: None,
            expected_row: None,
            times: 0,
            timeout,
            until,
            done: None,
        }
    }

    pub(super) fn token(&self) -> Option<i64> {
        self.token.map(FenceToken::get)
    }

    pub(super) fn forbids_retry(&self) -> bool {
        matches!(self.outcome, Some(RunEnd { work: WorkEnd::GivenUp(_), .. }))
    }

    pub(super) fn reported(mut self) -> Self {
        self.given_up.take().into_iter().for_each(Expected::report);
        self
    }

    /// Returns when to repeat the release. An acquire that got no response may still take effect,
    /// so its release is repeated with growing delays, for the last time at `until`.
    pub(super) fn confirmed(&mut self) -> Option<Instant> {
        debug!(target: TARGET, lease = %self.claim.name, token = self.token(), "lease released");
        self.notify_waiter();
        let now = Instant::now();
        if self.token.is_some() || now >= self.until {
            return None;
        }
        let next = self.until.min(now + FIRST_RETRY_DELAY * (1 << self.times.min(10)));
        self.times += 1;
        Some(next)
    }

    /// Ends a release whose last attempt has failed.
    pub(super) fn abandon(mut self, error: &str) {
        let (lease, token) = (&self.claim.name, self.token());
        warn!(
            target: TARGET,
            %lease, token, error,
            "lease not released: it will expire by itself"
        );
        let work = self.outcome.as_ref().map(|end| end.work);
        if matches!(work, Some(WorkEnd::GivenUp(_) | WorkEnd::Postponed(_))) {
            warn!(
                target: TARGET,
                %lease, token,
                "the job's decision may not be stored, so a retry may follow"
            );
        }
        self.notify_waiter();
    }

    pub(super) fn notify_waiter(&mut self) {
        if let Some(done) = self.done.take() {
            let _ = done.send(());
        }
    }
}

/// Changes [`Released::NotHeld`] to [`Released::RowGone`] where the expected row is missing or has
/// an older token. A revocation or an earlier release leaves the row, and needs no new connection.
pub(super) async fn find_missing_rows(
    link: &mut Link<'_>,
    expected_rows: Vec<Option<Identity>>,
    released: &mut [Released],
) -> sqlx::Result<()> {
    let mut leases = Vec::new();
    let mut results = Vec::new();
    for (expected, result) in expected_rows.into_iter().zip(released) {
        if let (Some(id), Released::NotHeld) = (expected, &result) {
            leases.push((id, MIN_TTL));
            results.push(result);
        }
    }
    if leases.is_empty() {
        return Ok(());
    }
    // None of these leases is held, so their renewal only reads the rows.
    let renewals = link.dialect().renew(link, &leases).await?.0;
    for (((id, _), result), renewal) in leases.iter().zip(results).zip(renewals) {
        if let Renewal::Unchanged(row) = renewal
            && Loss::read(id, row.as_ref()) == Some(Loss::RowGone)
        {
            *result = Released::RowGone;
        }
    }
    Ok(())
}
