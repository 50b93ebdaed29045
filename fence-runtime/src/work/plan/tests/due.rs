//! Which period is due, and when. See `docs/schedules.md` and `docs/api/Work.delay.md`.

use super::{
    job::{daily_at, failing, healthy, hours, new, optional, required},
    table::{case, check, date},
};
#[cfg(feature = "cron")]
use crate::base::model::work::Work;
use crate::work::plan::rules::Caller;

#[test]
fn a_period_is_due_when_it_ends() {
    check([
        case("not a minute earlier", healthy(required()).at("Mon 23:59"), "waits until Tue"),
        case("at its end", healthy(required()).at("Tue"), "runs Mon..Tue, waits until Wed"),
        case(
            "`offset` moves the period",
            healthy(daily_at(3)).at("Tue 03:00"),
            "runs Mon 03:00..Tue 03:00, waits until Wed 03:00",
        ),
        case("a pause starts nothing", healthy(required()).paused().at("Tue"), "is paused"),
        case("a run holds the lease", healthy(required()).at("Tue").hangs(), "checks the lease"),
    ]);
}

#[test]
fn a_new_job_has_a_first_period() {
    let added = |work: Work| new(work.clone()).at("Tue 12:00").deploy(work);
    check([
        case(
            "a sweep runs the latest period that has ended",
            new(optional()).at("Tue 12:00"),
            "runs Mon..Tue, waits until Wed",
        ),
        case("a required job waits", added(required()), "waits until Wed"),
        case(
            "it owes what has become due since its scheduler got it",
            added(required()).at("Wed 01:00"),
            "runs Tue..Wed, waits until Thu",
        ),
        case(
            "`run` asks for the latest period",
            added(required()).succeeds().by(Caller::Run),
            "runs Mon..Tue, waits until Wed",
        ),
        #[cfg(feature = "cron")]
        case(
            "`cron` waits for its next occurrence",
            added(Work::cron("0 0 * * *", "UTC").ignores_period()),
            "waits until Wed",
        ),
        case(
            "nothing is due before `starts`",
            new(required().starts(date("Thu"))),
            "waits until Thu",
        ),
        case(
            "the occurrences since a past `starts` are due, as after downtime",
            new(required().starts(date("Tue"))).at("Wed 12:00"),
            "lists Mon..Tue as missed, runs Tue..Wed, waits until Thu",
        ),
    ]);
}

#[test]
fn a_delay_moves_only_the_start() {
    let delayed = || healthy(required().delay(hours(3)));
    check([
        case("the period waits", delayed().at("Tue 02:59"), "waits until Tue 03:00"),
        case(
            "`run` waits too, and then runs the same period",
            delayed().by(Caller::Run).at("Tue 03:00"),
            "runs Mon..Tue, waits until Wed 03:00",
        ),
        case(
            "a waiting period does not make the one before it too old",
            delayed().at("Wed 01:00"),
            "runs Mon..Tue, waits until Wed 03:00",
        ),
        case(
            "a shorter delay applies at once",
            delayed().at("Tue 01:00").succeeds().deploy(required()),
            "runs Mon..Tue, waits until Wed",
        ),
        case(
            "a longer delay holds up no period that has failed",
            failing(required()).at("Tue 01:00").deploy(required().delay(hours(3))),
            "runs Mon..Tue (attempt 2), waits until Wed",
        ),
    ]);
}
