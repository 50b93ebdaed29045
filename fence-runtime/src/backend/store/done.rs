//! One row for each piece of work that is done.

use std::future::Future;

use crate::backend::{Conn, Driver, Identity, Tables};
use crate::model::work::PieceOfWork;

/// Reads and changes the table of work that is done.
/// [`Transactions::commit`](crate::backend::Transactions::commit) writes into it too, with the release of
/// the lease.
pub trait DoneWork: Driver {
    /// Marks the work of a run as done, unless its lease has been taken over, or the work is done.
    /// The same transaction releases the lease and records the run's success.
    /// Returns the fencing token of the run that has done it, if one has. May be asked again.
    fn mark_done(
        conn: &mut Conn<Self>,
        tables: &Tables,
        id: &Identity,
        work: &PieceOfWork,
    ) -> impl Future<Output = Result<Option<i64>, sqlx::Error>> + Send;
}

/// What an INSERT of done work says behind its first words, where the clock counts microseconds.
/// `text` writes a text in SQL.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) fn done_row(
    tables: &Tables,
    id: &Identity,
    work: &PieceOfWork,
    now: &str,
    text: fn(&str) -> String,
) -> String {
    let kept_until =
        work.kept.map_or_else(|| "NULL".to_owned(), |kept| format!("{now} + {}", kept.as_micros()));
    format!(
        "INTO {} (lease_name, work_key, fence_token, done_at, kept_until) \
         SELECT {}, {}, {}, {now}, {kept_until}",
        tables.done(),
        text(id.name.as_str()),
        text(&work.key),
        id.token
    )
}
