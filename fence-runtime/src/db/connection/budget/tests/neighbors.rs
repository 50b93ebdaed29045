//! Buffered loops and fan-outs beside jobs that start at other times. A plain pool is the oracle.

use fastrand::Rng;

use super::{
    machine::{run_on_plain_pool, run_with_slow_logins},
    program::Program,
    *,
};

const PLAIN_POOL: usize = 10;

fn any_access(rng: &mut Rng) -> fn(Code) -> Code {
    [read, transaction, begin][usize::from(rng.u8(..3))]
}

fn buffered_loop(rng: &mut Rng, at_once: usize) -> Code {
    let access = any_access(rng);
    let items = (0..rng.u8(8..24)).map(|_| access(Work(rng.u64(20..1500)))).collect();
    let body = any_access(rng)(Work(rng.u64(1..300)));
    Code::Buffered { at_once, items, body: body.into() }
}

fn any_job(rng: &mut Rng) -> Code {
    let at_once = rng.u8(2..=8).into();
    match rng.u8(..6) {
        0 | 1 => buffered_loop(rng, at_once),
        2 => branches(at_once, any_access(rng)(Work(rng.u64(500..9000)))),
        3 => any_access(rng)(any_access(rng)(Work(rng.u64(1..3000)))),
        _ => any_access(rng)(Work(rng.u64(20_000..100_000))),
    }
}

/// Two to four jobs that start within five seconds.
fn staggered_jobs(seed: u64) -> Program {
    let rng = &mut Rng::with_seed(seed);
    (0..rng.u8(2..=4)).map(|_| (Duration::from_millis(rng.u64(..5000)), any_job(rng))).collect()
}

fn demand(program: &Program) -> usize {
    program.iter().map(|(_, code)| code.demand()).sum()
}

/// The runs of a job that is due every two seconds.
fn frequent_runs() -> Program {
    (1..=16).map(|period| (SECOND * 2 * period, transaction(Work(10)))).collect()
}

#[test]
fn what_finishes_on_a_plain_pool_finishes() {
    let modest = (0..).map(staggered_jobs).filter(|program| demand(program) <= PLAIN_POOL);
    for program in modest.take(500) {
        assert_eq!(run_on_plain_pool(PLAIN_POOL, &program).failures(), [], "{program:?}");
        for size in [DEFAULT, POOLED] {
            assert_eq!(run_with_slow_logins(size, &program).failures(), [], "{size:?} {program:?}");
        }
    }
}

#[test]
fn a_long_statement_delays_a_buffered_loop_only_briefly() {
    for (size, access, at_once) in
        [(DEFAULT, transaction as fn(Code) -> Code, 4), (POOLED, read, 3)]
    {
        for start in (0..2000).step_by(100) {
            let items = (0..12).map(|item| access(Work(500 + item * 70))).collect();
            let program = vec![
                (SECOND, Code::Buffered { at_once, items, body: access(Work(5)).into() }),
                (Duration::from_millis(start), access(Work(40_000))),
            ];
            let plain = run_on_plain_pool(PLAIN_POOL, &program).jobs[0].unwrap();
            let report = run_with_slow_logins(size, &program);
            assert!(report.jobs[0].is_ok_and(|it| it < plain + SECOND * 5), "{start}: {report:?}");
        }
    }
}

/// A run waits for one check for a stall, or for two if its queue has moved during the first.
#[test]
fn a_frequent_job_waits_only_briefly_beside_a_fan_out() {
    for size in [DEFAULT, POOLED] {
        for count in 4..=9 {
            let fan_out = tenants(1, repeat(2, branches(count, transaction(Work(8000)))));
            let report = run_with_slow_logins(size, &[fan_out, frequent_runs()].concat());
            assert!(report.jobs[1..].iter().all(|it| it.unwrap() < SECOND * 3), "{report:?}");
            assert!(report.connections <= 6, "{report:?}");
        }
    }
}

/// None of the long jobs waits, so only the frequent job can make the pool grow.
#[test]
fn a_frequent_job_waits_only_briefly_beside_long_reads() {
    let reads = tenants(1, branches(3, read(Work(40_000))));
    let program = [reads, tenants(1, transaction(Work(40_000))), frequent_runs()].concat();
    for size in [DEFAULT, POOLED] {
        let report = run_with_slow_logins(size, &program);
        assert!(report.jobs[2..].iter().all(|it| it.unwrap() < SECOND * 3), "{report:?}");
    }
}

#[test]
fn jobs_that_each_nest_once_still_take_turns() {
    let jobs = (0..4).map(|job| (SECOND / 10 * job, transaction(read(Work(40_000)))));
    let report = run(DEFAULT, &jobs.collect());
    assert_eq!((report.failures(), report.connections), (vec![], 4));
}

#[test]
fn a_displaced_request_keeps_its_second_timeout_on_a_full_server() {
    let long = transaction(Work(40_000));
    let program = vec![(Duration::ZERO, long.clone()), (SECOND, branches(4, long))];
    assert_eq!(run_on_server(DEFAULT, 4, &program).failures(), []);
}

#[test]
fn programs_finish_if_the_server_accepts_what_they_want() {
    for accepted in 5..=8 {
        let fitting = (0..).map(staggered_jobs).filter(|program| demand(program) == accepted);
        for program in fitting.take(40) {
            assert_eq!(run_on_server(DEFAULT, accepted, &program).failures(), [], "{program:?}");
        }
    }
}

/// The unpolled branches keep all shared connections, so only its timeout ends the body's wait.
#[test]
fn a_displaced_neighbor_does_not_put_off_a_timeout() {
    let mut items = vec![transaction(Work(10)); 7];
    items.push(Sequence(Vec::new()));
    let stalls = Code::Buffered { at_once: 8, items, body: transaction(Work(5)).into() };
    for neighbor in
        [transaction(Work(10)), read(transaction(Work(10))), branches(2, read(Work(10)))]
    {
        let runs = (1..=100).map(|period| (SECOND * 3 * period, neighbor.clone()));
        let report = run(DEFAULT, &[tenants(1, stalls.clone()), runs.collect()].concat());
        assert!(report.jobs[0].unwrap() < SECOND * 40, "{neighbor:?}: {:?}", report.jobs[0]);
    }
}

#[test]
fn a_displaced_job_does_not_time_out_while_its_own_branches_commit() {
    let program = vec![
        (Duration::ZERO, branches(4, transaction(Work(90_000)))),
        (SECOND, read(branches(300, transaction(Work(2000))))),
    ];
    assert_eq!(run(DEFAULT, &program).failures(), []);
}

#[test]
fn a_displaced_job_does_not_hide_the_stall_from_another() {
    let program = vec![
        (Duration::ZERO, branches(4, transaction(Work(100_000)))),
        (SECOND, repeat(100, transaction(Work(5)))),
        (Duration::from_millis(5500), transaction(Work(10))),
    ];
    let report = run(DEFAULT, &program);
    assert!(report.jobs[2].unwrap() < SECOND * 2, "{report:?}");
}
