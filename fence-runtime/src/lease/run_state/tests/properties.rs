//! Visits every state of the model, breadth first, so a failure prints a shortest history.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    rc::Rc,
    time::Duration,
};

use super::world::{At, CALLS, Move, World, effect_name};
use crate::{
    base::model::run_end::{Decision, NoRetry, WorkEnd},
    db::Outcome,
    lease::run_state::*,
};

type Property = fn(&World) -> bool;

const COMMITS: [Progress; 3] = [Progress::None, Progress::Stepped, Progress::Completed];

const PROPERTIES: [(&str, Property); 12] = [
    ("every transition is possible", makes_only_possible_transitions),
    ("a reported rollback has written nothing", reports_true_outcome),
    ("a known completion is reported", reports_completion),
    ("no effect starts without its record", starts_only_recordable_effects),
    ("an unrecorded write is not retried", retries_no_unrecorded_write),
    ("the verdict waits only for live tickets", waits_only_for_live_tickets),
    ("a safe commit is admitted", admits_safe_commits),
    ("an unsafe commit is refused", refuses_unsafe_commits),
    ("a rejection after the last commit is reported", reports_rejection),
    ("a job without a work key has no work to give up", gives_up_only_keyed_work),
    ("a fenced pool's loss completes nothing", completes_nothing_after_loss_of_pool),
    ("a completion that has failed is no success", succeeds_only_with_wanted_completion),
];

#[test]
fn the_properties_hold_in_every_order_of_events() {
    for has_work_key in [true, false] {
        visit_every_state(World::new(has_work_key));
    }
}

fn visit_every_state(first: World) {
    let first = Rc::new(first);
    // A map that grows hashes every state again, which is slow in a debug build.
    let mut origins = HashMap::with_capacity(200_000);
    origins.insert(first.clone(), None::<(Rc<World>, Move)>);
    let mut queue = VecDeque::from([first]);
    while let Some(world) = queue.pop_front() {
        if let Some((name, _)) = PROPERTIES.iter().find(|(_, holds)| !holds(&world)) {
            let back =
                std::iter::successors(origins[&world].as_ref(), |it| origins[&it.0].as_ref());
            let mut history = Vec::from_iter(back.map(|(_, next)| next));
            history.reverse();
            panic!("violated: {name}\nafter {history:?}\nin {world:#?}");
        }
        for next in world.moves() {
            if let Entry::Vacant(entry) = origins.entry(Rc::new(world.after(next))) {
                queue.push_back(entry.key().clone());
                entry.insert(Some((world.clone(), next)));
            }
        }
    }
    println!("{} states", origins.len());
    assert!(origins.keys().any(|it| it.facts.knows_completion && it.facts.knows_unrecorded_write));
}

/// Whether `holds` for every way in which the job can end now. Only the verdict reads the job's
/// decision, so the time of that decision does not matter.
fn in_every_verdict(world: &World, holds: fn(Verdict) -> bool) -> bool {
    let ends = [JobEnd::Ok, JobEnd::Err, JobEnd::Panicked, JobEnd::Dropped, JobEnd::Cancelled];
    let mut state = world.state.clone();
    let give_up = Event::Decided(Some(Decision::GiveUp(NoRetry::Requested)));
    let postpone = Event::Decided(Some(Decision::Postpone(Duration::ZERO)));
    [Event::Decided(None), give_up, Event::ShuttingDown, postpone].into_iter().all(|event| {
        state.apply(event);
        ends.into_iter().all(|end| holds(state.verdict(end)))
    })
}

fn makes_only_possible_transitions(world: &World) -> bool {
    !world.state.notices.iter().any(|notice| matches!(notice, Notice::Impossible(_)))
}

/// Calls that have not ended count as leaked.
fn reports_true_outcome(world: &World) -> bool {
    let any = |is: fn(At) -> bool| world.calls.iter().any(|call| is(call.at));
    let has_written = any(|at| matches!(at, At::Guard(_)))
        || (world.facts.last_has_written && !any(|at| at == At::Closure));
    let verdict = world.state.verdict(JobEnd::Ok);
    match (verdict.last, verdict.report) {
        (_, Report::Uncommitted(Uncommitted::Abandoned(_))) => !has_written,
        (None | Some(Outcome::RolledBack), _) => !has_written,
        (Some(Outcome::Committed), _) => has_written,
        (Some(Outcome::Unknown), report) => matches!(report, Report::Unknown(_)),
    }
}

fn reports_completion(world: &World) -> bool {
    !world.facts.knows_completion
        || in_every_verdict(world, |Verdict { report, work, .. }| {
            !matches!(report, Report::Uncommitted(_) | Report::GivenUp(_) | Report::Postponed(_))
                && !matches!(work, WorkEnd::GivenUp(_) | WorkEnd::Postponed(_))
        })
}

fn starts_only_recordable_effects(world: &World) -> bool {
    (0..CALLS).all(|effect| {
        let mut state = world.state.clone();
        let mut tx = state.issue(Stage::Wanted);
        if state.admit(&mut tx, AdmissionRequest::Effect(effect_name(effect))).is_err() {
            return true;
        }
        let admits = |request| state.check(&tx, &request).is_ok();
        let has_lease = !world.facts.knows_loss && !world.facts.knows_completion;
        has_lease
            && admits(AdmissionRequest::Begin)
            && admits(AdmissionRequest::Commit(Progress::Stepped))
    })
}

fn retries_no_unrecorded_write(world: &World) -> bool {
    let facts = world.facts;
    !facts.knows_unrecorded_write
        || !facts.has_work_key
        || facts.knows_completion
        || facts.knows_takeover
        || in_every_verdict(world, |verdict| matches!(verdict.work, WorkEnd::GivenUp(_)))
}

fn waits_only_for_live_tickets(world: &World) -> bool {
    let is_ending = |at| matches!(at, At::Response(_) | At::Rollback(_) | At::Inspection(_));
    let must_wait = world.calls.iter().any(|call| is_ending(call.at));
    let tickets: u32 = world.state.transactions.counts.iter().sum();
    world.state.is_settled() != must_wait && tickets as usize == world.calls.len()
}

/// Work must not continue after something that its records lack, or complete without a step.
fn is_safe(world: &World, progress: Progress) -> bool {
    let facts = world.facts;
    let lacks_record = facts.knows_unrecorded_write || facts.unsettled_effects.contains(&true);
    let lacks_step = facts.has_stopped_step && progress == Progress::Completed;
    !facts.has_work_key || !(lacks_record || lacks_step)
}

/// The response that one more transaction of the job would get at this stage.
fn admits(world: &World, stage: Stage, request: AdmissionRequest) -> bool {
    let tx = TxState { stage, turn: None, records_effect: false };
    world.state.check(&tx, &request).is_ok()
}

/// Even after a loss, because the lock of an open transaction prevents a takeover.
fn admits_safe_commits(world: &World) -> bool {
    COMMITS.into_iter().all(|progress| {
        !is_safe(world, progress) || admits(world, Stage::Used, AdmissionRequest::Commit(progress))
    })
}

fn refuses_unsafe_commits(world: &World) -> bool {
    COMMITS.into_iter().filter(|progress| !is_safe(world, *progress)).all(|progress| {
        !admits(world, Stage::Used, AdmissionRequest::Commit(progress))
            && !admits(world, Stage::Wanted, AdmissionRequest::Guard(progress))
    })
}

fn reports_rejection(world: &World) -> bool {
    !world.facts.ends_with_rejection
        || world.facts.knows_completion
        || world.state.verdict(JobEnd::Ok).report != Report::Succeeded
}

/// The option changes only what the state admits, so every state is also checked with it.
fn completes_nothing_after_loss_of_pool(world: &World) -> bool {
    if world.state.loss().is_none() || world.facts.knows_completion {
        return true;
    }
    let mut world = world.clone();
    world.state.apply(Event::PoolEnabled);
    let records = [Progress::Stepped, Progress::Completed];
    world.state.verdict(JobEnd::Ok).report != Report::Succeeded
        && !admits(&world, Stage::Wanted, AdmissionRequest::Effect(effect_name(0)))
        && records.into_iter().all(|progress| {
            !admits(&world, Stage::Used, AdmissionRequest::Commit(progress))
                && !admits(&world, Stage::Wanted, AdmissionRequest::Guard(progress))
        })
}

/// The call changes only the verdict, so any call in the world's history can have been one.
fn succeeds_only_with_wanted_completion(world: &World) -> bool {
    let mut state = world.state.clone();
    state.apply(Event::CompletionWanted);
    let is_unchanged = |end| state.verdict(end) == world.state.verdict(end);
    let is_ok_right = if world.facts.knows_completion {
        is_unchanged(JobEnd::Ok)
    } else {
        state.verdict(JobEnd::Ok).work != WorkEnd::Succeeded
    };
    is_ok_right && is_unchanged(JobEnd::Err)
}

fn gives_up_only_keyed_work(world: &World) -> bool {
    world.facts.has_work_key
        || in_every_verdict(world, |verdict| !matches!(verdict.work, WorkEnd::GivenUp(_)))
}
