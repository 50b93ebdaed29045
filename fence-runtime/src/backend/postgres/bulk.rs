//! Statements about many rows on PostgreSQL.

use super::{
    super::{Bulk, Tables, bulk::STILL_FREE},
    Pg,
    leases::DURABLE,
    text,
};

impl Bulk for Pg {
    const RELEASED: &'static str = "'epoch'";

    fn acquire_released(tables: &Tables, wanted: &str, holder: &str) -> String {
        let (t, holder) = (tables.leases(), text(holder));
        format!(
            "{DURABLE}; WITH held AS MATERIALIZED (SELECT w.* FROM {wanted} \
                JOIN {t} l ON {STILL_FREE} 'epoch' FOR UPDATE OF l SKIP LOCKED) \
             UPDATE {t} l SET owner_token = w.owner, fence_token = l.fence_token + 1, \
                acquired_at = clock_timestamp(), renewed_at = clock_timestamp(), \
                leased_until = clock_timestamp() + w.ttl * interval '1 microsecond', \
                holder = {holder}, progress = NULL FROM held w WHERE l.lease_name = w.name"
        )
    }
}
