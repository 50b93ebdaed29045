//! Work that is done, on SQLite.

use sqlx::{Row, SqliteConnection};

use super::{
    super::{DoneWork, Identity, Tables, done_row, run_outcome::SUCCEEDED, transitions},
    Lite, NOW,
    leases::is_held,
    short, text,
};
use crate::model::{
    lease::LeaseName,
    work::{Key, PieceOfWork, WorkQuery, end_of_key},
};

impl DoneWork for Lite {
    async fn mark_done(
        conn: &mut SqliteConnection,
        tables: &Tables,
        id: &Identity,
        work: &PieceOfWork,
    ) -> Result<Option<i64>, sqlx::Error> {
        let (t, lease) = (tables.leases(), text(id.name.as_str()));
        let held = format!("{} AND leased_until > 0", is_held(id));
        let row = done_row(tables, id, work, NOW, text);
        let mark = format!("INSERT OR IGNORE {row} FROM {t} WHERE {held}");
        let look = format!(
            "SELECT fence_token FROM {} WHERE lease_name = {lease} AND work_key = {}",
            tables.done(),
            text(&work.key)
        );
        let release = format!(
            "UPDATE {t} SET leased_until = 0, outcome = '{SUCCEEDED}', ended_at = {NOW}, \
                succeeded_at = {NOW} WHERE {held} AND fence_token = ({look})"
        );
        let tracked = transitions::after_mark::<Self>(tables, id, &work.key);
        short(conn, &[vec![mark, release, look], tracked].concat())
            .await?
            .first()
            .map(|row| row.try_get(0))
            .transpose()
    }
}

/// What an acquire says about work that is done once.
#[derive(Default)]
pub(super) struct InAcquire {
    pub(super) if_not_done: String,
    pub(super) or_done: String,
    pub(super) columns: String,
}

pub(super) fn in_acquire(tables: &Tables, lease: &LeaseName, work: &WorkQuery) -> InAcquire {
    let (lease, key) = (text(lease.as_str()), key(&work.key));
    let done = format!("{} WHERE lease_name = {lease} AND work_key = {key}", tables.done());
    InAcquire {
        if_not_done: format!(" AND NOT EXISTS (SELECT 1 FROM {done})"),
        or_done: format!(" OR EXISTS (SELECT 1 FROM {done})"),
        columns: format!(
            ", {key} AS work_key, (SELECT fence_token FROM {done}) AS done_token, \
             (SELECT done_at FROM {done}) AS done_at_us"
        ),
    }
}

/// The key of the work, in SQL.
fn key(key: &Key) -> String {
    match key {
        Key::Named(key) => text(key),
        Key::Period { seconds, offset } => {
            let now = "CAST(strftime('%s', 'now') AS INTEGER)";
            let begin = format!("({now} - {offset}) / {seconds} * {seconds} + {offset}");
            format!("strftime('%Y-%m-%dT%H:%M:%S{}', {begin}, 'unixepoch')", end_of_key(*seconds))
        }
    }
}

/// In the transaction whose commit is the work's success. A row that is there already is an error.
pub(super) fn insert(tables: &Tables, id: &Identity, work: &PieceOfWork) -> String {
    format!("INSERT {}", done_row(tables, id, work, NOW, text))
}
