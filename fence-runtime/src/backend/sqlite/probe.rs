//! The file behind a SQLite connection.

use sqlx::SqliteConnection;

use super::{
    super::{Client, Driver, Probe, Tables},
    Lite, Writers,
};
use crate::error::{Error, ErrorKind};

impl Probe for Lite {
    async fn only_place(
        conn: &mut SqliteConnection,
        schema: Option<&str>,
        prefix: &str,
    ) -> Result<Option<Tables>, Error> {
        if let Some(schema) = schema {
            let message = format!(
                "SQLite has no schema {schema:?}: use `.table_prefix(\"…\")` to keep tables apart"
            );
            return Err(Error::new(ErrorKind::Config, message));
        }
        let file = file_of(conn).await;
        let file = file.map_err(|e| Error::database("could not query SQLite's file name", e))?;
        if file.is_empty() {
            return Err(Error::new(
                ErrorKind::Config,
                "an in-memory SQLite database cannot be shared with the renewal connection: use a \
                 file, in tests one in a temporary directory",
            ));
        }
        let writers = Writers::of(file);
        // Without `main.`, a statement would take a temporary table of the same name.
        Ok(Some(Tables { space: "main.", writers, ..Tables::new(Self::QUOTE, None, prefix)? }))
    }

    async fn is_elsewhere(
        conn: &mut SqliteConnection,
        other: &mut dyn Client,
    ) -> Result<bool, sqlx::Error> {
        Ok(file_of(conn).await? != file_of(other).await?)
    }
}

async fn file_of(conn: &mut dyn Client) -> Result<String, sqlx::Error> {
    let sql = "SELECT file FROM pragma_database_list WHERE name = 'main'";
    Ok(conn.run(sql).await?.get(0)?.unwrap_or_default().to_owned())
}
