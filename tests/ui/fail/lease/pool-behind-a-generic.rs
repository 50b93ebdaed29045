//! What a generic field is bound by is asked as well.

use fence_runtime::Lease;
use sqlx::SqlitePool;

#[derive(Lease)]
#[lease(name = "billing:{tenant_id}")]
struct Billing<P: Fn() -> SqlitePool + Send + Sync + 'static> {
    tenant_id: i64,
    pool: P,
}

fn main() {}

// Correction:
//- use sqlx::SqlitePool;

//- struct Billing<P: Fn() -> SqlitePool + Send + Sync + 'static> {
//+ struct Billing<P: Fn() -> String + Send + Sync + 'static> {

//- pool: P,
//+ region: P,
