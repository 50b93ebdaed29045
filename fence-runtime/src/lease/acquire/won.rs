//! Hands a lease that was acquired to the keeper, which renews it until it is dropped.

use std::{sync::Arc, time::Duration};

use tokio::time::timeout;
use tracing::{debug, warn};

use super::{TARGET, classify::Sent, request::Request};
use crate::{
    base::{
        error::Error,
        limits::RUN_RELEASE_TIMEOUT,
        model::{
            lease::{FenceToken, Settings},
            work::UnitOfWork,
        },
    },
    db::{Claim, Identity, WorkStart},
    lease::{
        keeper::{Keeper, held_lease::Grant},
        state::active_run::{Holding, Run},
    },
};

/// A lease that the database has given to this run.
#[derive(Debug)]
pub(crate) struct Won {
    pub(super) token: i64,
    pub(super) remaining: Duration,
    /// By the database's clock. For a batch, it may be an earlier time.
    pub(crate) acquired_at: i64,
    pub(super) work_key: Option<String>,
    pub(crate) start: WorkStart,
    /// The previous holder has let the lease expire.
    pub(super) follows_lost_run: bool,
    /// The previous run has not ended as planned, so sessions of a fenced pool may be left.
    pub(super) may_follow_sessions: bool,
}

/// A lease that the keeper renews. Dropping it releases the lease in the background.
pub(crate) struct Acquired {
    holding: Holding,
    won: Won,
}

impl Won {
    /// Call it inside the query's future, which continues if its caller is dropped.
    pub(super) fn hold(
        self,
        request: &Request,
        settings: Settings,
        sent: &Sent<'_>,
        keeper: &Keeper,
    ) -> Result<Acquired, Error> {
        let Claim { name, owner, bookkeeping } = sent.claim.clone();
        let token = FenceToken::from_database(self.token)?;
        let key: Option<Arc<str>> = self.work_key.as_deref().map(Arc::from);
        let kept = request.work.as_ref().and_then(|work| work.kept);
        let work = key.map(|key| UnitOfWork { key, kept });
        let id = Identity { name, owner, token, work, bookkeeping, receipts: Arc::default() };

        let grant = Grant {
            id,
            settings,
            path: request.path,
            sent: sent.at,
            remaining: self.remaining,
            has_lost_acquire: sent.follows_lost_try,
        };
        let mut run = (request.new_run)(grant, &self);
        run.may_follow_sessions = self.may_follow_sessions;
        Ok(Acquired { holding: Holding::new(run, keeper.clone()), won: self })
    }
}

impl Acquired {
    /// Logs the start of the run. If its work may not start, it waits for the release instead, so
    /// that the next try finds the lease free.
    pub(crate) async fn confirm(self) -> Option<Holding> {
        if self.won.start.is_outdated {
            let _ = timeout(RUN_RELEASE_TIMEOUT, self.holding.release()).await;
            return None;
        }
        let run = self.holding.run();
        let Run { id, info, .. } = &**run;
        let job = &*info.job;
        if self.won.follows_lost_run {
            run.telemetry().took_over(&info.job);
            warn!(
                target: TARGET, lease = %id.name, token = %id.token, job,
                "taking over from a lost run: its process ended, stalled or could not renew"
            );
        }
        debug!(target: TARGET, lease = %id.name, token = %id.token, job, "lease acquired");

        Some(self.holding)
    }
}
