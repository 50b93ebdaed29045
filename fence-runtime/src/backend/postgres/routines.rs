//! Verifies fence's routines on PostgreSQL.

use sqlx::{AssertSqlSafe, Executor, FromRow, PgConnection};

use super::{
    super::{
        Problems, Tables,
        schema_errors::{MIGRATE, wrong},
    },
    text,
};
use crate::error::Error;

/// With their parameters: an older version of fence may have others.
const ROUTINES: [&str; 3] = [
    "fence_begin_v1(text,text,bigint,text)",
    "fence_acquire_v1(text,text,interval,text,text,bigint,bigint)",
    "fence_release_v1(text,text,text)",
];

pub(super) async fn verify(
    conn: &mut PgConnection,
    tables: &Tables,
    problems: &mut Problems<'_>,
) -> Result<(), Error> {
    let failed = |error| Error::database("could not verify fence's routines", error);
    let sql = format!(
        "SELECT r, has_function_privilege(to_regprocedure(r)::oid, 'EXECUTE') FROM {} r",
        signatures(tables)
    );
    for row in conn.fetch_all(AssertSqlSafe(sql)).await.map_err(failed)? {
        let (routine, may_call) = <(String, Option<bool>)>::from_row(&row).map_err(failed)?;
        match may_call {
            Some(true) => {}
            Some(false) => {
                problems.add(wrong(format!(
                    "this role may not call {routine}: run `GRANT EXECUTE ON ROUTINE {routine} \
                     TO …`"
                )))?;
            }
            None => problems.add(wrong(format!("there is no routine {routine}: {MIGRATE}")))?,
        }
    }
    match stale(conn, tables).await.map_err(failed)? {
        None => Ok(()),
        Some((routine, table)) => problems.add(wrong(format!(
            "routine {routine} uses {table}, which does not resolve to one of this fence's tables: \
             as the routine's owner, build with `.migrate()` or apply the SQL from \
             `fence_runtime::migrate::steps` for schema {}",
            tables.parts().0
        ))),
    }
}

/// A routine that uses a table of another schema or prefix, and that table.
///
/// A routine's body is text, which a rename does not change. Migrations that were applied without a
/// schema leave bare names, which resolve by the routine's own `search_path` or else the session's.
pub(super) async fn stale(
    conn: &mut PgConnection,
    tables: &Tables,
) -> Result<Option<(String, String)>, sqlx::Error> {
    let table_name = text(r#"(?:("[^"]+"|\w+)\.)?(\w*)(fenced_job_\w+)"#);
    let sql = format!(
        "SELECT r, concat(m[1] || '.', m[2], m[3]) \
         FROM {} r JOIN pg_proc p ON p.oid = to_regprocedure(r) \
            CROSS JOIN regexp_matches(p.prosrc COLLATE \"default\", \
                {table_name} COLLATE \"default\", 'g') m \
            LEFT JOIN unnest(p.proconfig) setting ON starts_with(setting, 'search_path=') \
         WHERE m[2] <> {} OR p.pronamespace IS DISTINCT FROM CASE \
            WHEN m[1] IS NOT NULL THEN to_regnamespace(m[1])::oid \
            WHEN setting IS NULL THEN \
                (SELECT relnamespace FROM pg_class WHERE oid = to_regclass(m[2] || m[3])) \
            ELSE (SELECT c.relnamespace \
                FROM unnest(string_to_array(substr(setting, 13), ',')) WITH ORDINALITY s(name, at) \
                JOIN pg_namespace n ON n.nspname = btrim(s.name, ' \"') \
                JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = m[2] || m[3] \
                ORDER BY s.at LIMIT 1) END",
        signatures(tables),
        text(tables.parts().1)
    );
    conn.fetch_all(AssertSqlSafe(sql)).await?.first().map(FromRow::from_row).transpose()
}

fn signatures(tables: &Tables) -> String {
    format!("unnest(ARRAY[{}])", ROUTINES.map(|routine| text(&tables.name(routine))).join(", "))
}
