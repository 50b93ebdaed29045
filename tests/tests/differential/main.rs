//! Runs ordinary code with and without fence, and compares the results.
//!
//! `fence-runtime/docs/differences.md` states the guarantee and lists its exceptions.

mod sql;
