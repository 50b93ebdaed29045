//! Statements about many rows on SQLite.

use super::{
    super::{Bulk, Tables, bulk::STILL_FREE},
    Lite, NOW, text,
};

impl Bulk for Lite {
    fn acquire_released(tables: &Tables, wanted: &str, holder: &str) -> String {
        let (t, holder) = (tables.leases(), text(holder));
        format!(
            "UPDATE {t} AS l SET owner_token = w.owner, fence_token = fence_token + 1, \
                holder = {holder}, acquired_at = {NOW}, renewed_at = {NOW}, \
                leased_until = {NOW} + w.ttl, progress = NULL FROM {wanted} WHERE {STILL_FREE} 0"
        )
    }
}
