//! The current database and the server's identity on MySQL and MariaDB.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor, MySqlConnection, Row};

use super::{
    super::{
        Client, Conn, Migrations, Probe, Tables, fetch, hex,
        probe::{HOME, Place},
        tables::is_table,
    },
    My,
    errors::number_of,
};
use crate::base::error::{Error, ErrorKind};

#[async_trait]
impl Probe for My {
    fn select_isolation(&self) -> Option<&'static str> {
        Some(
            "SELECT /*!80000 @@transaction_isolation*//*M!100600 @@tx_isolation*/ AS level \
         /*M!100600 , 1 AS locks_gaps*/",
        )
    }

    fn select_version(&self) -> Option<&'static str> {
        Some("SELECT VERSION() AS version")
    }

    /// MySQL has no variable for it. The statement sets the default, and fails in a transaction.
    async fn is_in_transaction(&self, conn: &mut Conn) -> sqlx::Result<bool> {
        const IN_TRANSACTION: u16 = 1568;
        match conn.execute("SET TRANSACTION READ WRITE").await {
            Err(error) if number_of(&error) == Some(IN_TRANSACTION) => Ok(true),
            set => set.map(|()| false),
        }
    }

    fn select_database(&self) -> Option<&'static str> {
        Some("SELECT IF(@@lower_case_table_names, LOWER(DATABASE()), DATABASE())")
    }

    /// Renewals and migrations need a current database, wherever the tables are.
    async fn only_place(
        &self,
        conn: &mut Conn,
        _: Option<&str>,
        _: &str,
    ) -> Result<Option<Tables>, Error> {
        let conn = conn.typed::<Self>();
        match current(conn).await {
            Ok(Some(_)) => Ok(None),
            Ok(None) => Err(Error::new(
                ErrorKind::Config,
                "the connection has no current database: put one into its URL, even if \
                 `.schema(\"…\")` names another",
            )),
            Err(error) => Err(Error::database("could not query the current database", error)),
        }
    }

    async fn places(
        &self,
        conn: &mut Conn,
        _is_pooled: bool,
        schema: Option<&str>,
        prefix: &str,
    ) -> Result<Vec<Place>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let schema = match schema {
            Some(schema) => Some(schema.to_owned()),
            None => current(conn).await?,
        };
        let Some(schema) = schema else { return Ok(Vec::new()) };
        let has = |table: &str, and: &str| {
            format!(
                "(SELECT COUNT(*) FROM information_schema.TABLES \
                 WHERE TABLE_SCHEMA = _utf8mb4 X'{}' AND TABLE_NAME = '{prefix}{table}'{and})",
                hex(&schema)
            )
        };
        let (leases, marked) = ("fenced_job_leases", format!(" AND TABLE_COMMENT = '{HOME}'"));
        let sql =
            format!("SELECT {}, {} + {}", has(leases, ""), has(HOME, ""), has(leases, &marked));
        let row = conn.fetch_one(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
        let found = |column: usize| row.try_get::<i64, _>(column).map(|count| count > 0);
        Ok(vec![Place { schema, has_leases: found(0)?, is_marked: found(1)? }])
    }

    async fn mark_leases(&self, conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
        let is_leases = is_table(&tables.leases());
        let is_unmarked = format!(
            "SELECT 1 FROM information_schema.TABLES WHERE {is_leases} AND TABLE_COMMENT = ''"
        );
        if self.has_column(conn, tables, HOME, "id").await?
            && !fetch(conn, &is_unmarked).await?.is_empty()
        {
            let mark = format!("ALTER TABLE {} COMMENT '{HOME}'", tables.leases());
            fetch(conn, &mark).await?;
        }
        Ok(())
    }

    /// By a named lock, which belongs to one server; the tables are named with their database.
    async fn is_elsewhere(
        &self,
        conn: &mut Conn,
        other: &mut dyn Client,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let lock = format!("'fence:{}'", uuid::Uuid::new_v4().simple());
        conn.execute(sqlx::raw_sql(AssertSqlSafe(format!("DO GET_LOCK({lock}, 0)")))).await?;
        let free = other.run(&format!("SELECT IS_FREE_LOCK({lock})")).await?;
        conn.execute(sqlx::raw_sql(AssertSqlSafe(format!("DO RELEASE_LOCK({lock})")))).await?;
        Ok(free.get(0)? == Some("1"))
    }
}

async fn current(conn: &mut MySqlConnection) -> Result<Option<String>, sqlx::Error> {
    conn.fetch_one("SELECT DATABASE()").await?.try_get(0)
}
