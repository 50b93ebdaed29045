//! Which format the tables have, and whether this release may use them.

use super::{Conn, Tables};
use crate::base::error::{Error, ErrorKind};

/// The format of the tables that this release creates. See
/// [Older releases](crate::migrate#older-releases).
pub const FORMAT: u64 = 10;
/// Precedes the number in the schema's note. Formats 1 and 2 have no note.
const NOTE: &str = "fence: oldest compatible format ";

/// What the catalog shows.
#[derive(Clone, Copy, Default)]
pub(crate) struct Format {
    /// The conversion from format 1 has not finished.
    pub(crate) unconverted: bool,
    /// The tables have format 2 or later. If they were converted by adding columns, they are also
    /// `unconverted`.
    pub(crate) usable: bool,
    oldest_compatible: Option<u64>,
}

impl Format {
    pub(crate) async fn read(conn: &mut Conn, tables: &Tables) -> Result<Self, sqlx::Error> {
        let dialect = tables.dialect;
        Ok(Self {
            unconverted: dialect.has_column(conn, tables, "fenced_job_leases", "seals").await?,
            usable: dialect.has_column(conn, tables, "fenced_job_leases", "paused").await?
                && dialect.has_column(conn, tables, "fenced_job_done", "work_key").await?,
            oldest_compatible: dialect
                .format_note(conn, tables)
                .await?
                .as_deref()
                .and_then(number_in),
        })
    }

    pub(crate) fn reject_newer(self, tables: &Tables) -> Result<(), Error> {
        let Some(oldest) = self.oldest_compatible.filter(|&oldest| oldest > FORMAT) else {
            return Ok(());
        };
        let message = format!(
            "table {} needs a release of fence with format {oldest} or later, and this release has \
             format {FORMAT}: upgrade `fence-runtime`",
            tables.leases()
        );
        Err(Error::new(ErrorKind::Schema, message))
    }

    /// Rejects tables that are too new or too old.
    pub(super) fn verify(self, tables: &Tables) -> Result<(), Error> {
        self.reject_newer(tables)?;
        if self.unconverted && !self.usable {
            let message = format!(
                "table {} has format 1: stop the binaries that use it, then build with \
                 `.migrate()` or apply the SQL from `fence_runtime::migrate::from_format_1`",
                tables.leases()
            );
            return Err(Error::new(ErrorKind::Schema, message));
        }
        Ok(())
    }
}

fn number_in(note: &str) -> Option<u64> {
    note.split_once(NOTE)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
