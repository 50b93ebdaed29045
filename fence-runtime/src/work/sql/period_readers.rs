//! `fenced_job_period_readers`: the schedules whose runs have called `ctx.period()`.
//!
//! The macro sees such a call in the job's body, but not in a helper.

use crate::{
    base::model::lease::LeaseName,
    db::{Link, List, statements, values},
    work::plan::rows::new_version,
};

statements! {
    with super::fragments;

    /// The new version makes every plan outdated that was made without this.
    REVISE_READER = "
        UPDATE {schedules} SET version = $new_version, updated_at = {now},
            required = CASE WHEN $required = 1 THEN 1 ELSE required END
        WHERE lease_name = $lease AND schedule_id = $schedule_id";

    ADD_READER = "
        INSERT{ignore} INTO {period_readers} (lease_name, schedule_id)
        VALUES ($lease, $schedule_id){or_skip}";

    REQUIRE_OPEN_PERIODS = "
        UPDATE {work} SET required = 1
        WHERE lease_name = $lease AND schedule_id = $schedule_id AND kind = 'occurrence'
            AND state IN ('waiting', 'running') AND ordinal IS NOT NULL
            AND period_start < period_end";
}

/// `{reads_period}`: 1 if the schedule `s` has a row here.
pub(super) const READS_PERIOD: &str = "
    (SELECT 1 FROM {period_readers} q
     WHERE q.lease_name = s.lease_name AND q.schedule_id = s.schedule_id)";

/// With `becomes_required`, the job and its open periods are required from now on.
pub(crate) async fn note(
    link: &mut Link<'_>,
    lease: &LeaseName,
    schedule_id: i64,
    becomes_required: bool,
) -> sqlx::Result<()> {
    let values = values!(
        lease: lease, schedule_id: schedule_id, required: becomes_required,
        new_version: new_version(),
    );
    let list = List::of(&[REVISE_READER, ADD_READER], &values).and_if(
        becomes_required,
        &[REQUIRE_OPEN_PERIODS],
        &values,
    );
    link.write(list).await.map(drop)
}
