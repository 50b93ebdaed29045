//! Captures all events of a test's thread, including those of sqlx.

use std::{fs, sync::Arc};

use tempfile::NamedTempFile;
use tracing::{Level, subscriber::DefaultGuard};

pub(crate) struct Log {
    file: NamedTempFile,
    _subscriber: DefaultGuard,
}

impl Log {
    pub(crate) fn start() -> Self {
        // With a single subscriber, tracing would let another thread turn a callsite off for good.
        fence_tests::log::capture();
        let file = NamedTempFile::new().unwrap();
        let writer = Arc::new(file.reopen().unwrap());
        let subscriber = tracing_subscriber::fmt().with_max_level(Level::TRACE).with_writer(writer);
        Self { file, _subscriber: tracing::subscriber::set_default(subscriber.finish()) }
    }

    pub(crate) fn finish(self) -> String {
        fs::read_to_string(self.file.path()).unwrap()
    }
}
