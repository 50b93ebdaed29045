//! When work is no longer tried, and what reopens it. See "Retries" in `docs/schedules.md`, "States
//! of work" in `migrations/tables.md`, and `docs/api/RunError.md`.

use super::{
    job::{failing, healthy, new, optional, payout, required},
    table::{case, check},
};
use crate::work::plan::rules::Caller;

#[test]
fn failing_work_is_given_up() {
    check([
        case(
            "when more than `catch_up` later occurrences are due",
            failing(optional()).at("Wed"),
            "gives up Mon..Tue, runs Tue..Wed, waits until Thu",
        ),
        case(
            "a period stays required although the job no longer is",
            failing(required()).deploy(optional()).succeeds().at("Wed"),
            "lists Mon..Tue as given_up, runs Tue..Wed, waits until Thu",
        ),
        case(
            "at `max_attempts`",
            failing(required()).deploy(required().max_attempts(1)),
            "lists Mon..Tue as given_up, waits until Wed",
        ),
        case(
            "not while its last attempt can still commit",
            healthy(required().max_attempts(1)).at("Tue").hangs().at("Tue 01:00"),
            "checks the lease",
        ),
        case(
            "`once` work is required under a scheduler",
            new(payout()).fails().deploy(payout().max_attempts(1)),
            "lists payout as given_up, stays closed",
        ),
    ]);
}

#[test]
fn more_attempts_or_run_reopen_given_up_work() {
    let limited = |attempts| required().catch_up(1).max_attempts(attempts);
    check([
        case("time alone does not", failing(limited(1)).at("Tue 12:00"), "waits until Wed"),
        case(
            "a higher `max_attempts` reopens the latest period",
            failing(limited(1)).at("Tue 12:00").deploy(limited(2)),
            "runs Mon..Tue (attempt 2 of 2), waits until Wed",
        ),
        case(
            "but no earlier one",
            failing(limited(1)).at("Wed").deploy(limited(2)),
            "runs Tue..Wed (attempt 1 of 2), waits until Thu",
        ),
        case(
            "and nothing that the job has given up itself",
            new(payout()).gives_up().at("Mon").deploy(payout().max_attempts(9)),
            "stays closed",
        ),
        case(
            "`run` continues even that",
            new(payout()).gives_up().by(Caller::Run),
            "runs payout (attempt 2), is done",
        ),
    ]);
}

#[test]
fn an_operator_closes_work() {
    let dismissed = || new(payout()).gives_up().dismissed().at("Mon");
    check([
        case("no scheduler starts dismissed work", dismissed(), "stays closed"),
        case("`run` does", dismissed().by(Caller::Run), "runs payout (attempt 2), is done"),
        case(
            "unless it has steps",
            new(payout()).fails_after_a_step().dismissed().by(Caller::Run),
            "fails with Config",
        ),
        case(
            "or is cancelled",
            new(payout()).fails().cancelled().by(Caller::Run),
            "fails with Cancelled",
        ),
        case(
            "or is a period",
            failing(required().max_attempts(1)).dismissed().by(Caller::Run),
            "waits until Wed",
        ),
    ]);
}
