//! Decides which unit of work a job runs next, and stores what becomes of it. It uses `base`, `db`
//! and `lease`.
//!
//! [`tracking`] reads a job's rows, [`plan`] decides without I/O, and [`start`] acquires the lease
//! for that plan. [`run_work`] then supplies the statements that follow the acquire, each step, the
//! completion and the release. All of those statements are in [`sql`].

pub(crate) mod import;
pub(crate) mod job_spec;
pub(crate) mod plan;
pub(crate) mod prune;
pub(crate) mod run_work;
pub(crate) mod sightings;
pub(crate) mod sql;
pub(crate) mod start;
pub(crate) mod tracking;
