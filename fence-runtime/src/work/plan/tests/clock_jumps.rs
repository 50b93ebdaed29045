//! What a wrong database clock does. See `docs/api/Scheduler.md`, and `fenced_job_spans` in
//! `migrations/tables.md`.

use super::{
    job::{healthy, new, payout, required},
    table::{case, check},
};

#[test]
fn a_corrected_clock_neither_loses_nor_repeats_a_period() {
    // The clock jumps from Monday to Thursday, and back.
    let corrected = || healthy(required()).at("Thu").succeeds().at("Mon 12:00");
    check([
        case(
            "what the jump has skipped is no longer missed",
            corrected(),
            "unlists Mon..Tue, unlists Tue..Wed, waits until Tue",
        ),
        case(
            "it runs when its time comes",
            corrected().succeeds().at("Tue"),
            "runs Mon..Tue, waits until Wed",
        ),
        case(
            "what has run early does not run again, even without its completion record",
            corrected().succeeds().at("Tue").succeeds().pruned().at("Thu 12:00"),
            "runs Tue..Wed, waits until Fri",
        ),
        case(
            "a job that was added during the jump does not wait for that time",
            new(required()).at("Thu").deploy(required()).succeeds().at("Mon 12:00"),
            "waits until Tue",
        ),
        case(
            "nor does a retry",
            new(payout()).at("Thu").fails().at("Mon"),
            "runs payout (attempt 2), is done",
        ),
        case(
            "a clock that is behind repeats nothing",
            healthy(required()).at("Tue").succeeds().pruned().at("Sun 12:00"),
            "waits until Wed",
        ),
    ]);
}
