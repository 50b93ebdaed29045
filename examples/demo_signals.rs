//! Lets the `reconciliation` and `service` demos exit without leaving processes or files behind.

/// Waits for Ctrl-C, SIGTERM or SIGHUP.
pub(crate) async fn interrupted() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        if let [Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)] = kinds.map(signal) {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
            return;
        }
    }
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Kills a process, even a frozen one, and waits for it so that its files can be removed.
#[cfg(unix)]
pub(crate) fn kill_and_wait(child: &mut tokio::process::Child) {
    use std::time::{Duration, Instant};

    let _ = child.start_kill();
    let start = Instant::now();
    while matches!(child.try_wait(), Ok(None)) && start.elapsed() < Duration::from_secs(2) {
        std::thread::sleep(Duration::from_millis(2));
    }
}
