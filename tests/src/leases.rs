//! Reads the rows of the lease table through a fence's `Admin`.

use fence_runtime::{
    Backend, Error, Fence, LeaseName, LeaseStatus,
    admin::{MAX_PAGE_SIZE, StatusQuery},
};
use futures_util::future::BoxFuture;

/// Shortens the tests that look only at leases.
pub trait ReadLeases {
    /// The state of one lease, or `None` if it has no row.
    fn lease_status<'a>(
        &'a self,
        lease: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<LeaseStatus>, Error>>;

    /// The state of every lease, ordered by name.
    fn lease_statuses(&self) -> BoxFuture<'_, Result<Vec<LeaseStatus>, Error>>;
}

impl<DB: Backend> ReadLeases for Fence<DB> {
    fn lease_status<'a>(
        &'a self,
        lease: &'a LeaseName,
    ) -> BoxFuture<'a, Result<Option<LeaseStatus>, Error>> {
        Box::pin(async move { Ok(self.admin().lease(lease).await?.and_then(|it| it.lease)) })
    }

    fn lease_statuses(&self) -> BoxFuture<'_, Result<Vec<LeaseStatus>, Error>> {
        Box::pin(async move {
            let mut query = StatusQuery::new().limit(MAX_PAGE_SIZE);
            let mut all = Vec::new();
            loop {
                let page = self.admin().status(&query).await?;
                all.extend(page.leases.into_iter().filter_map(|it| it.lease));
                let Some(next) = page.next else { return Ok(all) };
                query = query.after(next);
            }
        })
    }
}
