//! Recognizes engines that speak the protocol of PostgreSQL or MySQL, but lock rows differently.

use super::{Conn, fetch};
use crate::base::error::{Error, ErrorKind};

/// Each of these names appears in its engine's version.
const UNSUPPORTED: [&str; 4] = ["CockroachDB", "PlanetScale", "TiDB", "Vitess"];

/// What a server's version shows about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    Supported,
    /// It documents the row locks that fence needs, but fence is not tested on it.
    Yugabyte,
    Unsupported(&'static str),
}

impl Engine {
    pub(crate) async fn read(conn: &mut Conn) -> sqlx::Result<Self> {
        let Some(sql) = conn.dialect().select_version() else { return Ok(Self::Supported) };
        let rows = fetch(conn, sql).await?;
        let version = rows.first().ok_or(sqlx::Error::RowNotFound)?.text("version")?;
        Ok(Self::of_version(&version))
    }

    fn of_version(version: &str) -> Self {
        if version.contains("-YB-") {
            return Self::Yugabyte;
        }
        // The rest names the vendor of the build. PlanetScale also hosts real PostgreSQL.
        let product = version.split(' ').next().unwrap_or_default().to_lowercase();
        let name = UNSUPPORTED.into_iter().find(|name| product.contains(&name.to_lowercase()));
        name.map_or(Self::Supported, Self::Unsupported)
    }

    pub(crate) fn check(self) -> Result<(), Error> {
        let Self::Unsupported(name) = self else { return Ok(()) };
        let message = format!(
            "{name} is not supported, because fencing depends on the exact row locks of PostgreSQL \
             and InnoDB. Use PostgreSQL, MySQL or MariaDB"
        );
        Err(Error::new(ErrorKind::Schema, message))
    }

    pub(crate) fn warning(self) -> Option<&'static str> {
        (self == Self::Yugabyte).then_some(
            "fence is not tested on YugabyteDB, and its guarantee depends on the exact row locks \
             of PostgreSQL. Test takeovers on this server before you rely on it",
        )
    }
}
