//! What works, and for each case of `fail` the same crate without its mistake: so that it is the
//! mistake that does not compile.
#![allow(dead_code, reason = "the modules are there to compile")]

// The cases of `fail` and their twins import `service` by the same path.
extern crate self as fence_tests_ui;

#[cfg(test)]
mod admin_futures;
#[cfg(test)]
mod generation;
#[cfg(test)]
mod methods;
#[cfg(test)]
mod pool_wrapper;
mod reexported;
pub mod service;
mod signatures;
mod strict;
// The path makes its folders relative to this one. `cfg(test)` compiles the twins once, and not
// again for the library, rustdoc and trybuild.
#[cfg(test)]
#[path = "twins.rs"]
mod twins;
mod typed;
