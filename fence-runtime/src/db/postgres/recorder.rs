//! The test kit's recorder on PostgreSQL: one statement trigger for each table and partition.

use super::{Pg, protect::setting};
use crate::db::{Tables, Values, contents::TableName, recorder::RecorderSql, statements};

statements! {
    LOCK_TEST = "SELECT 1 AS is_locked FROM pg_advisory_lock(hashtextextended($lock, 0))";

    UNLOCK_TEST = "SELECT pg_advisory_unlock(hashtextextended($lock, 0))";

    /// No publication includes an unlogged table.
    CREATE_TEST_WRITES = "
        CREATE UNLOGGED TABLE {test_writes}
            (schema_name text, name text, is_fenced int, sql_text text)";

    /// The writer's role may have no privilege on fence's schema. The trigger's argument is the
    /// setting in which a fenced transaction names its lease. Without the lock, the function must
    /// not use the table, which a user may have dropped after a test was killed.
    CREATE_RECORDER = "
        CREATE FUNCTION {fence_record_test_write}() RETURNS trigger
        LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$ BEGIN
            IF EXISTS (SELECT FROM {advisory_locks} k WHERE key = hashtextextended($lock, 0)) THEN
                INSERT INTO {test_writes} VALUES (TG_TABLE_SCHEMA, TG_TABLE_NAME,
                    (coalesce(current_setting(TG_ARGV[0], true), '') <> '' OR EXISTS (
                        SELECT FROM {advisory_locks} k WHERE pid = pg_backend_pid()
                            AND key = hashtextextended($lease, '{leases}'::regclass::oid::bigint)
                    ))::int,
                    left(current_query(), 1000));
            END IF;
            RETURN NULL;
        END $$";

    DROP_RECORDER = "DROP FUNCTION IF EXISTS {fence_record_test_write}()";
}

pub(super) const SQL: RecorderSql = RecorderSql {
    // Autovacuum yields its lock after `deadlock_timeout`, which is 1 s by default.
    set_up: "SET lock_timeout = '3s'; SET synchronous_commit = off; \
             SET client_min_messages = warning",
    lock: LOCK_TEST,
    unlock: UNLOCK_TEST,
    // A write that names a partition runs no statement trigger of its parent.
    list_tables: "
        SELECT n.nspname::text AS schema_name, c.relname::text AS name,
            rn.nspname::text AS root_schema, r.relname::text AS root_name
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid), c.oid)
        JOIN pg_namespace rn ON rn.oid = r.relnamespace
        WHERE c.relkind IN ('r', 'p')
            AND NOT starts_with(n.nspname::text, 'pg_') AND n.nspname <> 'information_schema'
        ORDER BY 1, 2",
    list_triggers: "
        SELECT nspname::text AS schema_name, relname::text AS name, tgname::text AS trigger_name
        FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid
        JOIN pg_namespace n ON n.oid = relnamespace WHERE NOT tgisinternal",
    create: &[CREATE_TEST_WRITES, CREATE_RECORDER],
    drop: &[DROP_RECORDER],
    create_triggers,
    drop_trigger: |table, name| format!("DROP TRIGGER {name} ON {}", table.quoted(&Pg)),
    privileges: "Build the test's fence with a role that owns the tables, and has CREATE on \
                 fence's schema",
    advice: |_| None,
};

/// The statements are one transaction. They need the lock and the ownership that the trigger's
/// removal needs, so a table gets no trigger that would have to stay. With ALWAYS, the trigger also
/// runs in a session that has `session_replication_role = replica`.
fn create_triggers(tables: &Tables, _: &Values, table: &TableName, name: &str) -> String {
    let table = table.quoted(&Pg);
    let function = tables.name("fence_record_test_write");
    let setting = setting(tables);
    format!(
        "LOCK TABLE ONLY {table} IN ACCESS EXCLUSIVE MODE;
         CREATE TRIGGER {name} AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
            FOR EACH STATEMENT EXECUTE FUNCTION {function}('{setting}');
         ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER {name}"
    )
}
