//! Incidents, and the minutes at which each needs an operator.

use std::{ops::Range, time::Duration};

use fence_runtime::{
    Work,
    admin::Health::{self, Failing, GivenUp, Overdue, Paused, Running},
};
use fence_tests::parked::HOUR;

use super::service::Op::{self, *};

/// The step that each attempt begins with.
pub(super) enum Steps {
    None,
    /// It is never recorded.
    Failing,
    Same,
    New,
}

pub(super) struct Case {
    pub(super) name: String,
    pub(super) work: Work,
    pub(super) is_continuous: bool,
    pub(super) steps: Steps,
    pub(super) ops: Vec<Op>,
    /// The samples at which the check fails. They count from 1.
    pub(super) fails: Range<usize>,
    /// At the last sample. `None` if it is unknown.
    pub(super) health: Option<Health>,
}

pub(super) fn case(name: &str, work: Work, ops: &[Op], health: impl Into<Option<Health>>) -> Case {
    Case {
        name: name.to_owned(),
        work: work.name("paged"),
        is_continuous: false,
        steps: Steps::None,
        ops: ops.to_vec(),
        fails: 0..0,
        health: health.into(),
    }
}

impl Case {
    pub(super) fn fails_from(self, minute: usize) -> Self {
        Self { fails: minute..usize::MAX, ..self }
    }
}

/// Its first period has just ended when a case begins.
pub(super) fn every(seconds: u64) -> Work {
    Work::every(Duration::from_secs(seconds), Duration::ZERO).starts("2027-03-20")
}

pub(super) fn all() -> Vec<Case> {
    let unknown =
        case("no tables", every(30), &[Start, Succeed, DropTable, Wait(7)], None).fails_from(1);
    let groups = [of_any_job(false), of_any_job(true), of_optional_jobs(), of_required_jobs()];
    groups.into_iter().flatten().chain(of_continuous_jobs()).chain([unknown]).collect()
}

pub(super) fn of_any_job(is_required: bool) -> Vec<Case> {
    let daily = || every(86_400);
    let one_attempt = || daily().max_attempts(1);
    let crash = [Start, Wait(1), Crash];
    let last_crash = [Start, Wait(1), Crash, Plan, Wait(1)];
    let cases = [
        case("ok", daily(), &[Start, Succeed, Wait(7)], Health::Ok),
        case("running", daily(), &[Start, Wait(7)], Running),
        case("paused", every(60), &[Start, Succeed, Pause, Wait(12)], Paused),
        case("backoff", daily().backoff(HOUR, HOUR), &[Start, Fail, Wait(7)], Failing),
        case("long retry", daily(), &[Start, Crash, Wait(1), Start, Wait(12)], Failing),
        case("no replica", every(60), &[Start, Succeed, Wait(12)], Overdue).fails_from(6),
        case("hung", daily(), &[Start, SkipHours(13), Wait(7)], Overdue).fails_from(1),
        case("rejected", Work::cron("@daily", "Mars"), &[Plan, Wait(12)], Overdue).fails_from(1),
        case("conflict", daily(), &[Start, Succeed, Conflict, Wait(7)], Overdue).fails_from(1),
        case("given up", one_attempt(), &[Start, Fail, Wait(7)], GivenUp).fails_from(1),
        case("errors", every(30), &[Start, Wait(1), Fail].repeat(9), GivenUp).fails_from(2),
        case("errors under `start`", one_attempt(), &[Call, Wait(1), Fail].repeat(9), GivenUp)
            .fails_from(2),
        case("crashes", every(30), &crash.repeat(9), GivenUp).fails_from(if is_required {
            2
        } else {
            3
        }),
        case("last attempts crash", every(120).max_attempts(1), &last_crash.repeat(5), GivenUp)
            .fails_from(2),
    ];
    Vec::from(cases.map(|it| Case {
        name: format!("{}, required = {is_required}", it.name),
        work: it.work.required(is_required),
        ..it
    }))
}

fn of_optional_jobs() -> Vec<Case> {
    let kill = [Start, Succeed, Wait(1), Start, Wait(1), Crash, Start, Wait(2)];
    let long_successor = [Start, Wait(10), Crash, Start, Wait(8), Succeed, Wait(1)];
    let repair = [Start, Fail, Wait(10), Start, Fail, Wait(7), Trigger, Start, Succeed, Wait(1)];
    let repaired = case("triggered", every(600).backoff(HOUR, HOUR), &repair, Health::Ok);
    vec![
        case("one kill", every(30), &kill, Failing),
        case("one kill of the last attempt", every(60).max_attempts(1), &kill, Failing),
        case("long successor", every(600), &long_successor, Health::Ok),
        Case { fails: 11..18, ..repaired },
    ]
}

fn of_required_jobs() -> Vec<Case> {
    let once = || Work::once("all").max_attempts(5);
    let downtime = [Start, Succeed, SkipHours(3), Start, Succeed, Wait(7)];
    let catch_up = [Start, Wait(10), Crash, Start, Wait(8), Succeed, Start, Succeed, Wait(1)];
    let backfill = case("backfill", once(), &[Start, Crash, Wait(1), Start, Wait(7)], Running);
    vec![
        case("missed", every(3600).required(true), &downtime, GivenUp).fails_from(1),
        case("not retried", once(), &[Call, Fail, Wait(12)], Overdue).fails_from(6),
        case("caught up", every(600).catch_up(1), &catch_up, Health::Ok),
        case(
            "never caught up",
            every(600).catch_up(9),
            &[Start, Wait(10), Crash].repeat(3),
            Overdue,
        )
        .fails_from(25),
        Case { steps: Steps::New, ..backfill },
    ]
}

fn of_continuous_jobs() -> [Case; 4] {
    let relay = || Work::unnamed().backoff(Duration::from_secs(1), Duration::from_secs(1));
    let short_runs = [Wait(1), Start, Sample, Fail].repeat(9);
    let breaks = [Wait(1), Start, Sample, Postpone].repeat(7);
    let restart = [Start, Wait(7), Crash, Wait(1), Start, Sample, Wait(7)];
    let cases = [
        case("relay down", relay(), &[Start, Crash, Wait(12)], Overdue).fails_from(6),
        case("relay errors", relay(), &[&[Start, Fail], &*short_runs].concat(), Overdue)
            .fails_from(11),
        case("relay postpones", relay(), &[&[Start, Fail], &*breaks].concat(), Running),
        case("relay restarted", relay(), &restart, Running),
    ];
    cases.map(|it| Case { is_continuous: true, ..it })
}
