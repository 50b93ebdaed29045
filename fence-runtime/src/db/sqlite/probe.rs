//! The file behind a SQLite connection.

use async_trait::async_trait;

use super::{
    super::{Client, Conn, Probe, Tables, sql::has_raised},
    Lite, Writers,
};
use crate::base::error::{Error, ErrorKind};

#[async_trait]
impl Probe for Lite {
    /// A deferred transaction takes no lock.
    async fn is_in_transaction(&self, conn: &mut Conn) -> sqlx::Result<bool> {
        match conn.execute("BEGIN DEFERRED; ROLLBACK").await {
            Err(error) if has_raised(&error, "within a transaction") => Ok(true),
            begun => begun.map(|()| false),
        }
    }

    async fn only_place(
        &self,
        conn: &mut Conn,
        schema: Option<&str>,
        prefix: &str,
    ) -> Result<Option<Tables>, Error> {
        let conn = conn.typed::<Self>();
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
        Ok(Some(Tables { space: "main.", writers, ..Tables::new(&Lite, None, prefix)? }))
    }

    async fn is_elsewhere(
        &self,
        conn: &mut Conn,
        other: &mut dyn Client,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        Ok(file_of(conn).await? != file_of(other).await?)
    }
}

async fn file_of(conn: &mut dyn Client) -> Result<String, sqlx::Error> {
    let sql = "SELECT file FROM pragma_database_list WHERE name = 'main'";
    Ok(conn.run(sql).await?.get(0)?.unwrap_or_default().to_owned())
}
