//! A lease type is a struct.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "ui:billing")]
enum Billing {
    Daily,
    Monthly,
}

fn main() {}

// Correction:
//- enum Billing {
//-     Daily,
//-     Monthly,
//- }
//+ struct Billing;
