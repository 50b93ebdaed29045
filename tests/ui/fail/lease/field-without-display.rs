//! The same for the field of a lease type.

use fence_runtime::Lease;

struct Region;

#[derive(Lease)]
#[lease(name = "billing:{region}")]
struct Billing {
    region: Region,
}

fn main() {}

// Correction:
//- struct Region;
//+ struct Region(&'static str);
//+
//+ impl std::fmt::Display for Region {
//+     fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
//+         self.0.fmt(f)
//+     }
//+ }
