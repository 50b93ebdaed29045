//! What an edit of the schedule makes due. See "Change a schedule" in `docs/schedules.md`.

use super::{
    job::{daily_at, failing, healthy, hours, optional, required},
    table::{case, check},
};
use crate::base::model::work::Work;

#[test]
fn a_moved_job_neither_repeats_time_nor_leaves_a_gap() {
    let moved_later = || healthy(daily_at(2)).at("Tue 02:30").succeeds().deploy(daily_at(3));
    check([
        case(
            "an occurrence within half a period after the last one is skipped",
            moved_later(),
            "skips Tue 03:00..Tue 03:00, waits until Wed 03:00",
        ),
        case(
            "the next period covers its time",
            moved_later().succeeds().at("Wed 03:00"),
            "runs Tue 02:00..Wed 03:00, waits until Thu 03:00",
        ),
        case(
            "a revert continues where the last period ended",
            moved_later().succeeds().at("Wed 03:00").succeeds().deploy(daily_at(2)).at("Thu 02:00"),
            "runs Wed 03:00..Thu 02:00, waits until Fri 02:00",
        ),
        case(
            "an occurrence that has just passed stands in for the former one",
            healthy(daily_at(3)).at("Tue 02:30").deploy(daily_at(2)),
            "runs Mon 03:00..Tue 02:00, waits until Wed 02:00",
        ),
        case(
            "an occurrence that was already due keeps its period",
            failing(required()).at("Tue 06:00").deploy(daily_at(12)),
            "runs Mon..Tue (attempt 2), waits until Tue 12:00",
        ),
    ]);
}

#[test]
fn a_new_length_runs_its_latest_occurrence_at_once() {
    let hourly = || Work::every(hours(1), hours(0)).ignores_period();
    check([
        case(
            "from the end of the last period",
            healthy(required()).deploy(hourly()),
            "runs Mon..Mon 03:00, waits until Mon 04:00",
        ),
        case(
            "with an empty period, if earlier ones cover its time",
            healthy(hourly()).deploy(optional()),
            "runs Mon..Mon, waits until Tue",
        ),
        case(
            "which a required job leaves out",
            healthy(hourly()).deploy(required()),
            "waits until Tue",
        ),
    ]);
}

#[cfg(feature = "cron")]
#[test]
fn an_edit_of_cron_makes_no_past_time_due() {
    let utc = |expression| Work::cron(expression, "UTC").ignores_period();
    let midnight = |zone| Work::cron("0 0 * * *", zone).ignores_period();
    let moved_west = || healthy(midnight("Europe/Berlin")).deploy(midnight("America/New_York"));
    check([
        case(
            "a new occurrence before the edit does not run",
            healthy(utc("0 0 * * *")).at("Mon 12:00").deploy(utc("0 0,6 * * *")),
            "waits until Tue",
        ),
        case(
            "a zone further west does not repeat Monday's midnight",
            moved_west().succeeds().at("Mon 04:00"),
            "waits until Tue 05:00",
        ),
        case(
            "its next period covers the wait",
            moved_west().succeeds().at("Tue 05:00"),
            "runs Sun 23:00..Tue 05:00, waits until Wed 05:00",
        ),
    ]);
}
