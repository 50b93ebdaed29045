//! Durability settings and lease tables on SQLite.

use super::{super::doctor::Diagnostics, Lite};

impl Diagnostics for Lite {
    fn risky_settings(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "(SELECT * FROM pragma_journal_mode) <> 'wal'",
                "journal_mode is not WAL: a long read blocks lease renewal. Run \
             `PRAGMA journal_mode = WAL`",
            ),
            (
                "(SELECT * FROM pragma_synchronous) < 2",
                "synchronous is below FULL: a power failure can undo takeovers and completed work. \
             Set it to FULL in the connect options",
            ),
        ]
    }

    fn lease_tables(&self, _: &str) -> String {
        "SELECT '' AS place, name AS name FROM main.sqlite_schema \
         WHERE type = 'table' AND name LIKE '%fenced_job_leases'"
            .to_owned()
    }
}
