//! Work that is done, on MySQL and MariaDB.

use sqlx::{MySqlConnection, Row};

use super::{
    super::{DoneWork, Identity, Tables, done_row, run_outcome::SUCCEEDED, transitions},
    My, NOW, bytes,
    leases::release,
    short,
};
use crate::model::work::{Key, PieceOfWork, WorkQuery, end_of_key};

impl DoneWork for My {
    /// By the lock of a fenced transaction, which keeps a takeover away until the mark is there.
    async fn mark_done(
        conn: &mut MySqlConnection,
        tables: &Tables,
        id: &Identity,
        work: &PieceOfWork,
    ) -> Result<Option<i64>, sqlx::Error> {
        let lease = bytes(id.name.as_str());
        let (done, key) = (tables.done(), bytes(&work.key));
        let done_by = format!(
            "SELECT fence_token FROM {done} WHERE lease_name = {lease} AND work_key = {key}"
        );
        let body =
            format!(
                "INSERT IGNORE {} FROM {} FORCE INDEX (uq_fence) \
                WHERE lease_name = {lease} AND fence_token = {} AND owner_token = {} \
                AND leased_until > 0 LOCK IN SHARE MODE; \
             {} AND fence_token = ({done_by}); {done_by}",
                done_row(tables, id, work, NOW, bytes),
                tables.leases(),
                id.token,
                bytes(&id.owner.to_string()),
                release(tables, &lease, id.owner, Some(SUCCEEDED))
            ) + &transitions::appended(&transitions::after_mark::<Self>(tables, id, &work.key));
        short(conn, &body).await?.first().map(|row| row.try_get(0)).transpose()
    }
}

/// What an acquire says about work that is done once.
#[derive(Default)]
pub(super) struct InAcquire {
    /// Finds out whether it is done, before the lease's row is locked: who asks for what is done is
    /// in nobody's way. By `SELECT … INTO`, because a `SET @… = (SELECT …)` locks what it reads.
    pub(super) look: String,
    pub(super) if_not_done: &'static str,
    /// Asked again behind the lock: the run that has done it may have ended between the two.
    pub(super) if_still_not_done: String,
    pub(super) columns: String,
}

/// `lease` is its name in SQL.
pub(super) fn in_acquire(tables: &Tables, lease: &str, work: &WorkQuery) -> InAcquire {
    let done = format!("{} WHERE lease_name = {lease} AND work_key = @fence_work", tables.done());
    InAcquire {
        look: format!(
            "SET @fence_work = {}, @fence_done = NULL; SELECT 1 INTO @fence_done FROM {done}; ",
            key(&work.key)
        ),
        if_not_done: " AND @fence_done IS NULL",
        if_still_not_done: format!(" AND NOT EXISTS (SELECT 1 FROM {done})"),
        columns: format!(
            ", @fence_work AS work_key, (SELECT fence_token FROM {done}) AS done_token, \
             (SELECT done_at FROM {done}) AS done_at_us"
        ),
    }
}

/// The key of the work, in SQL.
fn key(key: &Key) -> String {
    match key {
        Key::Named(key) => bytes(key),
        Key::Period { seconds, offset } => {
            let now = "TIMESTAMPDIFF(SECOND, '1970-01-01', UTC_TIMESTAMP())";
            let begin = format!("({now} - {offset}) DIV {seconds} * {seconds} + {offset}");
            format!(
                "CAST(DATE_FORMAT(TIMESTAMPADD(SECOND, {begin}, CAST('1970-01-01' AS DATETIME)), \
                 '%Y-%m-%dT%H:%i:%S{}') AS BINARY)",
                end_of_key(*seconds)
            )
        }
    }
}

/// In the transaction whose commit is the work's success. A row that is there already is an error.
pub(super) fn insert(tables: &Tables, id: &Identity, work: &PieceOfWork) -> String {
    format!("INSERT {}", done_row(tables, id, work, NOW, bytes))
}
