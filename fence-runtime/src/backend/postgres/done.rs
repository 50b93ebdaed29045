//! Work that is done, on PostgreSQL.

use sqlx::{PgConnection, Row};

use super::{
    super::{DoneWork, Identity, Tables, run_outcome::SUCCEEDED, transitions},
    Pg,
    leases::{DURABLE, is_held, lock_row},
    name_of, short, text,
};
use crate::model::work::{Key, PieceOfWork, WorkQuery, end_of_key};

impl DoneWork for Pg {
    /// By the lock of a fenced transaction, which keeps a takeover away until the mark is there.
    async fn mark_done(
        conn: &mut PgConnection,
        tables: &Tables,
        id: &Identity,
        work: &PieceOfWork,
    ) -> Result<Option<i64>, sqlx::Error> {
        let (t, lease, key) = (tables.leases(), name_of(&id.name), text(&work.key));
        let held = format!("{} AND leased_until > 'epoch'", is_held(id));
        let body =
            format!(
                "{DURABLE}; {}; \
             WITH made AS ({} FROM {t} WHERE {held} ON CONFLICT DO NOTHING RETURNING done_at) \
             UPDATE {t} SET leased_until = 'epoch', outcome = '{SUCCEEDED}', \
                ended_at = made.done_at, succeeded_at = made.done_at FROM made WHERE {held}; \
             SELECT fence_token AS done_token FROM {} \
                WHERE lease_name = {lease} AND work_key = {key}",
                lock_row(tables, &id.name),
                insert(tables, id, work),
                tables.done(),
            ) + &transitions::appended(&transitions::after_mark::<Self>(tables, id, &work.key));
        Ok(short(conn, &body).await?.iter().find_map(|row| row.try_get("done_token").ok()))
    }
}

/// The last arguments of `fence_acquire_v1`.
pub(super) fn arguments(work: Option<&WorkQuery>) -> String {
    match work.map(|work| &work.key) {
        None => "NULL, NULL, NULL".to_owned(),
        Some(Key::Named(key)) => format!("{}, NULL, NULL", text(key)),
        Some(Key::Period { seconds, offset }) => {
            format!("'{}', {seconds}, {offset}", end_of_key(*seconds))
        }
    }
}

/// In the transaction whose commit is the work's success. A row that is there already is an error.
pub(super) fn insert(tables: &Tables, id: &Identity, work: &PieceOfWork) -> String {
    format!(
        "INSERT INTO {} (lease_name, work_key, fence_token, done_at, kept_until) \
         SELECT {}, {}, {}, clock_timestamp(), {}",
        tables.done(),
        text(id.name.as_str()),
        text(&work.key),
        id.token,
        kept_until(work)
    )
}

fn kept_until(work: &PieceOfWork) -> String {
    work.kept.map_or_else(
        || "NULL".to_owned(),
        |kept| format!("clock_timestamp() + interval '1 second' * {}", kept.as_secs()),
    )
}
