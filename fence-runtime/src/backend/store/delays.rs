//! `fenced_job_delays`: the option `delay` of each schedule that has one.
//!
//! A replica starts a period by its own options. The stored delay serves the status and the
//! operators' commands, which must work without a replica.

use super::optional::{DELAYS, is_unusable};
use crate::{
    backend::{Link, List, Protocol, Values, fetch, statements, values},
    plan::changes::ScheduleChange,
};

statements! {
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

/// Whether any job has a delay. False also if the table is missing, or this login may not read it.
pub(crate) async fn exist<P: Protocol>(link: &mut Link<'_, P>) -> sqlx::Result<bool> {
    // A query of a missing table would add an error to PostgreSQL's log for each report.
    if !P::has_column(link.conn, link.tables, DELAYS.name, "start_delay").await? {
        return Ok(false);
    }
    let sql = format!("SELECT 1 FROM {} LIMIT 1", link.tables.delays());
    match fetch::<P>(link.conn, &sql).await {
        Err(error) if is_unusable::<P>(&error) => Ok(false),
        found => Ok(!found?.is_empty()),
    }
}
