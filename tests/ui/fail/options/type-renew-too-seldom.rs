//! The rules are those of a job.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "ui:billing", ttl = "30s", renew = "20s")]
struct Billing;

fn main() {}

// Correction:
//- #[lease(name = "ui:billing", ttl = "30s", renew = "20s")]
//+ #[lease(name = "ui:billing", ttl = "30s", renew = "10s")]
