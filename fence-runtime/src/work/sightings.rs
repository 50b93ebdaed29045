//! Reports that a job is in use, for the check that two jobs do not share a schedule row.

use std::sync::Arc;

use tracing::warn;

use super::tracking::TARGET;
use crate::{
    lease::state::shared::FenceState,
    work::{
        plan::conflict::Sighting,
        sql::live_names::{self, Reporter},
    },
};

/// A report that cannot be stored stops no job, so this only logs errors.
pub(crate) async fn report(shared: &FenceState, reporter: Reporter, sightings: Arc<[Sighting]>) {
    if sightings.is_empty() {
        return;
    }
    let failed = "the names of jobs could not be reported";
    let stored = shared.run_query(failed, (reporter, sightings.clone()), |link, it| {
        Box::pin(live_names::report(link, it.0, &it.1))
    });
    if let Err(error) = stored.await {
        warn!(target: TARGET, "{error}");
    }
}
