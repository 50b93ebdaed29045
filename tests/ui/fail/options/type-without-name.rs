//! A lease type has a name.

use fence_runtime::Lease;

#[derive(Lease)]
struct Billing;

fn main() {}

// Correction:
//- struct Billing;
//+ #[lease(name = "ui:billing")]
//+ struct Billing;
