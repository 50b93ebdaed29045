//! A service with a fence and a pool, in the version of sqlx that the module `version` provides.

use std::{ops::Deref, sync::Arc};

use fence_runtime::{FenceBuilder, FenceCtx};
use fence_tests::{
    jobs::Body,
    owner::Named,
    stepper::{Answer, Refused},
};

use super::*;

pub(super) type PoolOf<D> = Pool<<D as PoolDb>::Sqlx>;

/// It dereferences to its fence.
pub(super) struct Service<D: PoolDb> {
    fence: Fence<D::Db>,
    pub(super) pool: PoolOf<D>,
    source: D::Source,
}

/// A job's context, whose `fenced_pool` is made from the service's pool.
pub(super) struct PoolCtx<'c, D: PoolDb> {
    ctx: &'c FenceCtx<D::Db, Named>,
    source: D::Source,
}

/// Creates the table of [`WRITE`], and returns A's service.
pub(super) async fn service<D: PoolDb>(db: &D) -> Service<D> {
    create_table(db).await;
    Service::with_pool(db, PoolOptions::new()).await
}

impl<D: PoolDb> Service<D> {
    pub(super) async fn new(
        settings: PoolOptions<D::Sqlx>,
        options: ConnectOptionsOf<D::Db>,
        builder: impl FnOnce(fence_runtime::sqlx::Pool<D::Db>) -> FenceBuilder<D::Db>,
    ) -> Self {
        let pool = settings.connect_lazy_with(D::convert(options.clone()));
        let fence = builder(D::pool_of_fence(&pool, options)).build().await.unwrap();
        Self { fence, source: D::source(&pool), pool }
    }

    pub(super) async fn with_pool(db: &D, settings: PoolOptions<D::Sqlx>) -> Self {
        Self::new(settings, db.options("a"), |pool| db.builder(pool)).await
    }

    /// Only renewals bypass the proxy.
    pub(super) async fn behind_proxy(db: &D) -> (Arc<Proxy>, Self)
    where
        ConnectOptionsOf<D::Db>: Route,
    {
        let (proxy, options) = Proxy::before(db, "a").await;
        let builder = |pool| db.builder(pool).keeper_options(db.options("a keeper"));
        (Arc::new(proxy), Self::new(PoolOptions::new().max_connections(2), options, builder).await)
    }

    pub(super) fn job<T: Send + 'static, E: Send + 'static>(
        &self,
        lease: &str,
        body: impl for<'c> FnOnce(&'c PoolCtx<'c, D>) -> Body<'c, T, E> + Send + 'static,
    ) -> Job<'static, D::Db, T, E> {
        let source = self.source.clone();
        job(lease, move |ctx| Box::pin(async move { body(&PoolCtx { ctx, source }).await }))
    }

    /// Starts a run that opens its pool, and then waits.
    pub(super) async fn owner(
        &self,
        lease: &str,
    ) -> Result<PoolOwner<D::Db, PoolOf<D>>, RunError<Error>> {
        let source = self.source.clone();
        PoolOwner::opening(&self.fence, lease, Work::unnamed(), move |ctx| {
            Box::pin(async move { D::fenced_pool(ctx, &source).await.map(Some) })
        })
        .await
    }
}

impl<D: PoolDb> Deref for Service<D> {
    type Target = Fence<D::Db>;

    fn deref(&self) -> &Fence<D::Db> {
        &self.fence
    }
}

impl<D: PoolDb> PoolCtx<'_, D> {
    pub(super) async fn fenced_pool(&self) -> Result<PoolOf<D>, Error> {
        D::fenced_pool(self.ctx, &self.source).await
    }
}

impl<D: PoolDb> Deref for PoolCtx<'_, D> {
    type Target = FenceCtx<D::Db, Named>;

    fn deref(&self) -> &Self::Target {
        self.ctx
    }
}

/// Runs SQL through a pool, as an existing helper would.
pub(super) async fn through<D: PoolDb>(pool: &PoolOf<D>, sql: impl AsRef<str>) -> Answer {
    let failed =
        |error: sqlx::Error| Refused { code: "acquire".into(), message: error.to_string() };
    D::send(&mut *pool.acquire().await.map_err(failed)?, sql.as_ref()).await
}
