//! Lets the workspace's tests skip the start-up checks and migrations, which cost more than most of
//! the tests themselves.

use super::builder::FenceBuilder;
use crate::{
    backend::{Backend, Driver, Tables},
    error::Error,
};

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
}
