//! The Rust examples of the README, the manual, the API pages and the runtime's `lib.rs`.
//!
//! `include_example!("service#a-job-that-can-run-again")` includes the Rust blocks under that
//! heading. A name without `#` has those before the page's first subheading, as in `"README"`,
//! `"api/fenced_job"` or `"lib"`.

/// The Rust blocks under one heading.
pub struct Example {
    pub name: &'static str,
    /// Whether rustdoc skips one of them.
    pub is_ignored: bool,
    pub code: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/examples.rs"));
