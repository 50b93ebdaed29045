//! Plans a unit of work that has no schedule: `once` work, a request, or a job without keys.

use super::{
    Idle, Plan, Rules, Skip, Step, Update, exhausted,
    snapshot::{Snapshot, State},
};
use crate::model::work::{Policy, Required};

/// The `checkpoint` of `once` work that is not required.
const OPTIONAL: &str = "optional";
/// The `skipped` of `once` work that a scheduler runs, and that an operator can therefore retry.
pub(crate) const SCHEDULED: &str = "scheduled";

/// What every attempt stores, with or without a plan.
pub(crate) fn options(policy: &Policy) -> Update {
    let checkpoint = (policy.required == Required::No).then(|| OPTIONAL.to_owned());
    Update { checkpoint, ..Update::default() }
}

/// The attempts before an operator's latest `retry`. They do not count against `max_attempts`.
pub(crate) fn forgiven(snapshot: &Snapshot) -> Option<i64> {
    snapshot.state.as_ref()?.settled_at
}

/// For `once` work in a scheduler's list.
pub(crate) fn plan_item(snapshot: &Snapshot, rules: Rules<'_>, key: &str) -> Plan {
    if let Some(completion) = snapshot.completion(key) {
        let step = Step::Wait { until: None, why: Idle::Done(completion.clone()) };
        return Plan::new(step, Update::default(), false);
    }
    let mut plan = plan_once(snapshot, rules, key);
    plan.update.skipped = Some(SCHEDULED.to_owned());
    plan.is_changed |= snapshot.state.as_ref().is_some_and(|state| state.skipped.is_none());
    plan
}

/// A dismissal outlasts a rename of the job. Otherwise its steps would run again.
pub(crate) fn plan_once(snapshot: &Snapshot, rules: Rules<'_>, key: &str) -> Plan {
    let is_new = snapshot.state.as_ref().is_none_or(|it| it.outcome.as_deref() == Some("retired"));
    let is_unsure = is_new && rules.backs_off && snapshot.completion(key).is_none();
    if is_unsure && snapshot.others.iter().any(|(_, other)| other.is_dismissed()) {
        return Plan::new(Step::Wait { until: None, why: Idle::GivenUp }, Update::default(), false);
    }
    Plan { needs_completions: is_unsure, ..plan(snapshot, rules, key) }
}

pub(crate) fn plan(snapshot: &Snapshot, rules: Rules<'_>, key: &str) -> Plan {
    let (state, forgiven) = (snapshot.state.as_ref(), forgiven(snapshot));
    let attempts = state.map_or(0, |state| state.attempts);
    let is_exhausted = rules.is_exhausted(attempts.saturating_sub(forgiven.unwrap_or(0)));
    let is_given_up = rules.backs_off && (is_exhausted || state.is_some_and(State::is_dismissed));
    if snapshot.is_running() || (is_given_up && snapshot.may_still_commit()) {
        return Plan::confirm();
    }
    let mut update = options(rules.policy);
    let step = if is_given_up {
        update.given_up = Some(key.to_owned());
        if state.is_some_and(|state| state.given_up.is_none()) {
            let (key, why) = (key.to_owned(), exhausted(attempts));
            update.skips.push(Skip { key, times: None, attempts, why });
        }
        Step::Wait { until: None, why: Idle::GivenUp }
    } else if rules.backs_off && snapshot.retry_at() > snapshot.now && forgiven != Some(attempts) {
        Step::Wait { until: Some(snapshot.retry_at()), why: Idle::Backoff }
    } else {
        Step::Start { attempt: attempts.saturating_add(1), occurrence: None }
    };
    let is_changed = !update.skips.is_empty();
    Plan::new(step, update, is_changed)
}
