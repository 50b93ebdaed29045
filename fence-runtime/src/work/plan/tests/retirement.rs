//! What a retired job owes. See `docs/api/Admin.retire.md`.

use super::{
    job::{Job, failing, healthy, hours, optional, required},
    table::{case, check, check_by, date},
};

#[test]
fn a_job_that_leaves_its_list_keeps_its_debt() {
    let cases = [
        case(
            "a required period that is due",
            healthy(required()).at("Tue"),
            "lists Mon..Tue as retired",
        ),
        case("one that is failing", failing(required()), "lists Mon..Tue as retired"),
        case(
            "one that waits for its delay",
            healthy(required().delay(hours(3))).at("Tue"),
            "lists Mon..Tue as retired",
        ),
        case("nothing that is not required", failing(optional()), ""),
    ];
    check_by(|mut job| job.leave().join(", "), cases);
}

#[test]
fn the_way_of_retiring_decides_what_an_absence_owes() {
    let back = |job: Job, work| job.at("Wed 12:00").deploy(work);
    let bill = || healthy(required());
    check([
        case(
            "after leaving its list, the absence is downtime",
            back(bill().leaves_its_list(), required()),
            "lists Mon..Tue as missed, runs Tue..Wed, waits until Thu",
        ),
        case(
            "after `retire --job`, its periods are listed",
            back(bill().retired_by_name(), required()),
            "lists Mon..Tue as while_retired, lists Tue..Wed as while_retired, waits until Thu",
        ),
        case(
            "unless the job is not required",
            back(healthy(optional()).retired_by_name(), optional()),
            "waits until Thu",
        ),
        case(
            "under another name, that absence is downtime",
            back(bill().retired_by_name(), required().name("charge")),
            "lists Mon..Tue as missed, runs Tue..Wed, waits until Thu",
        ),
        case(
            "after `retire LEASE`, the absence is a gap",
            back(bill().retired(), required()).at("Thu"),
            "runs Wed..Thu, waits until Fri",
        ),
        case(
            "but the periods from a new `starts` on are listed",
            back(bill().retired(), required().starts(date("Wed"))),
            "lists Tue..Wed as while_retired, waits until Thu",
        ),
    ]);
}
