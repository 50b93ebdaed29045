//! The control group: naive ways to fence a write must lose when they are driven step by step, as
//! fence is in the race matrix (`race`).
//!
//! Each test named `control_loses` ends with a stale write that was committed *after* the takeover.
//! If one of them stops losing, then either the database has changed or the steps do not happen in
//! their order, and the race matrix proves nothing.
//!
//! *A* is the old owner (token 1), *B* takes over (token 2) in the right way, with the lease row
//! locked, and *C* is an unrelated transaction.
//!
//! | interleaving | |
//! |---|---|
//! | `i1upd` | A's write has passed its check and waits for the target row, which C has changed; takeover; C commits |
//! | `i1lck` | the same, but C has only locked the row |
//! | `i2` | A's write waits for the target row, which B holds; B takes over and writes the row in that transaction |
//! | `i3` | A's write is done, its COMMIT is not; takeover; A commits |
//! | `i4` | A's check is done, its write is not; takeover; A writes and commits |
//! | `i5` | A's transaction has read something; takeover; A writes with its check and commits |
//!
//! The tests named `control_is_saved` show that the steps do not always lose: there the database
//! itself stops the stale write.

#[cfg(feature = "servers")]
mod documented;
mod everywhere;
#[cfg(feature = "servers")]
mod innodb;
#[cfg(feature = "servers")]
mod postgres;
