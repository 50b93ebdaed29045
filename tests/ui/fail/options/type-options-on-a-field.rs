//! The options are those of the struct.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "billing:{tenant_id}")]
struct Billing {
    #[lease(ttl = "30s")]
    tenant_id: i64,
}

fn main() {}

// Correction:
//- #[lease(name = "billing:{tenant_id}")]
//- struct Billing {
//-     #[lease(ttl = "30s")]
//+ #[lease(name = "billing:{tenant_id}", ttl = "30s")]
//+ struct Billing {
