//! A job gets its lease along with its context.

use fence_runtime::Lease;
use sqlx::SqlitePool;

#[derive(Lease)]
#[lease(name = "billing:{tenant_id}")]
struct Billing {
    tenant_id: i64,
    pool: Option<SqlitePool>,
}

fn main() {}

// Correction:
//- use sqlx::SqlitePool;

//- pool: Option<SqlitePool>,
//+ region: Option<String>,
