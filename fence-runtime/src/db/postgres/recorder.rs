//! The test kit's recorder on PostgreSQL: two triggers for each table and partition.
//!
//! The statement trigger records each unfenced write, even if it matches no row. A fenced write
//! counts only if it changes something, so the row trigger records it, at its first row.

use super::{Pg, protect::setting};
use crate::db::{
    Tables, Values,
    recorder::{RecorderSql, Trigger},
    statements,
};

statements! {
    LOCK_TEST = "SELECT 1 AS is_locked FROM pg_advisory_lock(hashtextextended($lock, 0))";

    UNLOCK_TEST = "SELECT pg_advisory_unlock(hashtextextended($lock, 0))";

    /// No publication includes an unlogged table.
    CREATE_TEST_WRITES = "
        CREATE UNLOGGED TABLE {test_writes} (id bigint, origin text, schema_name text, name text,
            sql_text text, first_token bigint, last_token bigint)";

    CREATE_TEST_IDS = "CREATE SEQUENCE {test_ids} OWNED BY {test_writes}.id";

    /// The writer's role may have no privilege on fence's schema. The trigger's argument is the
    /// setting in which a fenced transaction names its lease. Without the lock, the function must
    /// not use the table, which a user may have dropped after a test was killed.
    ///
    /// It counts with `setval` under a lock, because `nextval` would change the job's `lastval()`.
    /// A write that is held up shows its table through another lock, for [`FIND_HELD_WRITE`].
    CREATE_RECORDER = "
        CREATE FUNCTION {fence_record_test_write}() RETURNS trigger LANGUAGE plpgsql
        SECURITY DEFINER SET search_path = pg_catalog SET lock_timeout = '10s' AS $$
        DECLARE
            is_first boolean := (TG_LEVEL = 'ROW' OR TG_OP = 'TRUNCATE')
                AND current_setting($lock, true) IS DISTINCT FROM statement_timestamp()::text;
            is_pool boolean;
            write_id bigint;
            hold text;
        BEGIN
            IF is_first THEN
                PERFORM set_config($lock, statement_timestamp()::text, true);
            ELSIF TG_LEVEL = 'ROW' THEN
                RETURN NULL;
            END IF;
            IF pg_try_advisory_lock_shared(hashtextextended($lock, 0)) THEN
                PERFORM pg_advisory_unlock_shared(hashtextextended($lock, 0));
                RETURN NULL;
            END IF;
            is_pool := EXISTS (SELECT FROM {advisory_locks} k WHERE pid = pg_backend_pid()
                AND key = hashtextextended($lease, '{leases}'::regclass::oid::bigint));
            IF NOT is_pool AND coalesce(current_setting(TG_ARGV[0], true), '') = '' THEN
                INSERT INTO {test_writes} SELECT 0, 'unfenced', TG_TABLE_SCHEMA, TG_TABLE_NAME,
                    left(current_query(), 1000) WHERE TG_LEVEL = 'STATEMENT';
            ELSIF is_first AND NOT is_pool THEN
                INSERT INTO {test_writes}
                VALUES (0, 'transaction', TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_OP);
            ELSIF is_first THEN
                PERFORM pg_advisory_lock(hashtextextended($lock, 1));
                SELECT setval('{test_ids}', last_value + 1) INTO write_id FROM {test_ids};
                PERFORM pg_advisory_unlock(hashtextextended($lock, 1));
                INSERT INTO {test_writes}
                VALUES (write_id, 'pool', TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_OP);
                hold := $lock || ':' || write_id;
                IF pg_try_advisory_lock_shared(hashtextextended(hold, 0)) THEN
                    PERFORM pg_advisory_unlock_shared(hashtextextended(hold, 0));
                ELSE
                    PERFORM pg_advisory_xact_lock_shared(
                        hashtextextended(hold || TG_OP, TG_RELID::bigint));
                    PERFORM pg_advisory_xact_lock_shared(hashtextextended(hold, 0));
                END IF;
            END IF;
            RETURN NULL;
        END $$";

    DROP_RECORDER = "DROP FUNCTION IF EXISTS {fence_record_test_write}()";

    START_TEST_RUN = "
        INSERT INTO {test_writes} (id, origin, name)
        SELECT last_value, 'test', $lease FROM {test_ids}";

    FIND_HELD_WRITE = "
        SELECT $id AS id, 'pool' AS origin, nspname::text AS schema_name, relname::text AS name,
            sql_text
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace,
            unnest(ARRAY['INSERT', 'UPDATE', 'DELETE', 'TRUNCATE']) sql_text
        WHERE relhastriggers AND hashtextextended($lock || sql_text, c.oid::bigint)
            IN (SELECT key FROM {advisory_locks} k)";
}

pub(super) const SQL: RecorderSql = RecorderSql {
    // Autovacuum yields its lock after `deadlock_timeout`, which is 1 s by default.
    set_up: "SET lock_timeout = '3s'; SET synchronous_commit = off; \
             SET client_min_messages = warning; \
             SET default_transaction_isolation = 'read committed'",
    lock: LOCK_TEST,
    unlock: UNLOCK_TEST,
    // A write that names a partition runs no statement trigger of its parent.
    list_tables: "
        SELECT n.nspname::text AS schema_name, c.relname::text AS name,
            (c.relkind = 'r')::int AS has_rows,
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
    create: &[CREATE_TEST_WRITES, CREATE_TEST_IDS, CREATE_RECORDER],
    drop: &[DROP_RECORDER],
    create_triggers,
    enable_always,
    // TimescaleDB drops a chunk's row trigger together with that of its hypertable.
    drop_trigger: |table, name| format!("DROP TRIGGER IF EXISTS {name} ON {}", table.quoted(&Pg)),
    start_run: START_TEST_RUN,
    find_held: FIND_HELD_WRITE,
    privileges: "Build the test's fence with a role that owns the tables, and has CREATE on \
                 fence's schema",
    advice: |_| None,
};

/// The statements are one transaction. They need the lock and the ownership that the triggers'
/// removal needs, so a table gets no trigger that would have to stay. Only an owner may comment.
fn create_triggers(tables: &Tables, _: &Values, trigger: &Trigger) -> String {
    let Trigger { table, name, has_rows } = trigger;
    let table = table.quoted(&Pg);
    let call = format!("{}('{}')", tables.name("fence_record_test_write"), setting(tables));
    let mut sql = format!(
        "LOCK TABLE ONLY {table} IN ACCESS EXCLUSIVE MODE;
         CREATE TRIGGER {name} AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
            FOR EACH STATEMENT EXECUTE FUNCTION {call};
         COMMENT ON TRIGGER {name} ON {table} IS 'temporary, for a test';"
    );
    if *has_rows {
        sql += &format!(
            "CREATE TRIGGER {name}_row AFTER INSERT OR UPDATE OR DELETE ON {table}
                FOR EACH ROW EXECUTE FUNCTION {call}"
        );
    }
    sql
}

/// For a session that has `session_replication_role = replica`.
fn enable_always(trigger: &Trigger) -> Option<String> {
    let Trigger { table, name, has_rows } = trigger;
    let mut sql = format!("ALTER TABLE ONLY {} ENABLE ALWAYS TRIGGER {name}", table.quoted(&Pg));
    if *has_rows {
        sql += &format!(", ENABLE ALWAYS TRIGGER {name}_row");
    }
    Some(sql)
}
