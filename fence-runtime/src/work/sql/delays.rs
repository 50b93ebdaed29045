//! `fenced_job_delays`: the option `delay` of each schedule that has one.
//!
//! A replica starts a period by its own options. The stored delay serves the status and the
//! operators' commands, which must work without a replica.

use crate::{
    db::{List, Values, statements, values},
    work::plan::changes::ScheduleChange,
};

statements! {
    with super::fragments;

    REMOVE_DELAY = "
        DELETE FROM {delays} WHERE lease_name = {if_saved} AND schedule_id = $saved_id";

    ADD_DELAY = "
        INSERT INTO {delays} (lease_name, schedule_id, start_delay)
        SELECT $lease, $saved_id, $start_delay
        FROM (SELECT 1 AS one) one WHERE {if_saved} IS NOT NULL";
}

/// Follows the statement that stores the schedule row. It is empty unless the delay has changed.
pub(super) fn store(change: &ScheduleChange, base: &Values) -> List {
    let delay = change.row.start_delay;
    if delay == change.read.as_ref().map_or(0, |it| it.start_delay) {
        return List::default();
    }
    let values = values!(..base, start_delay: delay);
    List::of(&[REMOVE_DELAY], &values).and_if(delay > 0, &[ADD_DELAY], &values)
}
