//! Tests that use fence as a service does, with a folder for each subject:
//! `cargo test --workspace --features servers --test scenarios steps::`.
//!
//! The subjects share one binary, so that generic code is compiled once and their waits overlap.
//! A test that changes the whole process, for example with a global subscriber, needs a child
//! process or another binary. `cli` stays apart because its longest tests can time out if they
//! share two cores with other subjects.

mod differential;
mod guest;
mod recipes;
mod steps;
mod unfenced;
mod verdicts;
