//! Looks up the outcome of a commit whose response was lost, by its receipt or its step's record.

use std::{sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::{
    backend::{Backend, End, Identity, Values, receipts, steps},
    limits::{LOOK_UP_LIMIT, jittered},
    state::shared::Shared,
};

const LOOK_UP_PAUSE: Duration = Duration::from_millis(100);

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::receipts";

/// Looks up how the fenced transaction with this mark ended, until the database can tell or the
/// time is over. The connection of the transaction must be closed by then. Without a receipt, it
/// needs the name of its `step` and its server session.
pub(crate) async fn look_up<DB: Backend>(
    shared: &Shared<DB>,
    id: &Identity,
    mark: &str,
    step: Option<(Arc<str>, Values)>,
) -> End {
    let mut so_far = "the response to COMMIT was lost, and the receipt could not be confirmed in \
                      time";
    let looking = async {
        loop {
            let about = (id.clone(), mark.to_owned(), step.clone());
            let answer =
                shared.ask("the receipt could not be read", about, |link, (id, mark, step)| {
                    match step {
                        Some((step, session)) => {
                            Box::pin(steps::look_up(link, id, step, mark, session))
                        }
                        None => Box::pin(receipts::look_up(link, id, mark)),
                    }
                });
            match answer.await {
                Ok(Some(end)) => return end,
                Ok(None) => {
                    so_far = "the response to COMMIT was lost, and the transaction is still open \
                              on the server";
                }
                Err(error) => {
                    let (lease, token) = (&id.name, &id.token);
                    debug!(
                        target: TARGET,
                        %lease, %token, %error, "the outcome of a commit is not known yet"
                    );
                }
            }
            sleep(jittered(LOOK_UP_PAUSE)).await;
        }
    };
    match timeout(LOOK_UP_LIMIT, looking).await {
        Ok(end) => end,
        Err(_) => End::unknown(so_far, None),
    }
}
