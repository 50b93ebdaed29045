//! What runs after downtime. See "Missed occurrences" in `docs/schedules.md`, and
//! `docs/api/FenceCtx.step.md`.

use super::{
    job::{failing, healthy, hours, optional, required},
    table::{case, check},
};
use crate::base::model::work::Work;

#[test]
fn downtime_skips_what_catch_up_does_not_cover() {
    let hourly = Work::every(hours(1), hours(0)).ignores_period().required(true);
    check([
        case(
            "only the latest occurrence runs",
            healthy(optional()).at("Thu"),
            "skips Mon..Tue, skips Tue..Wed, runs Wed..Thu, waits until Fri",
        ),
        case(
            "a required job lists the others",
            healthy(required()).at("Wed"),
            "lists Mon..Tue as missed, runs Tue..Wed, waits until Thu",
        ),
        case(
            "`catch_up` runs earlier ones first",
            healthy(required().catch_up(1)).at("Thu"),
            "lists Mon..Tue as missed, runs Tue..Wed, runs Wed..Thu, waits until Fri",
        ),
        case(
            "a pause hides no missed period",
            healthy(required()).paused().at("Tue").succeeds().at("Wed"),
            "lists Mon..Tue as missed, is paused",
        ),
        case(
            "more than 100 missed occurrences are one range",
            healthy(hourly).at("Sat"),
            "lists Mon 03:00..Fri 23:00 as missed, runs Fri 23:00..Sat, waits until Sat 01:00",
        ),
    ]);
}

#[test]
fn start_within_limits_lateness() {
    let punctual = || required().start_within(hours(2));
    let reader = || required().reads_period().start_within(hours(2));
    check([
        case(
            "the default wait after a period's end does not count",
            healthy(reader()).at("Tue 02:00").seconds_later(5),
            "runs Mon..Tue, waits until Wed 00:01",
        ),
        case("at the limit", healthy(punctual()).at("Tue 02:00"), "runs Mon..Tue, waits until Wed"),
        case(
            "after the limit",
            healthy(punctual()).at("Tue 02:01"),
            "lists Mon..Tue as too_late, waits until Wed",
        ),
        case(
            "it also ends retries",
            failing(punctual()).at("Tue 02:01"),
            "lists Mon..Tue as too_late, waits until Wed",
        ),
        case(
            "it counts from the end of the delay",
            healthy(punctual().delay(hours(3))).at("Tue 05:00"),
            "runs Mon..Tue, waits until Wed",
        ),
    ]);
}

#[test]
fn half_done_work_is_never_missed() {
    let half_done = |work| healthy(work).at("Tue").fails_after_a_step().at("Wed");
    check([
        case(
            "it continues first, whatever `catch_up` is",
            half_done(optional()),
            "runs Mon..Tue (attempt 2), runs Tue..Wed, waits until Thu",
        ),
        case(
            "after a late retry has failed too, untried occurrences go first",
            half_done(optional().catch_up(1)).fails().at("Wed 01:00"),
            "runs Tue..Wed, runs Mon..Tue (attempt 3), waits until Thu",
        ),
        case(
            "without `catch_up` it is then given up, and its steps make it required",
            half_done(optional()).fails(),
            "lists Mon..Tue as given_up, runs Tue..Wed, waits until Thu",
        ),
    ]);
}
