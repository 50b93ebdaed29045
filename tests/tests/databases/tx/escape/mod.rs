//! A job that leaves its fenced transaction must not commit anything else on the same connection.
//! The tests try every way out that we know.
//!
//! Each test writes run 2 in a fenced transaction, leaves that transaction in some way, and then
//! writes run 3. Run 3 must not be there, neither before `commit` nor after it; `commit` must not
//! return Ok; and the pool's only connection must serve its next user as if nothing had happened.

mod common;
mod file;
#[cfg(feature = "servers")]
mod innodb;
#[cfg(feature = "servers")]
mod server;
mod stage;
