//! Removing a fence on SQLite. All steps belong in one transaction.

use super::Lite;
use crate::db::{
    Sql, Tables,
    objects::{self, LEASES, TABLES, VIEWS},
    protect::{PREFIX, identifier, joined},
    removal::{Removal, STOP_AT_ERROR, Trigger, literals},
};

impl Removal for Lite {
    fn around_removal(&self) -> (&'static str, Option<&'static str>) {
        ("BEGIN IMMEDIATE", Some("COMMIT"))
    }

    fn find_triggers(&self, tables: &Tables) -> String {
        format!(
            "SELECT '' AS schema_name, tbl_name AS table_name, name AS name
      FROM main.sqlite_schema s WHERE {} ORDER BY 2, 3",
            is_own_trigger(tables)
        )
    }

    /// SQLite would drop a table that a view or a trigger uses. It would also run the actions of
    /// the foreign keys that refer to it, and so delete the service's rows.
    fn find_dependents(&self, tables: &Tables) -> String {
        format!(
            "WITH own(name) AS (VALUES {})
    SELECT iif(s.type = 'table', 'a foreign key of table', s.type) || ' ' || s.name AS name
      FROM main.sqlite_schema s
     WHERE s.name NOT IN own AND NOT ({}) AND CASE WHEN s.type = 'table'
        THEN EXISTS (SELECT 1 FROM pragma_foreign_key_list(s.name, 'main') k
                      WHERE lower(k.\"table\") IN own)
        ELSE s.type <> 'index' AND EXISTS (SELECT 1 FROM own
                      WHERE lower(s.sql) || ' ' GLOB '*[^a-z0-9_]' || own.name || '[^a-z0-9_]*') END
     ORDER BY 1",
            joined(objects::relations(), ", ", |name| format!("({})", literals(tables, [name]))),
            is_own_trigger(tables)
        )
    }

    fn removal(
        &self,
        tables: &Tables,
        triggers: Option<&[Trigger]>,
    ) -> Vec<(&'static str, String)> {
        let triggers = triggers.unwrap_or_default();
        let known = joined(triggers.iter().map(|it| &it.name), ", ", |it| self.key(it));
        let own = |name: &str| format!("main.{}{name}", tables.parts().1);
        let check = [
            fail("name || ' depends on it'", &format!("({})", self.find_dependents(tables))),
            fail(
                "'table ' || table_name || ' is protected: use `fence uninstall --print`'",
                &format!("({}) WHERE name NOT IN ({known})", self.find_triggers(tables)),
            ),
            // The next statement needs the table, which someone may have dropped.
            format!("CREATE TABLE IF NOT EXISTS {} (lease_name, leased_until)", own(LEASES)),
            fail(
                "'lease ' || lease_name || ' is held'",
                &format!("{} WHERE leased_until > {}", own(LEASES), self.now()),
            ),
        ];
        let mut steps = vec![("check", STOP_AT_ERROR.to_owned() + &check.join(";\n"))];
        for trigger in triggers {
            let name = identifier('"', &trigger.name);
            steps.push(("drop_protection", format!("DROP TRIGGER IF EXISTS main.{name}")));
        }
        let drop = |kind: &str, name: &str| format!("DROP {kind} IF EXISTS {}", own(name));
        let names = TABLES.iter().map(|table| table.name);
        steps.push(("drop_views", joined(VIEWS, ";\n", |it| drop("VIEW", it))));
        steps.push(("drop_tables", joined(names, ";\n", |it| drop("TABLE", it))));
        steps
    }
}

/// Fails if there is such a row. Only a trigger can RAISE, so this passes the message as a JSON
/// path, which SQLite quotes in its error.
fn fail(message: &str, rows: &str) -> String {
    format!(
        "SELECT json_extract('{{}}', 'fence was not removed because ' || {message})\n  FROM {rows}"
    )
}

/// For the row `s` of `sqlite_schema`.
fn is_own_trigger(tables: &Tables) -> String {
    format!(
        "s.type = 'trigger' AND instr(s.name, '{PREFIX}') = 1 \
         AND instr(s.sql, 'FROM {}{LEASES} ') > 0",
        tables.parts().1
    )
}
