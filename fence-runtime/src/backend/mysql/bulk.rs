//! Statements about many rows on MySQL and MariaDB.

use super::{
    super::{
        Bulk, Tables,
        bulk::{STILL_FREE, list},
    },
    My, NOW,
    leases::text,
};

impl Bulk for My {
    fn values(columns: &str, mut rows: impl Iterator<Item = Vec<String>>) -> String {
        let first = rows.next().unwrap_or_default().into_iter().zip(columns.split(", "));
        let first = list(first.map(|(value, name)| format!("{value} AS {name}")));
        let rest: String =
            rows.map(|row| " UNION ALL SELECT ".to_owned() + &row.join(",")).collect();
        format!("(SELECT {first}{rest}) w")
    }

    fn insert_new(table: &str, columns: &str, select: &str) -> String {
        format!("INSERT IGNORE INTO {table} ({columns}) {select}")
    }

    fn upsert(table: &str, key: &str, columns: &str, select: &str) -> String {
        let set = list(columns.split(", ").map(|name| format!("{name} = n.{name}")));
        format!(
            "INSERT INTO {table} ({key}, {columns}) SELECT * FROM ({select}) n \
             ON DUPLICATE KEY UPDATE {set}"
        )
    }

    fn acquire_released(tables: &Tables, wanted: &str, holder: &str) -> String {
        let (t, holder) = (tables.leases(), text(holder));
        format!(
            "SELECT GROUP_CONCAT(place) INTO @fence_held FROM (SELECT w.place FROM {wanted} \
                STRAIGHT_JOIN {t} l FORCE INDEX (uq_fence) ON {STILL_FREE} 0 \
                FOR UPDATE SKIP LOCKED) held; \
             UPDATE {wanted} STRAIGHT_JOIN {t} l FORCE INDEX (PRIMARY) \
                ON l.lease_name = IF(FIND_IN_SET(w.place, @fence_held), w.name, NULL) \
                SET l.owner_token = w.owner, l.fence_token = w.token + 1, l.holder = {holder}, \
                l.acquired_at = {NOW}, l.renewed_at = {NOW}, l.leased_until = {NOW} + w.ttl, \
                l.progress = NULL WHERE {STILL_FREE} 0"
        )
    }
}
