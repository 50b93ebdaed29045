//! Protected tables on SQLite.
//!
//! A fenced transaction negates its lease's `renewed_at`, and restores it before COMMIT. No other
//! transaction can see the negative value, so triggers test for it.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor};

use super::Lite;
use crate::{
    base::model::protect::Rule,
    db::{
        Conn, Migrations, Tables,
        protect::{
            Event, Installed, NO_TABLE, NOT_FOUND, PREFIX, Protection, Storage, Support, Table,
            Trigger, compact, identifier, joined, lease_parts, rejection,
        },
    },
};

/// Triggers let every write pass while this table has a row.
const REPAIR: &str = "fenced_job_repair";

#[async_trait]
impl Protection for Lite {
    async fn describe(&self, conn: &mut Conn, rule: &Rule) -> Result<Table, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let scope = &rule.scope;
        let found: Option<(String, String, String, bool)> = sqlx::query_as(
            "SELECT schema, name, type, recursive_triggers
               FROM pragma_table_list, pragma_recursive_triggers
              WHERE name = ? COLLATE NOCASE AND schema = coalesce(?, schema)
              ORDER BY schema <> 'main' LIMIT 1",
        )
        .bind(&scope.table)
        .bind(&scope.schema)
        .fetch_all(&mut *conn)
        .await?
        .pop();
        let (schema, name, kind, is_recursive) =
            found.unwrap_or((String::new(), scope.table.clone(), String::new(), false));
        let obstacle = match (&*schema, &*kind) {
            ("main", "table") => None,
            ("main", _) => Some(NO_TABLE),
            ("", _) => Some(NOT_FOUND),
            _ => Some("a trigger outside the main file cannot read the leases. Move it there"),
        };
        let columns = sqlx::query_scalar("SELECT name FROM pragma_table_xinfo(?, 'main')");
        let columns: Vec<String> = columns.bind(&name).fetch_all(&mut *conn).await?;
        let keys = "SELECT \"from\", on_delete, on_update FROM pragma_foreign_key_list(?, 'main')";
        let mut table = Table {
            columns: columns.into_iter().map(|name| (name, Storage::Text)).collect(),
            foreign_keys: sqlx::query_as(keys).bind(&name).fetch_all(&mut *conn).await?,
            obstacle: obstacle.map(Into::into),
            schema,
            name,
            ..Table::default()
        };
        let triggers = sqlx::query_as::<_, (String, String, String)>(
            "SELECT name, tbl_name, sql FROM main.sqlite_schema
              WHERE type = 'trigger' AND instr(name, ?) = 1",
        );
        for (name, target, sql) in triggers.bind(PREFIX).fetch_all(conn).await? {
            let is_here = !kind.is_empty() && target.eq_ignore_ascii_case(&table.name);
            let trigger = Installed {
                drop: Some(format!("DROP TRIGGER {}", identifier('"', &name))),
                name,
                table: identifier('"', if is_here { &table.name } else { &target }),
                definition: compact(&sql),
                columns: table.compared_in(&sql, changed),
                ..Installed::default()
            };
            if is_here { table.triggers.push(trigger) } else { table.elsewhere.push(trigger) }
        }
        // Otherwise the INSERT or UPDATE that replaces a row needs that row's lease anyway.
        let is_partial = !scope.has_every_write() || rule.placeholders().next().is_some();
        if scope.has_deletes() && is_partial && !is_recursive {
            let gap = "is not fully protected: REPLACE deletes rows without running a trigger. Add \
                       `.pragma(\"recursive_triggers\", \"on\")` to the connect options";
            table.warnings.push(gap.into());
        }
        Ok(table)
    }

    async fn support(&self, conn: &mut Conn, tables: &Tables) -> Result<Support, sqlx::Error> {
        let conn = conn.typed::<Self>();
        // Reloads the schema if another connection has changed it, which pragmas do not.
        conn.execute("SELECT count(*) FROM main.sqlite_schema").await?;
        let name = tables.name(REPAIR);
        if !self.has_column(conn, tables, REPAIR, "reason").await? {
            let create = format!("CREATE TABLE IF NOT EXISTS {name} (reason TEXT)");
            return Ok(Support::Missing { name, create });
        }
        let rows = conn.fetch_all(AssertSqlSafe(format!("SELECT 1 FROM {name} LIMIT 1"))).await?;
        Ok(match rows.is_empty() {
            true => Support::Ready,
            false => Support::Bypassed(format!("a repair left its row. Run `DELETE FROM {name}`")),
        })
    }

    fn triggers(&self, tables: &Tables, rule: &Rule, table: &Table) -> Vec<Trigger> {
        Event::of(rule).map(|event| trigger(tables, rule, table, event)).collect()
    }
}

fn trigger(tables: &Tables, rule: &Rule, table: &Table, event: Event) -> Trigger {
    let (name, target) = (event.trigger_name(rule, table), identifier('"', &table.name));
    let if_changed = event.if_changed(rule, changed);
    let is_ours =
        joined(event.rows(rule), " AND ", |row| format!("lease_name = {}", lease(rule, row)));
    // Without `main.`, or the file could not be attached under another name.
    let prefix = tables.prefix();
    let create = format!(
        "CREATE TRIGGER {name} AFTER {} ON {target}\n\
         WHEN {if_changed}NOT EXISTS \
         (SELECT 1 FROM {prefix}fenced_job_leases WHERE {is_ours} AND renewed_at < 0)\n\
         BEGIN SELECT RAISE(ABORT, {}) WHERE NOT EXISTS (SELECT 1 FROM {prefix}{REPAIR}); END",
        event.keyword(),
        literal(&rejection(rule, table)),
    );
    let fence = compact(&format!("FROM {prefix}fenced_job_leases"));
    Trigger { name, table: target, definition: compact(&create), fence, create, is_optional: false }
}

fn changed(column: &str) -> String {
    format!("OLD.{0} IS NOT NEW.{0} COLLATE BINARY", identifier('"', column))
}

fn lease(rule: &Rule, row: &str) -> String {
    // sqlx stores a UUID as a blob of 16 bytes.
    let value = |column: &str| {
        let value = format!("{row}.{}", identifier('"', column));
        let groups = ["1, 4", "5, 2", "7, 2", "9, 2", "11, 6"];
        let uuid = joined(groups, " || '-' || ", |group| format!("hex(substr({value}, {group}))"));
        format!(
            "CASE WHEN typeof({value}) = 'blob' AND length({value}) = 16 THEN lower({uuid}) \
             ELSE CAST({value} AS TEXT) END"
        )
    };
    let is_separate =
        |value: &str, next: &str| format!("instr({value} || {next}, {next}) > length({value})");
    lease_parts(rule, literal, value, is_separate).join(" || ")
}

/// RAISE takes only a literal before SQLite 3.47. A doubled quote is SQLite's only escape.
fn literal(text: &str) -> String {
    identifier('\'', text)
}
