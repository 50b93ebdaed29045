//! Stands in for the crate `tokio` beside a printed job, so that no test waits for a real timeout.

pub mod time {
    use std::time::Duration;

    /// Fails unless the call is ready at once. The test's provider either is, or hangs.
    pub fn timeout<F: Future>(_: Duration, call: F) -> tokio::time::Timeout<F> {
        tokio::time::timeout(Duration::ZERO, call)
    }
}
