//! fence on a real Citus cluster, with faults on the links to its workers:
//! `cargo test --workspace --features servers,citus --test citus`.

// Not `required-features`, with which cargo rejects `--test '*'` while the feature is off.
#![cfg(feature = "citus")]

mod bulk;
mod commits;
mod outage;
mod payouts;
mod recipe {
    include!("../../../../examples/recipes/citus_outage.rs");
}
mod sessions;
mod setup;
mod support;
mod waits;
