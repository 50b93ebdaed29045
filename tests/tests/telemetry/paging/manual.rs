//! Cases for each row of the table in `monitoring.md` that says when the check fails. Each has one
//! sample shortly before that time, and one shortly after it.

use fence_runtime::{
    Work,
    admin::Health::{self, GivenUp, Overdue, Running},
};
use fence_tests::parked::HOUR;

use super::{
    cases::{Case, case, every},
    service::Op::{self, *},
};

const PAGE: &str = include_str!("../../../../fence-runtime/docs/monitoring.md");
const HEADER: &str = "| job | failure | time until the check fails |";

pub(super) fn all() -> Vec<Case> {
    let (_, table) = PAGE.split_once(HEADER).unwrap();
    let rows = table.lines().skip(2).take_while(|line| !line.is_empty());
    rows.flat_map(of_row).collect()
}

fn of_row(row: &str) -> Vec<Case> {
    let overdue = |work, ops: &[Op]| case(row, work, ops, Overdue).fails_from(2);
    let given_up = |work, ops: &[Op]| case(row, work, ops, GivenUp).fails_from(2);
    let monthly = |ops: &[Op]| {
        overdue(Work::cron("@monthly", "UTC").required(true), &[&[Plan, NextMonth], ops].concat())
    };
    let continuous = |ops: &[Op]| Case { is_continuous: true, ..overdue(Work::unnamed(), ops) };
    let slow_failure = [AwaitRetry, Start, SkipHours(2), Fail];
    match Vec::from_iter(row.trim_matches('|').split('|').map(str::trim))[..] {
        ["scheduled", "no replica starts it any more", "5 minutes"] => vec![monthly(&idle_for(5))],
        [
            "scheduled",
            "every attempt fails at once",
            "65 minutes, or one period if that is shorter",
        ] => vec![
            monthly(&failing_for(65)),
            Case { work: Work::cron("@monthly", "UTC").name("paged"), ..monthly(&failing_for(65)) },
            given_up(every(1200), &failing_for_a_period(20)),
            given_up(every(1200).required(true), &failing_for_a_period(20)),
        ],
        [
            "scheduled",
            "every attempt fails after two hours",
            "17 hours, or one period if that is shorter",
        ] => {
            // Eight attempts take 16 hours, and the delays between them take one more.
            let last = [AwaitRetry, Start, SkipHours(2), Sample, Fail, Sample];
            let into_next_period = [Start, SkipMinutes(119), Sample, SkipMinutes(1), Fail, Sample];
            vec![
                monthly(&[&*slow_failure.repeat(7), &last].concat()),
                given_up(every(7200).required(true), &into_next_period),
            ]
        }
        ["scheduled", "every attempt fails, with a `backoff` of 6 hours", "up to 42 hours"] => {
            let work = Work::cron("@monthly", "UTC").required(true).backoff(HOUR * 6, HOUR * 6);
            let ops = [Plan, NextMonth, FailFor(37 * 60), Sample, FailFor(5 * 60 + 1), Sample];
            vec![overdue(work, &ops)]
        }
        [
            "scheduled, with `catch_up`",
            "every attempt fails",
            "at most one period and 5 minutes",
        ] => {
            vec![overdue(every(1200).catch_up(9), &failing_for(25))]
        }
        ["`once`", "every attempt fails", "65 minutes"] => {
            vec![overdue(Work::once("pay"), &failing_for(65))]
        }
        ["`once`", "no replica ever starts it", "never; alert on your oldest open row"] => {
            // Without the lease of an earlier item, the check fails because the database is empty.
            let ops = [vec![Start, Succeed], idle_for(20 * 60)].concat();
            vec![case(row, Work::once("pay"), &ops, Health::Ok)]
        }
        [
            "scheduled or `once`",
            "the run hangs",
            "12 hours, or one period and 5 minutes if that is shorter",
        ] => {
            let hang = [vec![Start], idle_for(12 * 60)].concat();
            let hourly = overdue(every(3600), &[vec![Start], idle_for(65)].concat());
            vec![monthly(&hang), overdue(Work::once("pay"), &hang), hourly]
        }
        ["with `max_attempts`", "the last attempt fails", "at once"] => {
            let ops = [Start, Fail, AwaitRetry, Start, Sample, Fail, Sample];
            let jobs = [every(86_400), every(86_400).required(true), Work::once("pay")];
            jobs.map(|work| given_up(work.max_attempts(2), &ops)).into()
        }
        ["continuous", "no replica runs it, or every run fails at once", "5 minutes"] => {
            let down = [vec![Start, Crash], idle_for(5)].concat();
            vec![continuous(&down), continuous(&failing_for(5))]
        }
        ["continuous", "the run hangs", "never; alert on your backlog"] => {
            let hang = case(row, Work::unnamed(), &[Start, SkipHours(20), Sample], Running);
            vec![Case { is_continuous: true, ..hang }]
        }
        _ => panic!("no case holds this row of the manual: {row}"),
    }
}

fn idle_for(minutes: i64) -> Vec<Op> {
    vec![SkipMinutes(minutes - 1), Sample, SkipMinutes(2), Sample]
}

fn failing_for(minutes: i64) -> Vec<Op> {
    vec![FailFor(minutes - 1), Sample, FailFor(2), Sample]
}

fn failing_for_a_period(minutes: i64) -> Vec<Op> {
    vec![FailFor(minutes - 1), Sample, SkipMinutes(1), Start, Fail, Sample]
}
