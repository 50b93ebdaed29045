//! When failed work is retried. See "Retries" in `docs/schedules.md`, and
//! `docs/api/Scheduler.continuous.md`.

use super::{
    job::{failing, healthy, minutes, new, payout, required},
    table::{case, check},
};
use crate::{base::model::work::Work, work::plan::rules::Caller};

#[test]
fn a_failure_waits_for_its_backoff() {
    let work = || required().backoff(minutes(2), minutes(5));
    check([
        case("the first delay", failing(work()), "waits until Tue 00:02"),
        case("it doubles", failing(work()).at("Tue 01:00").fails(), "waits until Tue 01:04"),
        case(
            "up to the cap",
            failing(work()).at("Tue 01:00").fails().at("Tue 02:00").fails(),
            "waits until Tue 02:05",
        ),
        case(
            "the retry has the same period",
            failing(work()).at("Tue 00:02"),
            "runs Mon..Tue (attempt 2), waits until Wed",
        ),
        case(
            "a later occurrence does not wait for a failing one",
            healthy(work().catch_up(1)).at("Tue 23:59").fails().at("Wed"),
            "runs Tue..Wed, waits until Wed 00:01",
        ),
    ]);
}

/// The lease of a run that hangs expires after 30 minutes.
#[test]
fn a_crash_delays_only_work_that_has_failed_before() {
    let crashed = || healthy(required().backoff(minutes(20), minutes(90))).at("Tue").hangs();
    check([
        case(
            "the first crash has no backoff",
            crashed().at("Tue 00:30"),
            "runs Mon..Tue (attempt 2), waits until Wed",
        ),
        case(
            "that of the second counts from its start",
            crashed().at("Tue 00:30").hangs().at("Tue 01:10"),
            "runs Mon..Tue (attempt 3), waits until Wed",
        ),
    ]);
}

#[test]
fn the_caller_decides_whether_to_back_off() {
    let failed = |caller, work| new(work).by(caller).at("Tue").fails();
    check([
        case(
            "the scheduler always does",
            failed(Caller::Scheduler, payout()),
            "waits until Tue 00:01",
        ),
        case(
            "`repeat` does with a retry option",
            failed(Caller::Repeat, payout().max_attempts(5)),
            "waits until Tue 00:01",
        ),
        case(
            "`repeat` does not without one",
            failed(Caller::Repeat, payout()),
            "runs payout (attempt 2), is done",
        ),
        case(
            "`run` never does",
            failed(Caller::Run, payout().max_attempts(5)),
            "runs payout (attempt 2 of 5), is done",
        ),
        case(
            "but even `run` waits for a postponement",
            new(payout()).postpones_until("Wed").by(Caller::Run),
            "waits until Wed",
        ),
    ]);
}

#[test]
fn a_continuous_job_restarts() {
    let poller = || Work::unnamed().backoff(minutes(2), minutes(5)).continuous();
    check([
        case(
            "after its backoff, if it has ended within a minute",
            new(poller()).fails(),
            "waits until Sun 00:02",
        ),
        case(
            "at once and with a new count, after a longer run",
            new(poller()).hangs().at("Sun 00:30"),
            "runs continuous/1",
        ),
    ]);
}
