//! Verifies the routine that fence calls on PostgreSQL.

use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};

use super::{
    super::{
        Problems, Tables,
        access::{Role, grant},
        schema_errors::{MIGRATE, wrong},
    },
    text,
};
use crate::base::error::Error;

/// With its parameters: an older version of fence may have others.
pub(super) const ACQUIRE: &str = "fence_acquire_v1(text,text,interval,text,text,bigint,bigint)";

pub(super) async fn verify(
    conn: &mut PgConnection,
    tables: &Tables,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let failed = |error| Error::database("could not verify fence's routines", error);
    let routine = tables.name(ACQUIRE);
    let sql = format!(
        "SELECT has_function_privilege(to_regprocedure({})::oid, 'EXECUTE')",
        text(&routine)
    );
    let row = conn.fetch_one(AssertSqlSafe(sql)).await.map_err(failed)?;
    match row.try_get::<Option<bool>, _>(0).map_err(failed)? {
        Some(true) => {}
        Some(false) => {
            let grant = grant(conn, tables, Role::Service).await.map_err(failed)?;
            problems.add(wrong(format!("this login may not call {routine}. Run: {grant}")))?;
        }
        None => problems.add(wrong(format!("there is no routine {routine}: {MIGRATE}")))?,
    }
    match stale(conn, tables).await.map_err(failed)? {
        None => Ok(()),
        Some(table) => problems.add(wrong(format!(
            "routine {routine} uses {table}, which does not resolve to one of this fence's tables: \
             as the routine's owner, build with `.migrate()` or apply the SQL from \
             `fence_runtime::migrate::steps` for schema {}",
            tables.parts().0
        ))),
    }
}

/// A table of another schema or prefix that the routine uses.
///
/// A routine's body is text, which a rename does not change. Migrations that were applied without a
/// schema leave bare names, which resolve by the routine's own `search_path` or else the session's.
pub(super) async fn stale(
    conn: &mut PgConnection,
    tables: &Tables,
) -> Result<Option<String>, sqlx::Error> {
    let table_name = text(r#"(?:("[^"]+"|\w+)\.)?(\w*)(fenced_job_\w+)"#);
    let sql = format!(
        "SELECT concat(m[1] || '.', m[2], m[3]) \
         FROM pg_proc p \
            CROSS JOIN regexp_matches(p.prosrc COLLATE \"default\", \
                {table_name} COLLATE \"default\", 'g') m \
            LEFT JOIN unnest(p.proconfig) setting ON starts_with(setting, 'search_path=') \
         WHERE p.oid = to_regprocedure({}) AND (m[2] <> {} OR p.pronamespace IS DISTINCT FROM CASE \
            WHEN m[1] IS NOT NULL THEN to_regnamespace(m[1])::oid \
            WHEN setting IS NULL THEN \
                (SELECT relnamespace FROM pg_class WHERE oid = to_regclass(m[2] || m[3])) \
            ELSE (SELECT c.relnamespace \
                FROM unnest(string_to_array(substr(setting, 13), ',')) WITH ORDINALITY s(name, at) \
                JOIN pg_namespace n ON n.nspname = btrim(s.name, ' \"') \
                JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = m[2] || m[3] \
                ORDER BY s.at LIMIT 1) END)",
        text(&tables.name(ACQUIRE)),
        text(tables.parts().1)
    );
    conn.fetch_all(AssertSqlSafe(sql)).await?.first().map(|row| row.try_get(0)).transpose()
}
