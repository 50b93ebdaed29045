//! How a scheduler carries out an operator's request. See `docs/incidents.md`.

use super::{
    job::{failing, healthy, optional, required},
    table::{case, check},
};

#[test]
fn a_request_starts_work_with_limited_attempts() {
    let unfinished = |work| healthy(work).at("Tue").gives_up().at("Wed").succeeds();
    check([
        case(
            "a retry has the original period, and three attempts by default",
            unfinished(required()).retried(),
            "runs Mon..Tue (attempt 1 of 3), waits until Thu",
        ),
        case(
            "or the job's `max_attempts`",
            unfinished(required().max_attempts(5)).retried(),
            "runs Mon..Tue (attempt 1 of 5), waits until Thu",
        ),
        case(
            "it does not limit work that is tried anyway",
            failing(required()).retried(),
            "runs Mon..Tue, waits until Wed",
        ),
        case("it waits during a pause", unfinished(required()).paused().retried(), "is paused"),
        case(
            "an extra run has no period, and one attempt",
            healthy(optional().max_attempts(5)).triggered(),
            "runs request/1 (attempt 1 of 1), waits until Tue",
        ),
        case(
            "a job that has become required gets no extra run",
            healthy(optional()).triggered().deploy(required()),
            "cancels the request, waits until Tue",
        ),
    ]);
}
