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
//! [The manual](crate::manual::testing) shows how to set a test up.
//!
//! # Limits
//!
//! * A scenario has one fault, and the successor runs undisturbed. No fault falls between two calls
//!   to other services unless a read, transaction or effect separates them.
//! * Queries through a pool are not fault points, so a check and a write that both use a pool can
//!   pass. `assert_fenced` finds such writes.
//! * Both runs share one process. A crash runs destructors, tasks that the job has spawned
//!   continue, and a paused run keeps its mutexes. Create what each replica has for itself, such as
//!   a cache, in the closure that returns the job.
//! * A takeover waits for open fenced transactions, and on SQLite for open reads. A job whose
//!   transactions always overlap gets takeovers only before the first and after the last.
//! * If the job drops a transaction or read, the point after it is the job's next await on I/O.
//! * Jobs under test have a TTL of an hour. A resumed job learns of the takeover from its next
//!   fenced transaction or `ctx.check()`, or else after its own renewal interval, but at least 2 s.
//!   In `takeover`, a job with a `generation` can learn of it during the pause, as it does in
//!   production.
//! * Do not pause tokio's clock: timeouts would fire while the database works.

mod assert_fenced;
mod bypasses;
mod explore;
mod failure;
mod occurrence;
mod scenarios;
mod stopping;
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
