//! The work that an operator has dismissed or cancelled after a run.

use super::{Select, Tables, columns, keys};

pub(crate) struct ClosedWork {
    pub(crate) lease: String,
    pub(crate) work_key: String,
    pub(crate) is_cancelled: bool,
    pub(crate) owner: Option<String>,
    pub(crate) started_at: i64,
}

/// For each lease, the closed unit whose attempt has started last.
pub(crate) fn latest(tables: &Tables, leases: &[String]) -> Select<ClosedWork> {
    let stored = "lease_name work_key cause owner_token started_at";
    let sql = format!(
        "SELECT {} FROM (SELECT {}, \
            ROW_NUMBER() OVER (PARTITION BY lease_name ORDER BY started_at DESC) AS place \
         FROM {} w WHERE lease_name IN ({}) AND state = 'dismissed' AND started_at IS NOT NULL \
            AND kind IN ('once', 'occurrence', 'extra')) r WHERE r.place = 1",
        columns("r", stored),
        columns("w", stored),
        tables.work(),
        keys(tables.dialect, leases)
    );
    Select {
        sql,
        decode: |row| {
            Ok(ClosedWork {
                lease: row.text("lease_name")?,
                work_key: row.text("work_key")?,
                is_cancelled: row.opt_text("cause")?.as_deref() == Some("cancelled"),
                owner: row.opt_text("owner_token")?,
                started_at: row.int("started_at")?,
            })
        },
    }
}
