//! Support code for the tests of fence: [fresh databases](servers), [sessions](stepper) and
//! [holders of a lease](owner) driven step by step, [closures as jobs](jobs), and a [`proxy`] that
//! disturbs connections and counts round trips.
//!
//! ```ignore
//! conformance! { a_takeover_raises_the_token }
//!
//! // postgres::…, sqlite::…, sqlite_rollback::…, mysql::…, mariadb::…
//! async fn a_takeover_raises_the_token<D: TestDb>(db: D) {}
//!
//! #[cfg(feature = "servers")]
//! #[tokio::test]
//! async fn postgres_only() {
//!     let db = postgres().await;
//! }
//! ```
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod alone;
pub mod app;
#[cfg(feature = "citus")]
pub mod citus;
pub mod cut;
pub mod jobs;
mod leases;
pub mod log;
pub mod owner;
pub mod parked;
pub mod pool_owner;
pub mod process;
mod programs;
pub mod proxy;
pub mod recording;
pub mod refuse;
pub mod rows;
pub mod servers;
pub mod stepper;
pub mod tenant;
pub mod users;
pub mod witness;

use fence_runtime::{Backend, Fence, FenceBuilder, Isolation};
use sqlx::Pool;

pub use self::leases::ReadLeases;

/// A builder at READ COMMITTED. MySQL and MariaDB need a level, because theirs is stricter.
pub fn builder<DB: Backend>(pool: Pool<DB>) -> FenceBuilder<DB> {
    Fence::builder(pool).isolation(Isolation::ReadCommitted)
}

/// How many rounds a test with random input or faults runs: 20, or `FENCE_TEST_ROUNDS`.
///
/// # Panics
/// If `FENCE_TEST_ROUNDS` is not a number.
pub fn rounds() -> u64 {
    std::env::var("FENCE_TEST_ROUNDS")
        .map_or(20, |rounds| rounds.parse().expect("FENCE_TEST_ROUNDS is a number"))
}

/// The random number generator of a test. The seed is `FENCE_TEST_SEED` or else random; it is
/// printed, so that a failed test shows it.
///
/// # Panics
/// If `FENCE_TEST_SEED` is not a number.
pub fn seeded_rng() -> fastrand::Rng {
    let seed = match std::env::var("FENCE_TEST_SEED") {
        Ok(seed) => seed.parse().expect("FENCE_TEST_SEED is a number"),
        Err(_) => fastrand::u64(..),
    };
    println!("FENCE_TEST_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

/// The `fence` command that was built with this test.
///
/// # Panics
/// If it has not been built.
pub fn fence_program() -> std::path::PathBuf {
    programs::built("fence").expect("run `cargo test` with `--workspace`, which builds `fence`")
}

/// The program in the README compiles.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
pub struct Readme;
