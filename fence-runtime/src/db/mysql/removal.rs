//! Removing a fence on MySQL and MariaDB.
//!
//! Each DDL statement commits. So the first change is a constraint that no held lease satisfies:
//! it checks every row under the table's lock, and no run can start afterwards, even if the removal
//! is interrupted. The lease table goes last.

use async_trait::async_trait;

use super::{
    My, bytes,
    removal_rights::{lacks_privileges, missing_privileges, privileges},
};
use crate::db::{
    Conn, Setup, Sql, Tables, fetch,
    objects::{self, LEASES, MYSQL_ROUTINES, TABLES, VIEWS},
    protect::{identifier, joined},
    removal::{OWN_SCHEMA, Removal, STOP_AT_ERROR, Trigger, literals, use_pattern},
};

/// Runs the text in `@fence_sql`. A script has no other way to skip a statement.
const EXECUTE: &str =
    "PREPARE fence_sql FROM @fence_sql; EXECUTE fence_sql; DEALLOCATE PREPARE fence_sql";

#[async_trait]
impl Removal for My {
    fn around_removal(&self) -> (&'static str, Option<&'static str>) {
        ("SET SESSION lock_wait_timeout = 3", None)
    }

    fn find_routines(&self, tables: &Tables) -> Option<String> {
        Some(format!(
            "SELECT ROUTINE_NAME AS name FROM information_schema.ROUTINES \
             WHERE ROUTINE_SCHEMA = {} AND ROUTINE_NAME IN ({})",
            schema(tables),
            literals(tables, MYSQL_ROUTINES)
        ))
    }

    fn find_triggers(&self, tables: &Tables) -> String {
        format!(
            "SELECT TRIGGER_SCHEMA AS schema_name, EVENT_OBJECT_TABLE AS table_name,
           TRIGGER_NAME AS name FROM information_schema.TRIGGERS
     WHERE {} ORDER BY 1, 2, 3",
            is_own_trigger(tables)
        )
    }

    fn find_dependents(&self, tables: &Tables) -> String {
        format!("{};\n{}", reveal_views(tables), dependents(tables))
    }

    fn find_unreadable(&self, tables: &Tables) -> Option<String> {
        let schema = schema(tables);
        Some(format!(
            "SELECT CONCAT('routine ', ROUTINE_SCHEMA, '.', ROUTINE_NAME) AS name
               FROM information_schema.ROUTINES
              WHERE ROUTINE_DEFINITION IS NULL AND ROUTINE_SCHEMA NOT IN ('mysql', 'sys')
                AND NOT (ROUTINE_SCHEMA = {schema} AND ROUTINE_NAME IN ({}))
             UNION SELECT CONCAT('view ', TABLE_SCHEMA, '.', TABLE_NAME)
               FROM information_schema.VIEWS WHERE TABLE_SCHEMA = {schema} AND VIEW_DEFINITION = ''
              ORDER BY 1",
            literals(tables, MYSQL_ROUTINES)
        ))
    }

    fn removal(
        &self,
        tables: &Tables,
        triggers: Option<&[Trigger]>,
    ) -> Vec<(&'static str, String)> {
        let mut steps = vec![("check", check(tables, triggers)), ("stop_runs", stop_runs(tables))];
        for trigger in triggers.unwrap_or_default() {
            let name = joined([&trigger.schema, &trigger.name], ".", |it| identifier('`', it));
            steps.push(("drop_protection", format!("DROP TRIGGER IF EXISTS {name}")));
        }
        let drop = |kind: &str, name: &str| format!("DROP {kind} IF EXISTS {}", tables.name(name));
        let others = TABLES.iter().map(|table| table.name).filter(|name| *name != LEASES);
        steps.push(("drop_routines", joined(MYSQL_ROUTINES, ";\n", |it| drop("PROCEDURE", it))));
        steps.push(("drop_tables", joined(others, ";\n", |it| drop("TABLE", it))));
        // A view without its table would make every dump fail.
        steps.push(("drop_views", joined(VIEWS, ";\n", |it| drop("VIEW", it))));
        steps.push(("drop_leases", drop("TABLE", LEASES)));
        steps
    }

    async fn unfinished_removal(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> sqlx::Result<Option<String>> {
        Ok(fetch(conn, &find_constraint(tables)).await?.first().map(|_| {
            format!(
                "`fence uninstall` has begun and not finished, so no job can start: run it again. \
                 To keep fence instead, if none of its tables is gone yet, run `ALTER TABLE {} \
                 DROP CONSTRAINT {}` and then protect your tables again",
                tables.leases(),
                constraint(tables)
            )
        }))
    }

    async fn missing_grant(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> sqlx::Result<Option<String>> {
        let Some(grant) = missing_privileges(conn, tables).await? else { return Ok(None) };
        Ok(Some(format!("GRANT {grant} TO {};", self.login(conn.typed::<Self>()).await?)))
    }
}

/// The server records only foreign keys, so the text of everything else is searched.
fn dependents(tables: &Tables) -> String {
    let schema = schema(tables);
    let (relations, routines) =
        (literals(tables, objects::relations()), literals(tables, MYSQL_ROUTINES));
    let select = |kind: &str, schema: &str, name: &str, catalog: &str, condition: String| {
        format!(
            "SELECT CONVERT(CONCAT({kind}, ' ', {schema}, '.', {name}) USING utf8mb4) AS name
      FROM information_schema.{catalog}
     WHERE {condition}"
        )
    };
    let of_keys =
        format!("UNIQUE_CONSTRAINT_SCHEMA = {schema} AND REFERENCED_TABLE_NAME IN ({relations})");
    let of_views = format!(
        "{} AND NOT (TABLE_SCHEMA = {schema} AND TABLE_NAME IN ({}))",
        uses_fence(tables, "TABLE_SCHEMA", "VIEW_DEFINITION"),
        literals(tables, VIEWS)
    );
    let of_routines = format!(
        "{} AND NOT (ROUTINE_SCHEMA = {schema} AND ROUTINE_NAME IN ({routines}))",
        uses_fence(tables, "ROUTINE_SCHEMA", "ROUTINE_DEFINITION")
    );
    let of_triggers = format!(
        "({} OR TRIGGER_SCHEMA = {schema} AND EVENT_OBJECT_TABLE IN ({relations})) AND NOT {}",
        uses_fence(tables, "TRIGGER_SCHEMA", "ACTION_STATEMENT"),
        is_own_trigger(tables)
    );
    let of_events = uses_fence(tables, "EVENT_SCHEMA", "EVENT_DEFINITION");
    let key = "'a foreign key of table'";
    [
        select(key, "CONSTRAINT_SCHEMA", "TABLE_NAME", "REFERENTIAL_CONSTRAINTS", of_keys),
        select("'view'", "TABLE_SCHEMA", "TABLE_NAME", "VIEWS", of_views),
        select("'routine'", "ROUTINE_SCHEMA", "ROUTINE_NAME", "ROUTINES", of_routines),
        select("'trigger'", "TRIGGER_SCHEMA", "TRIGGER_NAME", "TRIGGERS", of_triggers),
        select("'event'", "EVENT_SCHEMA", "EVENT_NAME", "EVENTS", of_events),
    ]
    .join("\n    UNION ")
}

/// MySQL 8.0.19 hides the text of another user's view until the session has run SHOW TABLES. That
/// statement fails for a missing database.
fn reveal_views(tables: &Tables) -> String {
    let from = match tables.parts().0 {
        "" => String::new(),
        quoted => format!(" FROM {quoted}"),
    };
    let show = format!("SHOW TABLES{from} WHERE FALSE");
    format!(
        "SET @fence_sql = IF(VERSION() LIKE '8.0.%' AND EXISTS (
    SELECT 1 FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = {}), '{show}', 'DO 0');
{EXECUTE}",
        schema(tables)
    )
}

/// Fails with the first obstacle. Only a routine can SIGNAL on a condition, so this sets `sql_mode`
/// to the message, which the server quotes in its error up to the first comma.
fn check(tables: &Tables, triggers: Option<&[Trigger]>) -> String {
    let known = joined(triggers.unwrap_or_default().iter().map(|it| &it.name), "", |name| {
        format!(", {}", bytes(name))
    });
    let obstacle = |message: &str, rows: String| {
        format!(
            "SELECT COALESCE(@fence_obstacle, MIN(CAST({message} AS BINARY))) INTO @fence_obstacle
  FROM {rows}"
        )
    };
    let held = obstacle(
        "CONCAT('lease ', lease_name, ' is held')",
        format!("{} WHERE leased_until > {}", tables.leases(), My.now()),
    );
    let mut statements = vec!["SET @fence_obstacle = NULL".to_owned()];
    if triggers.is_none() {
        let message = format!("'this user needs {} on the database'", privileges(" + "));
        statements.push(obstacle(&message, format!("DUAL WHERE {}", lacks_privileges(tables))));
    }
    statements.extend([
        reveal_views(tables),
        obstacle("CONCAT(name, ' depends on it')", format!("({}) d", dependents(tables))),
        obstacle(
            "CONCAT('table ', table_name, ' is protected: use `fence uninstall --print`')",
            format!(
                "({}) t WHERE CAST(name AS BINARY) NOT IN (''{known})",
                My.find_triggers(tables)
            ),
        ),
        format!("SET @fence_sql = IF({}, {}, 'DO 0')", has_leases(tables), identifier('\'', &held)),
        EXECUTE.to_owned(),
        "SET SESSION sql_mode = COALESCE(CONVERT(
    REPLACE(CONCAT('fence was not removed because ', @fence_obstacle), ',', ' ') USING utf8mb4),
    @@SESSION.sql_mode)"
            .to_owned(),
    ]);
    STOP_AT_ERROR.to_owned() + &statements.join(";\n")
}

fn stop_runs(tables: &Tables) -> String {
    let name = constraint(tables);
    format!(
        "SET @fence_sql = IF({} AND NOT EXISTS ({}),
    CONCAT('ALTER TABLE {} ADD CONSTRAINT {name} CHECK (leased_until <= ',
        {}, '), ALGORITHM = COPY, LOCK = EXCLUSIVE'),
    'DO 0');
{EXECUTE}",
        has_leases(tables),
        find_constraint(tables),
        tables.leases(),
        My.now()
    )
}

/// The constraint that keeps runs from starting.
fn constraint(tables: &Tables) -> String {
    format!("{}fence_is_being_uninstalled", tables.parts().1)
}

fn find_constraint(tables: &Tables) -> String {
    format!(
        "SELECT 1 FROM information_schema.TABLE_CONSTRAINTS
        WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} AND CONSTRAINT_NAME = '{}'",
        schema(tables),
        literals(tables, [LEASES]),
        constraint(tables)
    )
}

/// An expression for the name of fence's database. That name has no quote or backslash.
pub(super) fn schema(tables: &Tables) -> String {
    match tables.parts().0.trim_matches('`') {
        "" => "DATABASE()".to_owned(),
        schema => format!("'{schema}'"),
    }
}

fn has_leases(tables: &Tables) -> String {
    format!(
        "EXISTS (SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} \
         AND TABLE_NAME = {})",
        schema(tables),
        literals(tables, [LEASES])
    )
}

/// A protection names the lease table, with its database if that is not the trigger's own.
fn is_own_trigger(tables: &Tables) -> String {
    let (schema, prefix) = (schema(tables), tables.parts().1);
    format!(
        "(LEFT(TRIGGER_NAME, 14) = 'fence_protect_' AND LOCATE(
            CAST(CONCAT('FROM ', IF(TRIGGER_SCHEMA = {schema}, '', CONCAT('`', {schema}, '`.')),
                '{prefix}{LEASES} FORCE') AS BINARY), CAST(ACTION_STATEMENT AS BINARY)) > 0
        OR LEFT(TRIGGER_NAME, 11) = 'fence_test_' AND {})",
        uses_fence(tables, "TRIGGER_SCHEMA", "ACTION_STATEMENT")
    )
}

/// Whether the SQL in the column `text`, of an object in `its_schema`, names one of fence's.
fn uses_fence(tables: &Tables, its_schema: &str, text: &str) -> String {
    let schema = schema(tables);
    format!(
        "({text} LIKE '%fence%' AND LOWER(REPLACE(
            CONCAT(' ', REPLACE(REPLACE(CONVERT({text} USING utf8mb4), '`', ''), '\"', ''), ' '),
            CONCAT({schema}, '.'), '{OWN_SCHEMA}'))
        REGEXP {})",
        use_pattern(tables, MYSQL_ROUTINES, &format!("{its_schema} = {schema}"))
    )
}
