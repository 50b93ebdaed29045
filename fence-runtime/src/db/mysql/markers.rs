//! Markers on MySQL and MariaDB. A named lock has only one holder, so a lease has 32 of them:
//! `fence:<hash of database, table and lease>:<0 to 31>`.

use uuid::Uuid;

use super::{My, errors::number_of};
use crate::{
    base::model::lease::LeaseName,
    db::{
        Tables, Values,
        markers::{MarkerSql, Markers},
        statements, values,
    },
};

/// Repeats `before`, a marker's number and `after` for each of the 32 markers.
macro_rules! each_marker {
    ($before:literal, $after:literal) => {
        each_marker!($before, $after,
            0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31)
    };
    ($before:literal, $after:literal, $($number:literal)+) => {
        concat!($($before, $number, $after),+)
    };
}

/// `{marker}`: the name of a marker without its number. Where the server ignores the case of table
/// names, two replicas may spell the database's name differently.
pub(super) const MARKER: &str =
    "CONCAT('fence:', IF(@@lower_case_table_names, $folded_hash, $hash), ':')";
/// `{marker_holders}`: a list of session IDs and NULLs.
pub(super) const HOLDERS: &str =
    concat!(each_marker!("IS_USED_LOCK(CONCAT(marker, ", ")), "), "NULL");
/// `{take_marker}`: takes the first free marker.
pub(super) const TAKE: &str =
    concat!(each_marker!("GET_LOCK(CONCAT(marker, ", "), 0) OR "), "FALSE");

statements! {
    /// Keep the derived table. In a flat `SELECT GET_LOCK(…) … LOCK IN SHARE MODE`, the server
    /// releases the row lock before it takes the marker, and a takeover can come in between.
    ///
    /// A SELECT cannot signal an error. It fails with a lock name that is too long instead, because
    /// the server quotes that name.
    ATTACH = "
        SELECT CASE WHEN found = 0 THEN IS_FREE_LOCK(
                RPAD('fence: {lost_lease}, so it cannot open a session', 200, ' '))
            WHEN {if_primary} <> 'NO_CHAIN' THEN IS_FREE_LOCK(
                RPAD('fence: the server is read-only', 200, ' '))
            WHEN CONNECTION_ID() IN ({marker_holders}) THEN 1
            WHEN {take_marker} THEN 1
            ELSE IS_FREE_LOCK(
                RPAD('fence: this job has 32 sessions already, so make its pool smaller', 200, ' '))
            END AS is_attached
        FROM (SELECT COUNT(*) AS found, {marker} AS marker FROM {leases} FORCE INDEX (uq_fence)
            WHERE lease_name = (SELECT lease_name FROM {leases} FORCE INDEX (PRIMARY)
                WHERE lease_name = $lease AND leased_until > {now})
            AND fence_token = $token AND owner_token = $owner LOCK IN SHARE MODE) held";

    FIND_MARKERS = "
        SELECT CONCAT_WS(',', {marker_holders}) AS sessions, CONNECTION_ID() AS own_id
        FROM (SELECT {marker} AS marker) markers";

    /// `TIME` is a difference of whole seconds, so it can be almost one too high.
    FIND_IDLE_MARKERS = "
        SELECT (CAST(MIN(p.TIME) AS SIGNED) - 1) * 1000000 AS idle_us
        FROM (SELECT {marker} AS marker) markers
        JOIN information_schema.PROCESSLIST p ON p.ID IN ({marker_holders})";

    /// It needs no lock on the lease, because a running server does not reuse a session's ID. IDs
    /// start anew after a restart, so send it only on the connection that has listed the ID.
    END_SESSION = "KILL CONNECTION $session";
}

impl Markers for My {
    fn marker_sql(&self) -> Option<MarkerSql> {
        Some(MarkerSql {
            attach: ATTACH,
            begin: "",
            // The pool's hook may have turned autocommit off.
            commit: "; COMMIT AND NO CHAIN NO RELEASE",
            find: FIND_MARKERS,
            find_idle: &[FIND_IDLE_MARKERS],
            end: &[END_SESSION],
            end_own: "COMMIT AND NO CHAIN RELEASE",
            max_sessions: 32,
            grant: "CONNECTION_ADMIN (on MariaDB, CONNECTION ADMIN)",
            same_login: ". If it runs another user's procedure, declare that SQL SECURITY INVOKER",
        })
    }

    #[cfg(feature = "testing")]
    fn recorder_sql(&self) -> Option<crate::db::recorder::RecorderSql> {
        Some(super::recorder::SQL)
    }

    fn marker_values(&self, tables: &Tables, lease: &LeaseName) -> Values {
        let table = tables.leases();
        values!(hash: hash(&table, lease), folded_hash: hash(&table.to_lowercase(), lease))
    }

    /// Even the same login gets this error while the session runs another definer's routine.
    fn is_end_denied(&self, error: &sqlx::Error) -> bool {
        number_of(error) == Some(1095)
    }

    fn is_unknown_session(&self, error: &sqlx::Error) -> bool {
        number_of(error) == Some(1094)
    }
}

/// Named locks belong to the whole server, so the table's name includes its database.
fn hash(table: &str, lease: &LeaseName) -> String {
    Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{table}/{lease}").as_bytes()).simple().to_string()
}
