//! `retry --wait`.

use std::time::{Duration, Instant};

use fence_runtime::{
    ErrorKind,
    admin::{AwaitedWork, Selector},
};
use tokio::time::sleep;

use crate::{
    database::AnyAdmin,
    exit::{Exit, Result},
    prompt::Progress,
    time::duration,
};

/// The delay between polls grows to this.
const LONGEST_DELAY: Duration = Duration::from_secs(1);
/// Longer than a scheduler waits before it tries a request again.
const WARNING_DELAY: Duration = Duration::from_secs(15);

/// Waits through outages of the database and of the replicas, for up to `timeout` each. Returns how
/// many retries are still pending.
pub(crate) async fn wait(
    admin: &AnyAdmin,
    selector: &Selector,
    failing: &mut AwaitedWork,
    total: u64,
    timeout: Duration,
) -> Result<u64> {
    let (mut progress, mut delay) = (Progress::new("retrying", total), Duration::from_millis(50));
    let (mut pending, mut advanced, mut has_warned) = (total, Instant::now(), false);
    loop {
        let problem = match admin.pending_attempts(selector, failing).await {
            Ok(now) if now.total == now.blocked => return Ok(now.total),
            Ok(now) => {
                if std::mem::replace(&mut pending, now.total) > now.total || now.active > 0 {
                    (advanced, has_warned) = (Instant::now(), false);
                }
                progress.set(total.saturating_sub(pending));
                let quiet = duration(advanced.elapsed().min(timeout));
                let advice = "check the replicas, and that their lists have this work";
                Ok(format!("no scheduler has started a retry for {quiet}: {advice}"))
            }
            Err(error) if error.kind() == ErrorKind::Database => Err(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let is_over = advanced.elapsed() > timeout;
        match &problem {
            Err(error) if is_over => {
                let message = format!("the result of the retries is unknown: {error}");
                return Err(Exit::Failed.because(message));
            }
            Ok(text) | Err(text)
                if is_over || (!has_warned && advanced.elapsed() > WARNING_DELAY) =>
            {
                progress.log(&format!("warning: {text}"));
                has_warned = true;
            }
            _ => {}
        }
        if is_over {
            return Ok(pending);
        }
        sleep(delay).await;
        delay = LONGEST_DELAY.min(delay * 2);
    }
}
