//! SQL gives the same result on plain sqlx, in a job, on a protected table, and in a handler beside
//! a protection. To cover more SQL, add a [`Case`](case::Case) to a file in `cases/`.

mod case;
mod cases;
#[cfg(feature = "citus")]
mod citus;
mod compare;
mod driver;
mod exception;
mod outcome;
mod runner;
