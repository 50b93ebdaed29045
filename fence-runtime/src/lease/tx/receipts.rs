//! Looks up the outcome of a commit whose response was lost, by its receipt or its step's record.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::{
    base::{
        error::Error,
        limits::{LOOKUP_TIMEOUT, jittered},
    },
    db::{End, Identity, List, Values, receipts},
    lease::state::shared::FenceState,
};

const LOOKUP_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How many receipts a run collects before it deletes them.
const SPENT_BATCH: usize = 500;

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::receipts";

/// Why a lookup has timed out.
pub(super) enum Undecided {
    StillOpen,
    Unreachable,
}

/// Looks up how the fenced transaction `tx_id` ended. Its connection must be closed by then.
/// Without a receipt, the lookup needs the statements that find its `step`, and its server session.
pub(crate) async fn look_up(
    shared: &FenceState,
    id: &Identity,
    tx_id: &str,
    step: Option<(List, Values)>,
) -> End {
    let look_up_once =
        || {
            let args = (id.clone(), tx_id.to_owned(), step.clone());
            shared.run_query("the receipt could not be read", args, |link, (id, tx_id, step)| {
                match step {
                    Some((find, session)) => {
                        Box::pin(receipts::look_up_step(link, id, find, tx_id, session))
                    }
                    None => Box::pin(receipts::look_up(link, id, tx_id)),
                }
            })
        };
    let why = match until_known(id, look_up_once).await {
        Ok(end) => return end,
        Err(Undecided::StillOpen) => {
            "the response to COMMIT was lost, and the transaction is still open on the server"
        }
        Err(Undecided::Unreachable) => {
            "the response to COMMIT was lost, and the receipt could not be confirmed in time"
        }
    };
    End::unknown(why, None)
}

/// Follows a confirmed commit. Deleting its receipt keeps a run of weeks from filling the table.
pub(super) async fn spend(shared: &FenceState, id: &Identity, tx_id: &str) {
    if id.receipts.spend(tx_id) >= SPENT_BATCH {
        shared.prune(id.clone(), |link, id| Box::pin(receipts::prune_spent(link, id))).await;
    }
}

/// Repeats a query until it has a result. The query returns `None` while the transaction is open.
pub(super) async fn until_known<T, F: Future<Output = Result<Option<T>, Error>>>(
    id: &Identity,
    query: impl Fn() -> F,
) -> Result<T, Undecided> {
    let mut so_far = Undecided::Unreachable;
    let looking = async {
        loop {
            match query().await {
                Ok(Some(found)) => return found,
                Ok(None) => so_far = Undecided::StillOpen,
                Err(error) => {
                    let (lease, token) = (&id.name, &id.token);
                    debug!(
                        target: TARGET,
                        %lease, %token, %error, "the outcome of a commit is not known yet"
                    );
                }
            }
            sleep(jittered(LOOKUP_RETRY_DELAY)).await;
        }
    };
    timeout(LOOKUP_TIMEOUT, looking).await.map_err(|_| so_far)
}
