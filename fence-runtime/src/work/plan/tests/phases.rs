//! The phase of a period, and the commands that have an effect on it. See
//! `docs/incidents.md`, and `tests/tests/simulation/actions.md`.

use super::{
    job::{Job, failing, healthy, hours, optional, required},
    table::{case, check_by},
};
use crate::base::model::status_names::WorkAction;

fn phase_and_actions(job: Job) -> String {
    use WorkAction::{Cancel, Dismiss, Rerun, Retry, Revoke, Trigger};
    let snapshot = job.snapshot(true);
    let unit = snapshot.unit(&snapshot.work[0]);
    let actions = [Trigger, Retry, Rerun, Cancel, Dismiss, Revoke].into_iter();
    let effective = actions.filter(|it| unit.is_affected_by(*it)).map(|it| it.as_str());
    format!("{:?}: {}", unit.phase, Vec::from_iter(effective).join(" "))
}

#[test]
fn a_phase_decides_which_actions_have_an_effect() {
    let due = || healthy(required()).at("Tue");
    let cases = [
        case("due", due().paused().succeeds(), "Waiting(None): trigger cancel"),
        case("running", due().hangs().at("Tue 00:29"), "Running: cancel revoke"),
        case(
            "crashed, once its lease has expired",
            due().hangs().at("Tue 00:30"),
            "Lost(Backoff): trigger rerun cancel",
        ),
        case("failing", due().fails(), "Waiting(Backoff): trigger retry rerun cancel"),
        case("postponed", due().postpones_until("Wed"), "Waiting(Postponed): trigger retry cancel"),
        case("unfinished", due().gives_up(), "Refused: trigger retry rerun cancel dismiss"),
        case(
            "given up, and not required",
            failing(optional().max_attempts(1)),
            "Stopped: trigger rerun cancel",
        ),
        case("dismissed", due().gives_up().dismissed(), "Dismissed(Backoff): rerun cancel"),
        case(
            "dismissed, with steps",
            due().fails_after_a_step().dismissed(),
            "Dismissed(Backoff): retry cancel",
        ),
        case("cancelled", due().fails().cancelled(), "Cancelled: retry rerun"),
        case(
            "during its delay",
            healthy(required().delay(hours(3))).at("Tue").succeeds(),
            "Waiting(None): cancel",
        ),
    ];
    check_by(phase_and_actions, cases);
}
