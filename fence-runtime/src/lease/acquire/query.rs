//! Sends one acquire, and the queries that some of its responses need.

use std::{sync::Arc, time::Duration};

use super::{
    classify::{Refusal, Sent, classify},
    owner::PendingOwner,
    request::Request,
    won::Acquired,
};
use crate::{
    base::{error::Error, limits::LONGEST_NOTE, model::lease::Settings, text::excerpt},
    db::{Claim, Link, blockers, generations, leases},
    lease::{keeper::Keeper, run_error::Contended, state::shared::FenceState},
};

const FAILED: &str = "the lease could not be acquired";

type Response = Result<Acquired, Refusal>;

/// It owns its values, because it continues in the background if its caller is dropped. A lease
/// that it acquires then is released at once.
struct Query {
    request: Request,
    settings: Settings,
    claim: Claim,
    floor: i64,
    follows_lost_try: bool,
    holder: String,
    keeper: Keeper,
}

pub(super) async fn send(
    shared: &FenceState,
    owner: &PendingOwner<'_>,
    request: Request,
    floor: i64,
) -> Result<Response, Error> {
    if shared.pool.is_closed() {
        // The service has closed its pool, so no job may start. Running jobs may still end.
        return Err(Error::database(FAILED, sqlx::Error::PoolClosed));
    }
    let query = Arc::new(Query {
        request,
        settings: owner.settings,
        claim: owner.claim.clone(),
        floor,
        follows_lost_try: owner.floor_of_lost_try.is_some(),
        holder: shared.holder.clone(),
        keeper: shared.keeper.clone(),
    });
    shared.run_query_once(FAILED, query, |link, query| Box::pin(query.run(link))).await
}

impl Query {
    async fn run(&self, link: &mut Link<'_>) -> sqlx::Result<Response> {
        let Self { request, settings, claim, floor, holder, .. } = self;
        let follows_lost_try = self.follows_lost_try;
        let sent = Sent { floor: *floor, follows_lost_try, ..Sent::now(request, claim) };
        let Request { pause_of, work, .. } = request;
        let acquire =
            leases::acquire(link, claim, *floor, settings, holder, pause_of, work.as_ref());
        let response = match acquire.await {
            Ok(response) => response,
            Err(error) => return self.explain_error(link, &sent, error).await.map(Err),
        };
        let classified = match response {
            Ok(Some(response)) => classify(&sent, response),
            Ok(None) => Err(self.explain_missing_row(link).await?),
            Err(reason) => Err(Refusal::Paused(excerpt(reason, LONGEST_NOTE))),
        };
        match classified {
            Ok(won) => {
                if follows_lost_try {
                    leases::await_replication(link, &claim.name).await?;
                }
                Ok(won.hold(request, *settings, &sent, &self.keeper).map_err(Refusal::InvalidToken))
            }
            Err(refusal) => {
                if matches!(refusal, Refusal::Held { may_be_stalled: true, .. }) {
                    blockers::end_stalled(link, claim.name.as_str()).await?;
                }
                Ok(Err(refusal))
            }
        }
    }

    async fn explain_error(
        &self,
        link: &mut Link<'_>,
        sent: &Sent<'_>,
        error: sqlx::Error,
    ) -> sqlx::Result<Refusal> {
        let lease = &self.claim.name;
        let gap_lock = blockers::explain_gap_lock(link, lease, error).await?;
        let row = leases::select(link, Some(lease)).await?.pop().unwrap_or_default();
        let contended = Contended {
            lease: lease.clone(),
            holder: excerpt(&row.holder, LONGEST_NOTE),
            fence_token: row.token,
            remaining: Duration::ZERO,
            gap_lock: Some(gap_lock.into()),
        };
        Ok(Refusal::Held {
            contended,
            sent: sent.at,
            may_be_stalled: false,
            is_for_same_work: false,
        })
    }

    async fn explain_missing_row(&self, link: &mut Link<'_>) -> sqlx::Result<Refusal> {
        if let Some(generation) = self.settings.generation {
            let recorded = generations::read(link, &self.claim.name).await?;
            if recorded.is_none_or(|recorded| recorded.generation != generation) {
                return Ok(Refusal::OtherGeneration);
            }
        }
        if self.floor > 0 {
            return Ok(Refusal::SetBack { next: 1 });
        }
        // The row that another contender had just inserted was rolled back. The query is retried.
        Err(sqlx::Error::RowNotFound)
    }
}
