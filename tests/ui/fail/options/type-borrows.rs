//! A lease outlives what it was made of.

use fence_runtime::Lease;

#[derive(Lease)]
#[lease(name = "billing:{0}")]
struct Billing<'a>(&'a str);

fn main() {}

// Correction:
//- struct Billing<'a>(&'a str);
//+ struct Billing(String);
