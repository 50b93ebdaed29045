//! `Fenced` and `ctx.on`. One suite runs with each driver, directly and through PgBouncer.
#![allow(clippy::duplicate_mod, reason = "the suite is compiled once for each driver")]

use fence_runtime::{Error, ErrorKind, FenceCtx, sqlx::Postgres};
use fence_tests::owner::Named;

mod custom_setup;
mod documented;
mod error_types;
#[path = "../../../../examples/diesel.rs"]
#[allow(dead_code, reason = "only its test runs here")]
mod example;
mod one_driver;
#[path = "../guarded/payout.rs"]
#[allow(dead_code, reason = "the tests of guards use the rest")]
mod payout;

#[path = "."]
mod deadpool_postgres {
    use fence_tests_drivers::pools::deadpool_postgres as driver;
    mod suite;
}

#[path = "."]
mod diesel_async {
    use fence_tests_drivers::pools::diesel_async as driver;
    mod suite;
}

#[path = "."]
mod sqlx08 {
    use fence_tests_drivers::pools::sqlx08 as driver;
    mod suite;
}

const LEASE: &str = "payout:7";

type Ctx = FenceCtx<Postgres, Named>;

/// `None` for an error that is not fence's.
fn kind<T: std::fmt::Debug>(result: &anyhow::Result<T>) -> Option<ErrorKind> {
    result.as_ref().unwrap_err().downcast_ref().map(Error::kind)
}

#[track_caller]
fn assert_has<T: std::fmt::Debug>(result: anyhow::Result<T>, part: &str) {
    let text = format!("{:#}", result.unwrap_err());
    assert!(text.contains(part), "{text}");
}
