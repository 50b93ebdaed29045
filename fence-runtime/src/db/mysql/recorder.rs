//! The test kit's recorder on MySQL and MariaDB: three row triggers for each table.
//!
//! They run AFTER the write, because a BEFORE trigger changes how these servers compute defaults.

use super::{My, errors::number_of, protect::BINARY_LOG_NEEDS_SUPER};
use crate::db::{Tables, Values, contents::TableName, recorder::RecorderSql, statements, values};

statements! {
    LOCK_TEST = "SELECT GET_LOCK($lock, 3) AS is_locked";

    UNLOCK_TEST = "DO RELEASE_LOCK($lock)";

    /// A server may require a primary key. AUTO_INCREMENT could change a write's insert ID.
    CREATE_TEST_WRITES = "
        CREATE TABLE {test_writes} (id BINARY(36) PRIMARY KEY, schema_name VARBINARY(256),
            name VARBINARY(256), is_fenced INT, sql_text VARBINARY(16)) ENGINE = InnoDB";

    /// A trigger's body. Only fence's own connections set `@fence_held_lease`, and they can write
    /// only in a fenced transaction.
    RECORD_TEST_WRITE = "
        BEGIN
            DECLARE marker VARCHAR(64) CHARACTER SET ascii DEFAULT {marker};
            IF IS_USED_LOCK($lock) IS NOT NULL THEN
                INSERT INTO {test_writes} VALUES (CONVERT(UUID() USING ascii), $schema, $table,
                    @fence_held_lease IS NOT NULL
                        OR (CONNECTION_ID() IN ({marker_holders})) IS TRUE,
                    $event);
            END IF;
        END";
}

pub(super) const SQL: RecorderSql = RecorderSql {
    set_up: "SET SESSION lock_wait_timeout = 3",
    lock: LOCK_TEST,
    unlock: UNLOCK_TEST,
    list_tables: "
        SELECT TABLE_SCHEMA AS schema_name, TABLE_NAME AS name,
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
    drop_trigger: |_, name| format!("DROP TRIGGER {name}"),
    privileges: "Build the test's fence with a user that has TRIGGER, CREATE, DROP, INSERT and \
                 SELECT on the database",
    advice: |error| {
        (number_of(error) == Some(BINARY_LOG_NEEDS_SUPER))
            .then_some("On the test's server, set `log_bin_trust_function_creators = 1`")
    },
};

fn create_triggers(tables: &Tables, values: &Values, table: &TableName, name: &str) -> String {
    let target = table.quoted(&My);
    let triggers = ["INSERT", "UPDATE", "DELETE"].map(|event| {
        let values = values!(..values, schema: table.schema, table: table.name, event: event);
        let body = RECORD_TEST_WRITE.inline(tables, &values);
        format!("CREATE TRIGGER {name}_{event} AFTER {event} ON {target} FOR EACH ROW {body}")
    });
    triggers.join("; ")
}
