//! The part of `dismiss` that closes conflicts of two names.

use std::time::Duration;

use fence_runtime::admin::Selector;

use crate::{
    action_args::Selection, database::AnyAdmin, exit::Result, output::count, prompt::confirm,
};

/// `fence status` may have reported a conflict with any `--grace`.
fn without_grace(admin: &AnyAdmin) -> AnyAdmin {
    admin.with_grace_period(Duration::ZERO)
}

/// What [`dismiss`] would close, if anything.
pub(crate) async fn preview(admin: &AnyAdmin, selector: &Selector) -> Result<Option<String>> {
    let jobs = without_grace(admin).jobs(selector).await?.jobs;
    let conflicts: u64 = jobs.iter().map(|job| job.conflicts).sum();
    Ok((conflicts > 0).then(|| {
        let conflicts = count(conflicts as usize, "conflict");
        format!(
            "This closes {conflicts} of two names. A conflict returns if both are still in use."
        )
    }))
}

/// Returns the number of conflicts that it has closed.
pub(crate) async fn dismiss(
    admin: &AnyAdmin,
    selector: &Selector,
    args: &Selection,
) -> Result<usize> {
    let Some(effect) = preview(admin, selector).await? else { return Ok(0) };
    if !args.yes {
        confirm(&effect).await?;
    }
    let reason = args.reason.as_deref().unwrap_or("");
    Ok(without_grace(admin).dismiss_conflicts(selector, reason).await? as usize)
}
