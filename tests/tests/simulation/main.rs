//! Drives real schedulers through random histories on a database whose clock the test sets, and
//! checks that no period is lost, repeated or forgotten.
//!
//! `FENCE_TEST_ROUNDS` histories run on SQLite, and a tenth of that on each server. A failure
//! prints a shortened history, which can be pasted into `faults.rs`.

mod absences;
mod checker;
mod clock;
mod continuous;
mod documented;
mod faults;
mod history;
mod items;
mod jobs;
mod names;
mod other_leases;
mod pause;
mod rename;
mod renamed_steps;
mod replica;
mod retire;
mod retry;
mod rollback;
mod rolling;
mod service;
mod status;
mod step_histories;
mod steps;
mod two_jobs;
mod unfinished;
mod world;

use fence_tests::{conformance, servers::TestDb};

use crate::{
    checker::Facts,
    clock::Settable,
    history::{Op, Setup},
    world::World,
};

conformance! { on sqlite, postgres, mysql, mariadb: random_histories_account_for_every_period }

async fn random_histories_account_for_every_period<D: Settable>(db: D) {
    let (mut world, mut rng) = (World::new(db).await, fence_tests::seeded_rng());
    let histories = fence_tests::rounds().div_ceil(if D::NAME == "sqlite" { 1 } else { 10 });
    let mut runs = 0;
    for _ in 0..histories {
        let (setup, ops) = history::random(&mut rng);
        runs += assert_holds(&mut world, setup, &ops).await.runs.len();
    }
    println!("{histories} histories with {runs} runs");
}

/// On a fault, removes operations for as long as the history still fails.
async fn assert_holds<D: Settable>(world: &mut World<D>, setup: Setup, ops: &[Op]) -> Facts {
    let mut fault = match world.play(setup, ops).await {
        Ok(facts) => return facts,
        Err(fault) => fault,
    };
    let (mut ops, mut length) = (ops.to_vec(), usize::MAX);
    while std::mem::replace(&mut length, ops.len()) > ops.len() {
        for at in (0..ops.len()).rev() {
            let shorter = [&ops[..at], &ops[at + 1..]].concat();
            if let Err(found) = world.play(setup, &shorter).await {
                (ops, fault) = (shorter, found);
            }
        }
    }
    panic!("{fault}\non {} with {setup:?}\nafter {ops:?}", TestDb::product(&world.db));
}
