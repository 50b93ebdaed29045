//! A word that is nearly one.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(nme = "ui:billing")]
struct Billing;

fn main() {}

// Correction:
//- #[lease(nme = "ui:billing")]
//+ #[lease(name = "ui:billing")]
