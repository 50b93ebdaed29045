//! A protection that names no lease.

use fence_runtime::Protect;

fn closings() -> Protect {
    Protect::table("closings")
}

fn main() {}

// Correction:
//- Protect::table("closings")
//+ Protect::table("closings").lease("ledger:closing")
