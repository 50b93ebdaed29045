//! Plans from snapshots that are written by hand. The job is due at each midnight.
//!
//! The submodules have a table for each decision, with expected values from the manual. A row is a
//! case, the history of a [`job`], and what the planner does next, in the words of [`table`].

use std::{sync::Arc, time::Duration};

use super::{
    Idle, Plan, Step,
    amend::{Amendment, amend},
    changes::Transition,
    continuous::{continuous_key, plan_continuous},
    phase::{Delay, Phase},
    rows::{CONTINUOUS, JobState, NameRow, ScheduleRow, WorkKind, WorkRow, WorkState},
    rules::{Caller, Rules},
    schedule::plan_schedule,
    snapshot::{Details, LeaseState, Snapshot},
    unit::plan_unit,
};
use crate::base::model::{
    completion::Completion,
    status_names::UnfinishedCause::{self, Cancelled, GivenUp, Missed, WhileRetired},
    work::{Policy, Work},
};

mod attempts;
mod catch_up;
mod clock_jumps;
mod due;
mod edits;
mod giving_up;
mod job;
mod names;
mod phases;
mod requests;
mod retirement;
mod stored;
mod table;

const HOUR: i64 = 3_600_000_000;
const DAY: i64 = 24 * HOUR;
/// The end of the last period that the job has completed.
const START: i64 = 20_000 * DAY;

fn daily() -> Work {
    Work::every(Duration::from_hours(24), Duration::ZERO).ignores_period().name("bill")
}

fn policy(work: &Work) -> Policy {
    work.policy("bill").unwrap()
}

/// A scheduler that has just started.
fn rules<'a>(policy: &'a Policy, snapshot: &Snapshot) -> Rules<'a> {
    Rules {
        policy,
        caller: Caller::Scheduler,
        max_runtime: None,
        has_time_limit: false,
        listed_at: Some(snapshot.now),
        pass: None,
        neighbours: &[],
        awaits_lists: false,
        is_registered: false,
    }
}

fn plan(snapshot: &Snapshot, work: &Work) -> Plan {
    let policy = policy(work);
    plan_schedule(snapshot, rules(&policy, snapshot), policy.schedule.as_ref().unwrap())
}

/// The job with these options, one hour after this many further occurrences.
fn after_days(days: i64, work: &Work) -> Snapshot {
    let policy = policy(work);
    let schedule = policy.schedule.as_ref().unwrap();
    let key = schedule.latest(START).unwrap().key;
    let mut snapshot = Snapshot {
        now: START + days * DAY + HOUR,
        lease_name: "tenant".into(),
        name: Some(NameRow { job: "bill".into(), schedule_id: 1, ..NameRow::default() }),
        completions: vec![Completion { key: key.clone(), token: 1, done_at: START }],
        details: Some(Details::default()),
        ..Snapshot::default()
    };
    let mut row = ScheduleRow {
        schedule: Some(schedule.text().to_owned()),
        assigned_until: Some(START),
        last_key: Some(key),
        ordinal: 1,
        span_start: Some(START - DAY),
        span_first_due_at: Some(START),
        version: 1,
        ..ScheduleRow::new("tenant", 1, "bill", START - HOUR)
    };
    row.set_options(rules(&policy, &snapshot));
    snapshot.schedule = Some(row);
    snapshot
}

/// The day on which each listed period ends, with its cause.
fn listed(plan: &Plan) -> Vec<(i64, UnfinishedCause)> {
    let rows = plan.changes.work.iter().map(|(_, row)| row);
    let unfinished = rows.filter(|row| row.state == WorkState::Unfinished);
    unfinished.map(|row| ((row.period_end.unwrap() - START) / DAY, row.cause.unwrap())).collect()
}

fn started(plan: &Plan) -> &WorkRow {
    let Step::Start(start) = &plan.step else { panic!("nothing starts") };
    &start.row
}

fn failed(kind: WorkKind, key: &str, now: i64) -> WorkRow {
    WorkRow {
        attempts: 1,
        backoff: Some(HOUR),
        retry_at: Some(now + HOUR),
        started_at: Some(now),
        owner_token: Some("owner".into()),
        outcome: Some("failed: down".into()),
        version: 1,
        ..WorkRow::new("tenant", "bill", kind, key, now)
    }
}

#[test]
fn a_job_waits_for_its_next_occurrence() {
    let plan = plan(&after_days(0, &daily()), &daily());
    assert!(
        matches!(plan.step, Step::Wait { until, why: Idle::Done(_) } if until == Some(START + DAY))
    );
}

#[test]
fn a_run_on_time_writes_no_other_row() {
    let work = daily().required(true);
    let plan = plan(&Snapshot { has_other_jobs: true, ..after_days(1, &work) }, &work);
    assert_eq!(started(&plan).period_start, Some(START));
    assert!(plan.needs_no_read() && plan.changes.work.is_empty());
    assert_eq!(plan.changes.schedule.unwrap().conflicts, []);
}

#[test]
fn catch_up_starts_the_oldest_period_in_its_window() {
    let work = daily().catch_up(1);
    let plan = plan(&after_days(4, &work), &work);
    assert_eq!(listed(&plan), [(1, Missed), (2, Missed)]);
    assert_eq!(started(&plan).period_end, Some(START + 3 * DAY));
}

#[test]
fn a_period_is_required_if_the_stored_or_the_new_options_say_so() {
    for (before, after, is_listed) in
        [(false, false, false), (true, false, true), (false, true, true), (true, true, true)]
    {
        let plan = plan(&after_days(2, &daily().required(before)), &daily().required(after));
        assert_eq!(!listed(&plan).is_empty(), is_listed, "{before} {after}");
        assert_eq!(plan.changes.schedule.unwrap().row.required, after);
    }
}

#[test]
fn only_a_backlog_beside_another_job_is_checked_for_taken_keys() {
    let work = daily().catch_up(9);
    for (has_other_jobs, expected) in [(false, 0), (true, 3)] {
        let plan = plan(&Snapshot { has_other_jobs, ..after_days(3, &work) }, &work);
        assert_eq!(plan.changes.schedule.unwrap().conflicts.len(), expected);
    }
}

#[test]
fn what_a_retired_job_owes_depends_on_the_command() {
    let work = daily().required(true);
    let cases = [
        (None, vec![], 0),
        (Some("bill"), vec![(1, WhileRetired), (2, WhileRetired)], 0),
        (Some("former"), vec![(1, Missed)], 1),
    ];
    for (retired_name, expected, waiting) in cases {
        let mut snapshot = after_days(2, &work);
        let row = snapshot.schedule.as_mut().unwrap();
        row.state = JobState::Retired;
        row.retired_at = Some(START + HOUR);
        row.retired_name = retired_name.map(str::to_owned);
        let plan = plan(&snapshot, &work);
        assert_eq!(listed(&plan), expected);
        assert_eq!(plan.changes.work.iter().filter(|(_, row)| row.is_open()).count(), waiting);
    }
}

#[test]
fn a_job_reports_the_other_name_in_its_row() {
    let snapshot = after_days(0, &daily());
    assert_eq!(plan(&snapshot, &daily()).changes.sightings, []);
    let renamed = daily().name("charge");
    let sighting = plan(&snapshot, &renamed).changes.sightings.remove(0);
    assert_eq!((&*sighting.other_job, sighting.lifetime), ("bill", 3 * DAY - HOUR));
    assert_eq!(sighting.is_declared, Some(false));
    let snapshot = Snapshot { other_names: vec![Arc::from("bill")], ..snapshot };
    let sighting = plan(&snapshot, &renamed.renamed_from("bill")).changes.sightings.remove(0);
    assert_eq!(sighting.is_declared, Some(true));
}

#[test]
fn a_start_checks_its_key_if_another_job_has_work() {
    let work = daily().required(true);
    let snapshot = Snapshot { has_other_jobs: true, has_other_work: true, ..after_days(1, &work) };
    assert_eq!(plan(&snapshot, &work).changes.schedule.unwrap().conflicts.len(), 1);
}

#[test]
fn a_row_has_one_phase() {
    let row = failed(WorkKind::Once, "payout", START);
    let postponed = WorkRow { outcome: Some("postponed".into()), ..row.clone() };
    let in_state = |state| WorkRow { state, ..row.clone() };
    let cases = [
        (row.clone(), Phase::Waiting(Delay::Backoff)),
        (postponed.clone(), Phase::Waiting(Delay::Postponed)),
        (WorkRow { backoff: None, ..postponed }, Phase::Waiting(Delay::None)),
        (in_state(WorkState::Running), Phase::Lost(Delay::Backoff)),
        (in_state(WorkState::Dropped), Phase::Stopped),
        (WorkRow { max_attempts: Some(0), ..in_state(WorkState::Unfinished) }, Phase::Refused),
        (in_state(WorkState::Dismissed), Phase::Dismissed(Delay::Backoff)),
        (WorkRow { cause: Some(Cancelled), ..in_state(WorkState::Dismissed) }, Phase::Cancelled),
    ];
    for (row, phase) in cases {
        assert_eq!(Snapshot::default().phase(&row), phase);
    }
}

#[test]
fn once_work_waits_for_its_backoff_except_under_run() {
    let policy = policy(&Work::once("payout").max_attempts(2));
    let row = failed(WorkKind::Once, "payout", START);
    let snapshot = Snapshot { now: START, work: vec![row.clone()], ..Snapshot::default() };
    let rules = rules(&policy, &snapshot);
    let step = plan_unit(&snapshot, rules, row.clone()).step;
    assert!(matches!(step, Step::Wait { until, .. } if until == Some(START + HOUR)));
    let plan = plan_unit(&snapshot, Rules { caller: Caller::Run, ..rules }, row);
    assert_eq!(started(&plan).attempts, 2);
}

#[test]
fn a_lost_last_attempt_is_given_up_once_it_cannot_commit() {
    let policy = policy(&Work::once("payout").max_attempts(1));
    let row = WorkRow { state: WorkState::Running, ..failed(WorkKind::Once, "payout", START) };
    let plan_under = |owner: &str| {
        let lease = LeaseState { owner: owner.into(), until: START, ..LeaseState::default() };
        let snapshot = Snapshot {
            now: START + HOUR,
            lease: Some(lease),
            work: vec![row.clone()],
            ..Snapshot::default()
        };
        plan_unit(&snapshot, rules(&policy, &snapshot), row.clone())
    };
    assert!(matches!(plan_under("owner").step, Step::Confirm));
    let (transition, row) = &plan_under("successor").changes.work[0];
    assert_eq!((transition, row.cause), (&Transition::PassOver, Some(GivenUp)));
    assert_eq!(row.outcome.as_deref(), Some("lost"));
}

#[test]
fn a_trigger_starts_a_continuous_job_and_is_closed() {
    let mut snapshot = after_days(0, &daily());
    let policy = policy(&Work::unnamed().name("bill"));
    snapshot.schedule.as_mut().unwrap().schedule = Some(CONTINUOUS.into());
    let row = failed(WorkKind::Continuous, &continuous_key(1), snapshot.now);
    snapshot.work = vec![WorkRow { schedule_id: Some(1), ..row }];
    let step = plan_continuous(&snapshot, rules(&policy, &snapshot)).step;
    assert!(matches!(step, Step::Wait { .. }));

    snapshot.work[0].request_id = Some("trigger".into());
    snapshot.work[0].backoff = None;
    let plan = plan_continuous(&snapshot, rules(&policy, &snapshot));
    assert_eq!((&started(&plan).request_id, started(&plan).max_attempts), (&None, None));
}

#[test]
fn a_wait_for_a_slot_is_stored_once_and_only_while_the_job_is_due() {
    let is_stored = |snapshot: &Snapshot| {
        !amend(snapshot, "bill", &Amendment::Delay("no slot on b".into())).changes.is_empty()
    };
    let mut snapshot = after_days(0, &daily());
    snapshot.schedule.as_mut().unwrap().next_due_at = Some(START + DAY);
    assert!(!is_stored(&snapshot), "another replica has run it");

    let mut failed = started(&plan(&after_days(1, &daily()), &daily())).clone();
    failed.state = WorkState::Waiting;
    failed.backoff = Some(HOUR);
    failed.retry_at = Some(snapshot.now + HOUR);
    snapshot.work.push(failed);
    assert!(!is_stored(&snapshot), "it waits for its backoff");
    snapshot.now += HOUR;
    assert!(is_stored(&snapshot), "its retry is due");

    snapshot.work.clear();
    snapshot.now += DAY;
    assert!(is_stored(&snapshot), "its next period is due");

    let row = snapshot.schedule.as_mut().unwrap();
    row.delay = Some("no slot on a".into());
    row.updated_at = snapshot.now;
    assert!(!is_stored(&snapshot), "another replica has stored a reason");
    snapshot.now += HOUR;
    assert!(is_stored(&snapshot), "that reason is old");
}
