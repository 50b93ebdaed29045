//! Which names are one job, and what two jobs on a lease do. See `docs/schedules.md`,
//! `docs/api/Work.renamed_from.md` and `docs/api/Admin.dismiss_conflicts.md`.

use super::{
    job::{daily_at, failing, healthy, required},
    table::{case, check, date},
};
#[cfg(feature = "cron")]
use crate::base::model::work::Work;

#[test]
fn the_same_schedule_continues_a_job() {
    let renamed = || healthy(required()).deploy(required().name("charge"));
    check([
        case(
            "the new name owes what the old one did",
            renamed().at("Wed"),
            "lists Mon..Tue as missed, runs Tue..Wed, waits until Thu",
        ),
        case(
            "it continues the old name's attempts",
            failing(required()).at("Tue 01:00").deploy(required().name("charge")),
            "runs Mon..Tue (attempt 2), waits until Wed",
        ),
        case(
            "the old name may be in a list that has not loaded",
            renamed().while_lists_load(),
            "waits for the lists",
        ),
        case(
            "another job of the process cannot reuse the former name",
            renamed().succeeds().deploy(required()).beside("charge"),
            "is rejected",
        ),
    ]);
}

#[test]
fn another_schedule_needs_renamed_from() {
    let undeclared = || daily_at(15).name("charge");
    let declared = || undeclared().renamed_from("bill");
    let deployed = |work| healthy(required()).deploy(work).succeeds();
    check([
        case(
            "with it, the periods follow each other",
            deployed(declared()).at("Mon 15:00"),
            "runs Mon..Mon 15:00, waits until Tue 15:00",
        ),
        case(
            "without it or `name`, the job is rejected",
            healthy(required().name("charge")).deploy(daily_at(15)),
            "is rejected",
        ),
        case(
            "unless the old job may be in a list that has not loaded",
            healthy(required().name("charge")).deploy(daily_at(15)).while_lists_load(),
            "waits for the lists",
        ),
        case(
            "with `name`, it is a new job, which overlaps the old one",
            deployed(undeclared()).at("Mon 15:00"),
            "runs Sun 15:00..Mon 15:00, waits until Tue 15:00",
        ),
        case(
            "it can be added until the new name has a period",
            deployed(undeclared().starts(date("Thu"))).deploy(declared()).at("Mon 15:00"),
            "runs Mon..Mon 15:00, waits until Tue 15:00",
        ),
        case(
            "after that, it is too late",
            deployed(undeclared().starts(date("Sun"))).deploy(declared()).at("Mon 15:00"),
            "runs Sun 15:00..Mon 15:00, waits until Tue 15:00",
        ),
        case(
            "it never names another job of the process",
            healthy(required()).deploy(declared()).beside("bill").succeeds().at("Mon 15:00"),
            "runs Sun 15:00..Mon 15:00, waits until Tue 15:00",
        ),
    ]);
}

#[cfg(feature = "cron")]
#[test]
fn a_period_is_skipped_if_another_job_has_used_its_key() {
    let second_on_tuesday = |is_required| {
        let first = Work::cron("0 0 * * *", "UTC").ignores_period();
        let second = Work::cron("0 0 * * MON,TUE,FRI", "UTC")
            .ignores_period()
            .name("report")
            .required(is_required);
        let both = healthy(first.clone()).deploy(second.clone()).succeeds();
        both.at("Tue").deploy(first).succeeds().deploy(second)
    };
    check([
        case(
            "a required job lists it",
            second_on_tuesday(true),
            "lists Mon..Tue as conflict, waits until Fri",
        ),
        case(
            "another job only logs it",
            second_on_tuesday(false),
            "skips Mon..Tue, waits until Fri",
        ),
    ]);
}
