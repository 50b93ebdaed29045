//! Lets the workspace's tests skip the start-up checks and migrations, which cost more than most of
//! the tests themselves.

use std::sync::OnceLock;

use super::builder::FenceBuilder;
use crate::{
    backend::{Backend, Driver, Probe, SessionSettings, Tables},
    error::Error,
};

/// What the PostgreSQL server supports; all unchecked fences of a process use the same server.
/// Querying it for each fence would cost a connection.
static POSTGRES: OnceLock<SessionSettings> = OnceLock::new();

impl<DB: Backend> FenceBuilder<DB> {
    /// Not public API. `build` assumes a suitable server, with current tables in this schema. It
    /// ignores this if the builder names a schema or a table prefix.
    #[doc(hidden)]
    pub fn __unchecked(mut self, schema: &str) -> Self {
        self.unchecked = Some(schema.to_owned());
        self
    }

    pub(super) fn unchecked_tables(&self) -> Option<Result<Tables, Error>> {
        let is_plain = self.schema.is_none() && self.table_prefix.is_empty();
        let schema = self.unchecked.as_deref().filter(|_| is_plain)?;
        Some(Tables::new(DB::Protocol::QUOTE, Some(schema), ""))
    }

    pub(super) fn remember_server(&self, server: SessionSettings) {
        if DB::Protocol::HAS_POOLERS && self.unchecked.is_some() {
            POSTGRES.get_or_init(|| server);
        }
    }

    /// `None` if `build` needs a connection of its own.
    pub(super) fn known_server(&self) -> Option<SessionSettings> {
        let has_triggers = !self.protect.is_empty() || !self.unprotect.is_empty();
        POSTGRES.get().copied().filter(|_| DB::Protocol::HAS_POOLERS && !has_triggers)
    }
}
