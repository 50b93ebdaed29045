//! Tests for your jobs, on a real database and without sleeps. Needs the feature `testing`.
//!
//! | task | function |
//! |---|---|
//! | find writes that bypass the fence | [`assert_fenced()`] |
//! | call one terminal write | [`transaction`] |
//! | run a `cron` or `every` job for a chosen date | [`occurrence`] |
//! | take a job's lease at a chosen moment | [`takeover`] |
//! | pause a job at a chosen moment | [`pause`] |
//! | end a postponement or a backoff | [`make_due`] |
//! | try every fault at every transaction boundary | [`explore`] |
//! | the same, followed by the job's next period | [`explore_periods`] |
//!
//! [The manual](crate::manual::testing) has examples.

mod assert_fenced;
mod bypasses;
mod explore;
mod failure;
mod occurrence;
mod scenarios;
pub(crate) mod stopping;
mod takeover;
mod transaction;
mod trial;

pub use self::{
    assert_fenced::{AssertFenced, assert_fenced},
    explore::{Report, explore, explore_periods},
    failure::Failure,
    occurrence::{ForOccurrence, occurrence},
    stopping::{make_due, pause},
    takeover::takeover,
    transaction::{lease, transaction},
};
pub use crate::model::fault::{Fault, Point};
