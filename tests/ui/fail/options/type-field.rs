//! A placeholder is a field.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "billing:{tenant}")]
struct Billing {
    tenant_id: i64,
}

fn main() {}

// Correction:
//- #[lease(name = "billing:{tenant}")]
//+ #[lease(name = "billing:{tenant_id}")]
