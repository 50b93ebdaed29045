//! Captures all events of a test's thread, including those of sqlx.

use std::{cell::RefCell, io};

use tracing_subscriber::{filter::dynamic_filter_fn, fmt, prelude::*};

thread_local! {
    /// Every event of this thread, at every level, once a test has set it.
    static LOG: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

pub(crate) struct Log;

impl Log {
    pub(crate) fn take() -> String {
        String::from_utf8(LOG.take().unwrap()).unwrap()
    }

    pub(crate) fn start() {
        let is_on = dynamic_filter_fn(|_, _| LOG.with_borrow(Option::is_some));
        // The first test installs the subscriber.
        _ = tracing_subscriber::registry()
            .with(is_on)
            .with(fmt::layer().with_writer(|| Log))
            .try_init();
        LOG.set(Some(Vec::new()));
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.as_mut().map_or(Ok(bytes.len()), |log| log.write(bytes)))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
