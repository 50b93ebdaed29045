//! Makes an [`Admin`], from a fence or without one.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use futures_util::FutureExt;
use sqlx::Pool;

use super::{Admin, DEFAULT_GRACE_PERIOD, DEFAULT_HUNG_AFTER};
use crate::{
    base::error::Error,
    db::Backend,
    fence::{Fence, builder::FenceBuilder, startup},
};

/// Configures an [`Admin`] for a tool that runs no jobs.
#[derive(Debug)]
#[must_use = "call `build().await`"]
pub struct AdminBuilder<DB: Backend> {
    fence: FenceBuilder<DB>,
    actor: Option<String>,
}

/// # Status, history and retries
impl<DB: Backend> Fence<DB> {
    /// Returns the operator's API over this fence's tables and connections.
    #[must_use]
    pub fn admin(&self) -> Admin<DB> {
        Admin {
            connections: self.shared.connections.clone(),
            tables: self.shared.tables.clone(),
            fence: Some(self.shared.clone()),
            actor: self.shared.holder.as_str().into(),
            grace_period: DEFAULT_GRACE_PERIOD,
            hung_after: DEFAULT_HUNG_AFTER,
            shown: None,
            database: PhantomData,
        }
    }
}

impl<DB: Backend> Admin<DB> {
    /// Starts to build an `Admin` that connects with this pool's options and `after_connect` hook.
    /// It starts no thread, and reading needs only SELECT.
    pub fn builder(pool: Pool<DB>) -> AdminBuilder<DB> {
        AdminBuilder { fence: Fence::builder(pool), actor: None }
    }
}

impl<DB: Backend> AdminBuilder<DB> {
    /// The service's [`FenceBuilder::schema`].
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.fence = self.fence.schema(schema);
        self
    }

    /// The service's [`FenceBuilder::table_prefix`].
    pub fn table_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.fence = self.fence.table_prefix(prefix);
        self
    }

    /// As [`FenceBuilder::response_timeout`].
    pub fn response_timeout(mut self, timeout: Duration) -> Self {
        self.fence = self.fence.response_timeout(timeout);
        self
    }

    /// The name under which actions are recorded. Default: program, process ID and host.
    pub fn actor(mut self, actor: impl Into<String>) -> Self {
        self.actor = Some(actor.into());
        self
    }

    /// Connects, finds the tables where [`FenceBuilder::build`] would, and checks that they are
    /// migrated and readable. It creates no table.
    ///
    /// # Errors
    /// As for [`Admin`].
    pub async fn build(self) -> Result<Admin<DB>, Error> {
        let pool = self.fence.checked_pool()?;
        let (connections, tables) = startup::locate(pool, &self.fence.config).boxed().await?;
        let admin = Admin {
            connections,
            tables: Arc::new(tables),
            fence: None,
            actor: Arc::default(),
            grace_period: DEFAULT_GRACE_PERIOD,
            hung_after: DEFAULT_HUNG_AFTER,
            shown: None,
            database: PhantomData,
        };
        Ok(admin.with_actor(&self.actor.unwrap_or_else(startup::default_holder)))
    }
}
