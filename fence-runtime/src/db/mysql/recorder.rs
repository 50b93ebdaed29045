//! The test kit's recorder on MySQL and MariaDB: three row triggers for each table.
//!
//! They run AFTER the write, because a BEFORE trigger changes how these servers compute defaults.

use super::{errors::number_of, protect::BINARY_LOG_NEEDS_SUPER};
use crate::db::{
    Tables, Values,
    protect::identifier,
    recorder::{RecorderSql, Trigger},
    statements, values,
};

statements! {
    LOCK_TEST = "SELECT GET_LOCK($lock, 3) AS is_locked";

    UNLOCK_TEST = "DO RELEASE_LOCK($lock)";

    CREATE_TEST_WRITES = "
        CREATE TABLE {test_writes} (id BIGINT AUTO_INCREMENT PRIMARY KEY, origin VARBINARY(16),
            schema_name VARBINARY(256), name VARBINARY(256), sql_text VARBINARY(16),
            first_token BIGINT, last_token BIGINT) ENGINE = InnoDB";

    /// A trigger's body. Only fence's own connections set `@fence_held_lease`, and they can write
    /// only in a fenced transaction.
    ///
    /// The clock is the same in all triggers of a statement, so a fenced statement gets one record.
    /// Only the pool's writes use the counter, and the other records get negative IDs. The server
    /// restores the statement's own insert ID after a trigger, so the counter does not change that.
    RECORD_TEST_WRITE = "
        BEGIN
            DECLARE marker VARCHAR(64) CHARACTER SET ascii DEFAULT {marker};
            DECLARE hold VARCHAR(64) CHARACTER SET ascii;
            IF IS_USED_LOCK($lock) IS NOT NULL AND NOT (@fence_test_write <=> UTC_TIMESTAMP(6)) THEN
                IF CONNECTION_ID() IN ({marker_holders}) THEN
                    SET @fence_test_write = UTC_TIMESTAMP(6);
                    INSERT INTO {test_writes} (origin, schema_name, name, sql_text)
                    VALUES ('pool', $schema, $table, $event);
                    SET hold = CONCAT($lock, ':', LAST_INSERT_ID());
                    IF IS_USED_LOCK(hold) IS NOT NULL THEN
                        DO GET_LOCK(hold, 10);
                        DO RELEASE_LOCK(hold);
                    END IF;
                ELSE
                    SET @fence_test_write = IF(@fence_held_lease IS NULL, NULL, UTC_TIMESTAMP(6));
                    INSERT INTO {test_writes} (id, origin, schema_name, name, sql_text)
                    VALUES (-1 - CAST(UUID_SHORT() << 2 >> 2 AS SIGNED),
                        IF(@fence_held_lease IS NULL, 'unfenced', 'transaction'),
                        $schema, $table, $event);
                END IF;
            END IF;
        END";

    START_TEST_RUN = "INSERT INTO {test_writes} (origin, name) VALUES ('test', $lease)";

    FIND_HELD_WRITE = "
        SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
        SELECT id, origin, schema_name, name, sql_text FROM {test_writes} WHERE id = $id";
}

pub(super) const SQL: RecorderSql = RecorderSql {
    set_up: "SET SESSION lock_wait_timeout = 3, innodb_lock_wait_timeout = 3; \
             SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    lock: LOCK_TEST,
    unlock: UNLOCK_TEST,
    list_tables: "
        SELECT TABLE_SCHEMA AS schema_name, TABLE_NAME AS name, 1 AS has_rows,
            TABLE_SCHEMA AS root_schema, TABLE_NAME AS root_name
        FROM information_schema.TABLES
        WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE NOT IN ('VIEW', 'SEQUENCE', 'TEMPORARY')
        ORDER BY TABLE_NAME",
    list_triggers: "
        SELECT EVENT_OBJECT_SCHEMA AS schema_name, EVENT_OBJECT_TABLE AS name,
            TRIGGER_NAME AS trigger_name
        FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = DATABASE()",
    create: &[CREATE_TEST_WRITES],
    drop: &[],
    create_triggers,
    enable_always: |_| None,
    drop_trigger: |_, name| format!("DROP TRIGGER {name}"),
    start_run: START_TEST_RUN,
    find_held: FIND_HELD_WRITE,
    privileges: "Build the test's fence with a user that has TRIGGER, CREATE, DROP, INSERT, \
                 UPDATE, DELETE and SELECT on the database",
    advice: |error| {
        (number_of(error) == Some(BINARY_LOG_NEEDS_SUPER))
            .then_some("On the test's server, set `log_bin_trust_function_creators = 1`")
    },
};

fn create_triggers(tables: &Tables, values: &Values, trigger: &Trigger) -> String {
    let Trigger { table, name, .. } = trigger;
    // Without its database, so that a dump can be loaded under another name.
    let target = identifier('`', &table.name);
    let triggers = ["INSERT", "UPDATE", "DELETE"].map(|event| {
        let values = values!(..values, schema: table.schema, table: table.name, event: event);
        // A dump wraps each trigger in a comment, so it would not load if the body had one.
        let body = RECORD_TEST_WRITE.template(tables).with_literals(tables, &values);
        format!("CREATE TRIGGER {name}_{event} AFTER {event} ON {target} FOR EACH ROW {body}")
    });
    triggers.join("; ")
}
