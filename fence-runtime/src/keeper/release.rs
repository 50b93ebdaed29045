//! A lease that the keeper has yet to release.

use std::time::Duration;

use tokio::{sync::oneshot, time::Instant};

use crate::{
    backend::Claim,
    model::{
        lease::FenceToken,
        run_end::{RunEnd, WorkEnd},
    },
    telemetry::given_up::Expected,
};

pub(super) struct Release {
    pub(super) claim: Claim,
    /// `None`: whether the lease was acquired is unknown, and the acquire may still arrive.
    pub(super) token: Option<FenceToken>,
    /// How the run ended, if there was one.
    pub(super) outcome: Option<RunEnd>,
    pub(super) given_up: Option<Expected>,
    /// How often the release was confirmed so far.
    pub(super) times: u32,
    /// How long one try may take.
    pub(super) limit: Duration,
    pub(super) until: Instant,
    pub(super) done: Option<oneshot::Sender<()>>,
}

impl Release {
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

    pub(super) fn answer(&mut self) {
        if let Some(done) = self.done.take() {
            let _ = done.send(());
        }
    }
}
