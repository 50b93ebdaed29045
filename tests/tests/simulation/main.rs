//! Drives real schedulers through random histories on a database whose clock the test sets, and
//! checks that no period is lost, repeated or forgotten, that no committed step repeats, and that
//! renaming a job changes none of its effects. The other modules drive one situation each.
//!
//! `FENCE_TEST_ROUNDS` histories run on SQLite, and a tenth of that on each server. A failure
//! prints a shortened history, which can be pasted into `faults.rs`.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod actions;
mod ages;
mod backlog;
mod checker;
mod clashes;
mod clock;
mod clock_ahead;
mod conflicts;
mod continuous;
mod crashes;
mod damage;
mod delay;
mod disabled;
mod dismissal;
mod documented;
mod due_counts;
mod endings;
mod extra_runs;
mod failing;
mod faults;
mod first_period;
mod history;
mod items;
mod jobs;
mod late_commits;
mod log_lines;
mod on_time;
mod once_work;
mod operator;
mod outages;
mod owed;
mod pause;
mod phases;
mod renames;
mod replica;
mod requests;
mod required;
mod retire;
mod retry;
mod rolling;
mod second_service;
mod service;
mod status;
mod step_histories;
mod steps;
mod unfinished;
mod wake_ups;
mod world;
mod zones;

use fence_tests::{conformance, servers::TestDb};

use crate::{
    checker::{Facts, ensure},
    clock::Settable,
    history::{Op, Setup},
    world::World,
};

conformance! { on sqlite, postgres, mysql, mariadb: random_histories_account_for_every_period }

async fn random_histories_account_for_every_period<D: Settable>(db: D) {
    let (mut world, mut rng) = (World::new(db).await, fence_tests::seeded_rng());
    let histories = fence_tests::rounds().div_ceil(if D::NAME == "sqlite" { 1 } else { 10 });
    let (mut runs, mut compared) = (0, 0);
    for _ in 0..histories {
        let (setup, ops) = history::random(&mut rng);
        let facts = assert_holds(&mut world, setup, &ops).await;
        runs += facts.runs.len();
        compared += u64::from(ops.iter().any(Op::is_rename) && !facts.is_incomparable);
    }
    println!("{histories} histories with {runs} runs; {compared} compared in full without renames");
}

/// Plays a history. If it has renames, plays it again without them, and compares the effects.
async fn check<D: Settable>(
    world: &mut World<D>,
    setup: Setup,
    ops: &[Op],
) -> Result<Facts, String> {
    let facts = world.play(setup, ops).await?;
    if ops.iter().any(Op::is_rename) {
        let plain = Vec::from_iter(ops.iter().map(Op::without_rename));
        let plain =
            world.play(setup, &plain).await.map_err(|it| format!("without renames, {it}"))?;
        for (with, without) in facts.effects.iter().zip(&plain.effects) {
            let (more, fewer) = (with - without, without - with);
            ensure!(with == without, "only with renames: {more:?}\nonly without: {fewer:?}");
        }
    }
    Ok(facts)
}

/// On a fault, removes operations for as long as the history still fails.
async fn assert_holds<D: Settable>(world: &mut World<D>, setup: Setup, ops: &[Op]) -> Facts {
    let mut fault = match check(world, setup, ops).await {
        Ok(facts) => return facts,
        Err(fault) => fault,
    };
    println!("{fault}\nwith {setup:?}\nshortening {ops:?}");
    let (mut ops, mut length) = (ops.to_vec(), usize::MAX);
    while std::mem::replace(&mut length, ops.len()) > ops.len() {
        for at in (0..ops.len()).rev() {
            let shorter = [&ops[..at], &ops[at + 1..]].concat();
            if let Err(found) = check(world, setup, &shorter).await {
                (ops, fault) = (shorter, found);
            }
        }
    }
    panic!("{fault}\non {} with {setup:?}\nafter {ops:?}", TestDb::product(&world.db));
}
