//! Status and history queries on PostgreSQL.

use sqlx::{PgConnection, Row};

use super::{
    super::{
        Portable, Tables,
        admin::{AdminSql, Presence},
    },
    Pg, text,
};

impl AdminSql for Pg {
    // The planner charges every row for subqueries that few rows run, and would compile the query.
    const REPORT_SETTINGS: &'static str = "SET LOCAL jit = off; ";

    fn lease_key() -> &'static str {
        "l.lease_name COLLATE \"C\""
    }

    fn contains(column: &str, part: &str) -> String {
        format!("strpos(lower({column}), {}) > 0", Self::key(&part.to_ascii_lowercase()))
    }

    async fn schedule_tables(
        conn: &mut PgConnection,
        tables: &Tables,
    ) -> Result<Presence, sqlx::Error> {
        let names = [tables.leases(), tables.requests(), tables.history(), tables.state()];
        let tests =
            names.each_ref().map(|it| format!("row_security_active(to_regclass({}))", text(it)));
        let rows = Self::read(conn, &format!("SELECT {}", tests.join(", "))).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        let mut presence = Presence::Absent;
        for (column, table) in names.iter().enumerate() {
            match row.try_get(column)? {
                Some(true) => {
                    return Ok(Presence::Hidden(format!(
                        "row-level security may hide rows of table {table} from this role: run \
                         `ALTER TABLE {table} DISABLE ROW LEVEL SECURITY`, or give the role \
                         BYPASSRLS"
                    )));
                }
                Some(false) if column > 0 => presence = Presence::Present,
                _ => {}
            }
        }
        Ok(presence)
    }
}
