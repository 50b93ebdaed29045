//! The operator's methods of [`Fence`]. Without `.history` they use only the lease table.

use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::{
    HistoryOutcome, LeaseStatus, Revocation,
    actions::{TARGET, check_reason},
    revoke::{check_floor, never_acquired},
};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    backend::{Backend, LeaseRow, leases},
    error::Error,
    fence::Fence,
    model::lease::LeaseName,
};

/// # Older operator methods: use `admin` instead
///
/// These methods stay supported. [`admin`](Self::admin) has the same actions, always records them
/// with a reason, and also covers jobs and units of work.
impl<DB: Backend> Fence<DB> {
    /// Lists all leases, ordered by name. [`Admin::status`](super::Admin::status) has pages and
    /// filters.
    ///
    /// # Errors
    /// [`ErrorKind::Database`].
    pub async fn leases(&self) -> Result<Vec<LeaseStatus>, Error> {
        let rows = self.select(None).await?;
        Ok(rows.into_iter().map(LeaseStatus::read).collect())
    }

    /// Returns the state of one lease, or `None` if it was never acquired or paused.
    ///
    /// # Errors
    /// [`ErrorKind::Database`].
    pub async fn inspect(&self, lease: &LeaseName) -> Result<Option<LeaseStatus>, Error> {
        let rows = self.select(Some(lease.clone())).await?;
        Ok(rows.into_iter().next().map(LeaseStatus::read))
    }

    async fn select(&self, lease: Option<LeaseName>) -> Result<Vec<LeaseRow>, Error> {
        let rows = self.shared.run_query("the leases could not be read", lease, |link, lease| {
            Box::pin(leases::select(link, lease.as_ref()))
        });
        rows.await
    }

    /// Stops all replicas from starting the lease's jobs until [`resume`](Self::resume). A running
    /// job is [told to stop](crate::FenceCtx::stopping); [`revoke`](Self::revoke)
    /// ends one that does not.
    ///
    /// The reason appears in [`RunError::Paused`](crate::RunError::Paused) and
    /// [`leases`](Self::leases). Pausing a lease that was never acquired works, but logs a warning
    /// because the name may be wrong. On PostgreSQL the change is durable even with
    /// `synchronous_commit = off`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the reason is empty, exceeds 500 characters or contains control
    /// characters. [`ErrorKind::Database`].
    ///
    /// # Cancel safety
    /// After a cancellation or a timeout the change may still take effect, even after a later call
    /// has returned. Check with [`inspect`](Self::inspect).
    pub async fn pause(&self, lease: &LeaseName, reason: &str) -> Result<(), Error> {
        check_reason(lease, "a pause", reason)?;
        self.admin().pause_lease(lease, reason, false).await?;
        self.record(lease, HistoryOutcome::Paused, reason).await;
        Ok(())
    }

    /// Ends a [`pause`](Self::pause).
    ///
    /// # Errors
    /// [`ErrorKind::Config`] when there is no such lease, [`ErrorKind::Database`].
    ///
    /// # Cancel safety
    /// As [`pause`](Self::pause).
    pub async fn resume(&self, lease: &LeaseName) -> Result<(), Error> {
        if !self.admin().resume_lease(lease).await? {
            return Err(never_acquired(lease));
        }
        self.record(lease, HistoryOutcome::Resumed, "").await;
        Ok(())
    }

    /// Takes the lease from its holder. New fenced transactions are rejected at once. The call then
    /// waits up to `wait` for open ones, and raises the token as a takeover does. Last, it ends the
    /// sessions of the holder's [fenced pool](crate::manual::fenced_pool), if it has one.
    ///
    /// ```no_run
    /// # use fence_runtime::{Backend, Error, Fence};
    /// # async fn example<DB: Backend>(fence: Fence<DB>) -> Result<(), Error> {
    /// use fence_runtime::{LeaseName, Revocation};
    /// use std::time::Duration;
    ///
    /// let lease = LeaseName::new("admin:reconciliation")?;
    /// match fence.revoke(&lease, Duration::from_secs(30)).await? {
    ///     Revocation::Complete { fence_token } => println!("at {fence_token}"),
    ///     Revocation::Draining { fence_token } => println!("{fence_token} writes"),
    ///     _ => {}
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the lease does not exist, or [`ErrorKind::Database`]. On SQLite an
    /// open fenced transaction blocks all writers. If it outlasts `wait`, the call fails with
    /// [`ErrorKind::Database`] and revokes nothing. If a pool's session does not end within `wait`,
    /// or within 5 s if that is longer, the error says that the token was raised.
    ///
    /// # Cancel safety
    /// After a cancellation either step may have happened. It is safe to call again.
    pub async fn revoke(&self, lease: &LeaseName, wait: Duration) -> Result<Revocation, Error> {
        let started = Instant::now();
        let revocation = self.admin().revoke_lease(lease, wait).await?;
        self.record(lease, HistoryOutcome::Revoke, "").await;
        self.admin().drain_after(revocation, lease, started, wait).await
    }

    /// [Revokes](Self::revoke) the lease and raises its token, so that the next token exceeds
    /// `floor`. Creates the lease if it does not exist.
    ///
    /// Call it before jobs run again after a restore, the promotion of a lagging replica, or an
    /// emptied lease table. Otherwise tokens are reused. Pass the highest token that your own rows
    /// and external systems have seen.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if `floor` is below 1 or above 2⁶², and the errors of
    /// [`revoke`](Self::revoke).
    ///
    /// # Cancel safety
    /// As for [`revoke`](Self::revoke).
    pub async fn raise_floor(
        &self,
        lease: &LeaseName,
        floor: i64,
        wait: Duration,
    ) -> Result<Revocation, Error> {
        check_floor(lease, floor)?;
        let started = Instant::now();
        let revocation = self.admin().raise_lease(lease, floor, wait).await?;
        self.record(lease, HistoryOutcome::RaiseFloor, "").await;
        self.admin().drain_after(revocation, lease, started, wait).await
    }

    async fn record(&self, lease: &LeaseName, kind: HistoryOutcome, reason: &str) {
        let admin = self.admin();
        if admin.retention().is_some()
            && let Err(error) = admin.record(admin.action(lease, kind, reason)).await
        {
            warn!(target: TARGET, %lease, %error, "action is missing from the history");
        }
    }
}
