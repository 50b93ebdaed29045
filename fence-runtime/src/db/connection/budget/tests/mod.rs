//! How jobs share connections, without a database.

pub(super) mod machine;
mod neighbors;
mod program;

use std::time::Duration;

use self::{
    machine::{Failure, run, run_on_server},
    program::{
        Code::{self, Concurrent, Sequence, Wait, Work},
        begin, generate, read, repeat, stream, tenants, transaction, without_closures,
    },
};
use super::Size;

const DEFAULT: Size = Size::growing(false);
const POOLED: Size = DEFAULT.behind_pooler();
const SECOND: Duration = Duration::from_secs(1);

/// The seeds whose programs release 0.5.0 finished with this many connections.
fn finished_with(connections: usize) -> Vec<u64> {
    let prefix = format!("{connections} ");
    let lines = include_str!("finished_in_0_5.txt").lines();
    let results = lines.filter_map(|line| line.strip_prefix(&prefix)).flat_map(str::chars);
    let seeds = Vec::from_iter((0..).zip(results).filter(|it| it.1 == '+').map(|it| it.0));
    assert!(seeds.len() > 100);
    seeds
}

fn branches(count: usize, code: Code) -> Code {
    Concurrent(vec![code; count])
}

#[test]
fn by_default_programs_that_want_at_most_nine_connections_finish() {
    let programs = (0..).map(generate);
    let modest = programs.filter(|jobs| jobs.iter().map(|it| it.1.demand()).sum::<usize>() <= 9);
    for program in modest.take(500) {
        assert_eq!(run(DEFAULT, &program).failures(), [], "{program:?}");
        let program = without_closures(program);
        assert_eq!(run(POOLED, &program).failures(), [], "{program:?}");
    }
}

#[test]
fn what_finished_with_further_connections_still_finishes() {
    let failed_in_0_6 = [36, 100, 111, 181, 203, 231, 240, 244];
    for program in (0..256).filter(|seed| !failed_in_0_6.contains(seed)).map(generate) {
        assert_eq!(run(DEFAULT, &program).failures(), [], "{program:?}");
    }
}

/// Each outer transaction is idle meanwhile, so the inner ones cannot take turns.
#[test]
fn branches_nest_a_long_transaction_in_a_transaction() {
    for count in 1..=5 {
        let program = tenants(1, branches(count, transaction(transaction(Wait(18_000)))));
        assert_eq!(run(DEFAULT, &program).failures(), [], "{count}");
        assert_eq!(run(DEFAULT, &without_closures(program)).failures(), [], "{count}");
    }
}

#[test]
fn a_fan_out_keeps_to_four_connections() {
    // Each branch starts when the earlier ones already hold their connections.
    let staggered = |code: Code| {
        Concurrent((0..16).map(|it| Sequence(vec![Wait(it * 10), code.clone()])).collect())
    };
    for (size, code) in [
        (DEFAULT, branches(100, transaction(Work(2500)))),
        (DEFAULT, branches(16, begin(Wait(20_000)))),
        (DEFAULT, staggered(transaction(Wait(20_000)))),
        (DEFAULT, staggered(begin(Wait(4000)))),
        (DEFAULT, staggered(begin(Work(20_000)))),
        (
            DEFAULT,
            Code::Buffered {
                at_once: 8,
                items: vec![transaction(Work(2500)); 30],
                body: Wait(2000).into(),
            },
        ),
        (POOLED, branches(8, read(Work(35_000)))),
        (POOLED, staggered(read(Work(10_000)))),
    ] {
        let report = run(size, &tenants(1, code.clone()));
        assert_eq!(report.failures(), [], "{code:?}");
        assert!(report.connections <= 4, "{report:?} for {code:?}");
    }
}

#[test]
fn a_loop_over_a_buffered_stream_can_use_the_database() {
    for (size, access) in [(DEFAULT, transaction as fn(Code) -> Code), (POOLED, read)] {
        for (jobs, at_once) in [(1, 4), (1, 5), (1, 8), (2, 4), (3, 3)] {
            let items = (0..40).map(|item| access(Work(50 + item * 7 % 20))).collect();
            let code = Code::Buffered { at_once, items, body: access(Work(5)).into() };
            let report = run(size, &tenants(jobs, code));
            let is_quick = report.jobs.iter().all(|it| it.unwrap() < SECOND * 10);
            assert!(is_quick, "{size:?}, {at_once} at once: {report:?}");
        }
    }
}

#[test]
fn statements_that_outlast_the_timeout_fail_no_other_transaction() {
    let slow = transaction(Work(40_000));
    for program in [tenants(5, slow.clone()), tenants(1, branches(8, slow))] {
        assert_eq!(run(DEFAULT, &program).failures(), [], "{program:?}");
    }
}

#[test]
fn what_finished_with_a_limit_still_finishes_within_it() {
    for limit in [2, 4, 8] {
        for program in finished_with(limit).into_iter().map(generate) {
            let report = run(Size::fixed(limit), &program);
            assert_eq!(report.failures(), [], "{limit}: {program:?}");
            assert!(report.connections <= limit);
        }
    }
}

#[test]
fn what_finished_by_default_still_finishes_whatever_the_server_accepts() {
    for program in finished_with(4).into_iter().map(generate) {
        for accepted in [4, 6, 100] {
            let report = run_on_server(DEFAULT, accepted, &program);
            assert_eq!(report.failures(), [], "{accepted}: {program:?}");
            assert!(report.connections <= accepted.min(10));
        }
        assert_eq!(run(POOLED, &program).failures(), [], "{program:?}");
    }
}

#[test]
fn no_program_hangs() {
    for program in (0..150).map(generate) {
        for size in [DEFAULT, Size::fixed(1), Size::fixed(3)] {
            assert!(!run(size, &program).failures().contains(&Failure::Hangs), "{program:?}");
        }
    }
}

#[test]
fn nested_reads_lose_only_the_first_second() {
    for (program, seconds) in [
        (tenants(4, transaction(read(Work(10)))), 2),
        (tenants(1, branches(4, stream(70))), 72),
        (tenants(3, read(repeat(400, read(Work(9))))), 6),
    ] {
        let report = run(DEFAULT, &program);
        assert!(report.jobs.iter().all(|it| it.unwrap() < SECOND * seconds), "{report:?}");
    }
}

#[test]
fn a_service_that_never_stalls_keeps_to_four_connections() {
    for program in [
        tenants(20, transaction(Work(5000))),
        tenants(20, read(Work(100_000))),
        tenants(8, read(repeat(100, transaction(Work(100))))),
        tenants(1, branches(100, transaction(Work(500)))),
    ] {
        let report = run(DEFAULT, &program);
        assert_eq!(report.failures(), []);
        assert!(report.connections <= 4, "{program:?}");
    }
}

#[test]
fn on_sqlite_only_reads_get_further_connections() {
    let connections = |code| run(Size::growing(true), &tenants(1, branches(8, code))).connections;
    assert_eq!(connections(transaction(Work(3000))), 4);
    assert_eq!(connections(read(Work(3000))), 9);
}

/// The busy jobs hold connections for ten minutes without a break.
#[test]
fn a_job_with_many_branches_starves_no_other() {
    let batches = repeat(300, transaction(Work(2000)));
    for busy in [
        tenants(1, branches(8, stream(600))),
        tenants(1, branches(20, batches.clone())),
        tenants(4, branches(4, batches)),
        tenants(3, branches(4, repeat(300, read(Work(2000))))),
    ] {
        let late = vec![(SECOND * 10, stream(1))];
        let report = run(DEFAULT, &[late, busy].concat());
        assert!(report.jobs[0].unwrap() < SECOND * 15, "{report:?}");
    }
}

#[test]
fn a_deadlock_within_a_limit_fails_one_job_with_its_cause() {
    for limit in 2..=8 {
        for inner in [read(Work(50)), transaction(Work(50)), Code::NestedRun(read(Work(50)).into())]
        {
            let report = run(Size::fixed(limit), &tenants(limit, transaction(inner)));
            assert_eq!(report.failures(), [Failure::NoConnection], "{limit}");
        }
    }
    // This statement stands for one that waits for a row lock of the others.
    let blocked = tenants(1, transaction(Work(40_000)));
    let with_a_lock = [blocked, tenants(3, transaction(read(Work(50))))].concat();
    assert_eq!(run(Size::fixed(4), &with_a_lock).failures(), [Failure::NoConnection]);

    let two_at_once = tenants(3, transaction(Code::Reads(2, Work(50).into())));
    assert_eq!(run(Size::fixed(4), &two_at_once).failures(), [Failure::NoConnection]);
}
