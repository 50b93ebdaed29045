//! A period that keeps failing, and the cases that resemble it but must stay quiet.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::Health::{self, Failing, GivenUp, Overdue},
};
use fence_tests::parked::HOUR;

use super::{
    cases::{Case, Steps, case, every},
    service::Op::{self, *},
};

fn daily() -> Work {
    every(86_400).required(true)
}

fn with_backoff(seconds: u64) -> Work {
    let backoff = Duration::from_secs(seconds);
    daily().backoff(backoff, backoff)
}

/// Repeats the operations, and then takes a sample.
fn times(count: usize, ops: &[Op]) -> Vec<Op> {
    [ops.repeat(count), vec![Sample]].concat()
}

/// Begins three hours after the period was due.
fn late(ops: &[Op]) -> Vec<Op> {
    [&[SkipHours(3)], ops].concat()
}

pub(super) fn all() -> Vec<Case> {
    paging().into_iter().chain(with_requests()).chain(quiet()).collect()
}

fn paging() -> Vec<Case> {
    let until_success = [FailFor(66), Sample, AwaitRetry, Start, Sample, Succeed, Sample];
    let pause = [FailFor(66), Pause, Sample, Resume, Sample];
    let delayed = [Plan, SkipHours(2), FailFor(64), Sample, FailFor(2), Sample];
    let late_start = late(&[FailFor(50), Sample, FailFor(15), Sample]);
    let quick_retries = late(&[FailFor(4), Sample, FailFor(3), Sample]);
    let calls = late(&[times(7, &[Call, Fail]), times(1, &[Call, Fail])].concat());
    let crashes = times(8, &[SkipMinutes(11), Start, Crash]);
    let one_step = case("no new step", every(86_400), &[FailFor(66), Sample], Overdue);
    vec![
        Case { fails: 1..3, ..case("until a success", daily(), &until_success, Health::Ok) },
        case("paused and resumed", daily(), &pause, Overdue).fails_from(2),
        case("delayed", daily().delay(HOUR * 2), &delayed, Overdue).fails_from(2),
        case("late start", daily(), &late_start, Overdue).fails_from(2),
        case("short backoff", with_backoff(30), &quick_retries, Overdue).fails_from(2),
        case("no backoff under `start`", daily(), &calls, Overdue).fails_from(2),
        case("crash loop", with_backoff(600), &crashes, Overdue).fails_from(1),
        Case { steps: Steps::Same, ..one_step.fails_from(1) },
    ]
}

/// A request ends no page, and a script that repeats `retry --all` prevents none.
fn with_requests() -> Vec<Case> {
    let request = |op| [FailFor(66), op, Sample, Start, Sample, Fail, Sample, FailFor(9), Sample];
    let failing_step = case("a step that fails", daily(), &request(Retry), Overdue);
    let one_step = [FailFor(66), Retry, Sample, FailFor(65), Sample];
    let after_step = case("retried after a step", daily(), &one_step, Overdue);
    let script = [Start, Fail, RetryAllFor(50), Sample, RetryAllFor(30), Sample];
    let payout = || Work::once("pay").backoff(HOUR / 2, HOUR);
    let limited = with_backoff(900).max_attempts(3);
    let until_given_up = [Start, Fail, RetryAllFor(30), Sample, RetryAllFor(10), Sample];
    vec![
        case("retried", daily(), &request(Retry), Overdue).fails_from(1),
        case("triggered", daily(), &request(Trigger), Overdue).fails_from(1),
        case("retried payout", Work::once("pay"), &request(Retry), Overdue).fails_from(1),
        Case { steps: Steps::Failing, ..failing_step.fails_from(1) },
        // With a step's record, the row does not show what has forgiven its attempts.
        Case { steps: Steps::Same, ..after_step.fails_from(2) },
        case("a script", with_backoff(1800), &script, Overdue).fails_from(2),
        case("a script and a payout", payout(), &script, Overdue).fails_from(2),
        case("a script and `max_attempts`", limited, &until_given_up, GivenUp).fails_from(2),
    ]
}

fn quiet() -> Vec<Case> {
    let long_retry = [Start, SkipHours(2), Crash, Sample, Wait(1), Start, SkipHours(6), Sample];
    let triggers = late(&[vec![Start, Fail], times(6, &[Trigger, Start, Fail])].concat());
    let postponements = times(9, &[SkipMinutes(10), Start, Postpone]);
    let postponed = [FailFor(64), AwaitRetry, Start, Postpone, Sample];
    let progress = case("new steps", with_backoff(600), &[FailFor(90), Sample], Failing);
    vec![
        case("a crash and a long retry", daily(), &long_retry, Failing),
        case("triggers", with_backoff(600), &triggers, Failing),
        case("postponements", daily(), &postponements, Health::Ok),
        case("postponed after failures", daily(), &postponed, Health::Ok),
        case("attempts left", daily().max_attempts(20), &[FailFor(70), Sample], Failing),
        Case { steps: Steps::New, ..progress },
    ]
}
