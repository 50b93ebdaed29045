//! A lease goes along with its run.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "ui:lease-not-sync")]
struct Billing(std::rc::Rc<u8>);

fn main() {}

// Correction:
//- struct Billing(std::rc::Rc<u8>);
//+ struct Billing(std::sync::Arc<u8>);
