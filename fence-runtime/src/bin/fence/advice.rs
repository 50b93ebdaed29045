//! Says what to use instead of a command that has had no effect.

use fence_runtime::admin::{Selector, WorkAction};

use crate::{command, database::AnyAdmin, output::log};

/// The command has its result already, so an error here must not change that.
pub(crate) async fn advise(
    admin: &AnyAdmin,
    action: WorkAction,
    selector: &Selector,
    lease: Option<&str>,
) {
    let all = admin.advice(action, selector).await.unwrap_or_default();
    for advice in &all {
        log(&format!("note: {advice}."));
    }
    if all.is_empty() && action != WorkAction::Retry {
        let pause = command::action("pause", &[lease.unwrap_or("LEASE")], None);
        log(&format!("note: to keep a job from starting, use {pause}."));
    }
}
