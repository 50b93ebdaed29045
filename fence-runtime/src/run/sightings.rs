//! Reports that a job is in use, for the check that two jobs do not share a schedule row.

use std::sync::Arc;

use tracing::warn;

use super::tracking::TARGET;
use crate::{
    backend::{
        Backend,
        live_names::{self, Reporter},
        optional::LIVE_NAMES,
    },
    plan::conflict::Sighting,
    state::shared::{Advice, Shared},
};

/// A report that cannot be stored stops no job, so this only logs errors.
pub(crate) async fn report<DB: Backend>(
    shared: &Shared<DB>,
    reporter: Reporter,
    sightings: Arc<[Sighting]>,
) {
    if sightings.is_empty() {
        return;
    }
    let failed = "the names of jobs could not be reported";
    let stored = shared.run_query(failed, (reporter, sightings.clone()), |link, it| {
        Box::pin(live_names::report(link, it.0, &it.1))
    });
    let Err(error) = stored.await else { return };
    let missing =
        error.as_sqlx().and_then(|it| LIVE_NAMES.explain::<DB::Protocol>(&shared.tables, it));
    let Some(missing) = missing else {
        return warn!(target: TARGET, "{error}");
    };
    let undeclared = sightings.iter().filter(|it| it.is_declared == Some(false));
    for Sighting { lease, job, other_job, .. } in undeclared {
        if shared.warns_of(Advice::UncheckedNames, job) {
            warn!(
                target: TARGET, lease, job = &**job, other = &**other_job,
                "the job shares its periods with another name. After a rename, add `renamed_from`. \
                 If they are two jobs, each misses the other's periods: give one another lease and \
                 a new `starts`. The status cannot check which it is: {missing}"
            );
        }
    }
}
