//! A timer that does not depend on the caller's tokio runtime alone.
//!
//! A service's test may pause that runtime's clock, and a job may block its only thread. The
//! renewal thread has its own runtime, so a wait ends when its time has passed on either of them.

use std::{future::pending, pin::pin, time::Duration};

use futures_util::{
    FutureExt,
    future::{Either, select},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::Keeper;

/// The default has no renewal thread, and uses only the caller's runtime.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timer<'a>(Option<&'a Keeper>);

impl Keeper {
    pub(crate) fn timer(&self) -> Timer<'_> {
        Timer(Some(self))
    }
}

impl Timer<'_> {
    pub(crate) async fn sleep(self, duration: Duration) {
        let Some(keeper) = self.0 else { return sleep(duration).await };
        let (mut wake, woken) = oneshot::channel();
        let alarm = async move {
            if timeout(duration, wake.closed()).await.is_err() {
                let _ = wake.send(());
            }
        };
        let on_keeper = async {
            // After a shutdown, the renewal thread may have ended.
            if woken.await.is_err() {
                pending::<()>().await;
            }
        };
        // The alarm starts after the first poll of `on_keeper`, so that the caller always yields.
        let on_caller = async {
            keeper.spawn(alarm.boxed());
            sleep(duration).await;
        };
        select(pin!(on_keeper), pin!(on_caller)).await;
    }

    /// Returns `None` if `work` has not finished within `duration`.
    pub(crate) async fn timeout<F: Future>(self, duration: Duration, work: F) -> Option<F::Output> {
        match select(pin!(work), pin!(self.sleep(duration))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }
}

/// Measures time as a [`Timer`] waits for it: on whichever clock has advanced more.
pub(crate) struct Stopwatch {
    on_runtime: Instant,
    real: std::time::Instant,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self { on_runtime: Instant::now(), real: std::time::Instant::now() }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.on_runtime.elapsed().max(self.real.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stopwatch_follows_both_clocks() {
        let stopwatch = Stopwatch::start();
        std::thread::sleep(Duration::from_millis(5));
        assert!(stopwatch.elapsed() >= Duration::from_millis(5));
        Timer::default().sleep(Duration::from_secs(3600)).await;
        assert!(stopwatch.elapsed() >= Duration::from_secs(3600));
    }
}
