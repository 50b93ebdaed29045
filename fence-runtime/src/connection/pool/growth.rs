//! Opens the further job connections that the budget wants.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::{Connections, User};
use crate::{backend::Backend, connection::idle::close_all, limits::CONNECT_RETRY_DELAY};

/// The delay after the server has refused a further connection. It logs each refusal.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long growth waits for jobs that are connecting. A branch that is not polled never ends that.
const OPENING_WAIT: Duration = Duration::from_secs(1);

impl<DB: Backend> Connections<DB> {
    /// Starts a task, because the branch of the job that waits may not be polled meanwhile.
    pub(super) fn grow(self: &Arc<Self>, user: User) {
        let Ok(mut next_growth) = self.next_growth.clone().try_lock_owned() else { return };
        if Instant::now() < *next_growth {
            return;
        }
        let pool = self.clone();
        let growing = async move {
            if let Err(error) = pool.open_wanted(user).await {
                debug!(%error, "a further job connection could not be opened; the job waits");
                *next_growth = Instant::now() + RETRY_DELAY;
            }
        };
        tokio::spawn(growing.boxed());
    }

    async fn open_wanted(self: &Arc<Self>, user: User) -> sqlx::Result<()> {
        let started = Instant::now();
        loop {
            self.job_budget.set_open(self.jobs.open());
            if !self.job_budget.wants_another() {
                return Ok(());
            }
            // Connections that jobs are still opening would come on top of the limit.
            if self.jobs.open() < self.job_budget.lent() && started.elapsed() < OPENING_WAIT {
                sleep(CONNECT_RETRY_DELAY).await;
                continue;
            }
            // If the server has room for only one more connection, lease queries must get it.
            self.take(User::LeaseQuery).await?.finished();
            let live = self.connect(user, self.silence_timeout()).await?;
            if self.job_budget.lent() == 0 {
                // The jobs have ended, and a shutdown may have closed the idle connections.
                close_all(vec![live]).await;
            } else {
                self.put_back(user, live);
            }
        }
    }
}
