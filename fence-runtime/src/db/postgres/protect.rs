//! Protected tables on PostgreSQL.
//!
//! A fenced transaction names its lease in a transaction-local setting. A trigger's WHEN clause
//! compares that, so the trigger's function runs only to raise the error. Row triggers are AFTER
//! triggers, which see what the user's own triggers have changed.

use async_trait::async_trait;
use std::collections::BTreeSet;

use sqlx::{PgConnection, Row, postgres::types::Oid};

use super::{
    super::{
        Conn, Tables, hex,
        protect::{
            Event, Installed, NO_TABLE, NOT_FOUND, PREFIX, Protection, REJECTED, Storage, Support,
            Table, Trigger, identifier, joined, lease_parts, rejection,
        },
    },
    Pg, citus,
};
use crate::base::model::protect::Rule;

const FUNCTION: &str = "fence_reject_v1";
const IS_REPAIR: &str = "current_setting('fence.repair', true) = 'on'";

/// One for each lease table: two fences in a database can have equal lease names.
pub(super) fn setting(tables: &Tables) -> String {
    format!("fence.lease_{}", tables.digest)
}

#[async_trait]
impl Protection for Pg {
    fn qualifies_names(&self) -> bool {
        true
    }

    fn names_are_per_table(&self) -> bool {
        true
    }

    /// Autovacuum yields only after `deadlock_timeout`, so first wait for a lock that conflicts
    /// with it but not with writes. LOCK fails with only TRIGGER, and on a foreign table.
    fn lock_for_ddl(&self, table: Option<&str>) -> Option<String> {
        let lock = joined(table, "", |it| format!("LOCK {it} IN SHARE UPDATE EXCLUSIVE MODE;"));
        let lock = literal(&format!(
            "BEGIN {lock} EXCEPTION WHEN insufficient_privilege OR wrong_object_type THEN END"
        ));
        Some(format!(
            "SELECT set_config('lock_timeout', (least(setting::int, 30000) + 1000)::text, true)
               FROM pg_settings WHERE name = 'deadlock_timeout';
             DO {lock}; SET LOCAL lock_timeout = '500ms'"
        ))
    }

    async fn describe(&self, conn: &mut Conn, rule: &Rule) -> Result<Table, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let found: Option<(Oid, String, bool, bool, Vec<String>)> = sqlx::query_as(
            "SELECT c.oid, nspname::text, relkind IN ('r', 'p'), relkind = 'p' OR relispartition,
                    ARRAY(SELECT attname::text FROM pg_attribute
                           WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
               FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
              WHERE relname = $1 AND coalesce(nspname = $2, pg_table_is_visible(c.oid))",
        )
        .bind(&rule.scope.table)
        .bind(&rule.scope.schema)
        .fetch_optional(&mut *conn)
        .await?;
        let obstacle = if found.is_some() { NO_TABLE } else { NOT_FOUND };
        let (oid, schema, is_table, is_partitioned, columns) = found.unwrap_or_default();
        let obstacle = if is_table {
            citus::protection_obstacle(conn, oid).await?
        } else {
            Some(obstacle.into())
        };
        let descendants: Vec<(Oid, String, String)> = sqlx::query_as(
            "WITH RECURSIVE tree(id) AS (
                 SELECT inhrelid FROM pg_inherits WHERE inhparent = $1
                 UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
             SELECT id, nspname::text, relname::text
               FROM tree JOIN pg_class c ON c.oid = id JOIN pg_namespace n ON n.oid = relnamespace
              ORDER BY 2, 3",
        )
        .bind(oid)
        .fetch_all(&mut *conn)
        .await?;
        let tree: Vec<_> = descendants.iter().map(|child| child.0).chain([oid]).collect();
        let keys = sqlx::query_as(
            "SELECT attname::text, actions[strpos('cndar', confdeltype::text)],
                    actions[strpos('cndar', confupdtype::text)]
               FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY(conkey),
                    string_to_array('CASCADE,SET NULL,SET DEFAULT,NO ACTION,RESTRICT', ',') actions
              WHERE contype = 'f' AND conrelid = ANY($1)",
        );
        let mut table = Table {
            schema,
            name: rule.scope.table.clone(),
            columns: columns.into_iter().map(|name| (name, Storage::Text)).collect(),
            foreign_keys: keys.bind(&tree).fetch_all(&mut *conn).await?,
            obstacle,
            descendants: descendants.iter().map(|child| qualified(&child.1, &child.2)).collect(),
            is_partitioned,
            ..Table::default()
        };
        read_triggers(conn, &tree, &mut table).await?;
        Ok(table)
    }

    async fn support(&self, conn: &mut Conn, tables: &Tables) -> Result<Support, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let (schema, prefix) = tables.parts();
        let (source, role, repair): (Option<String>, String, Option<String>) = sqlx::query_as(
            "SELECT (SELECT prosrc FROM pg_proc
                      WHERE pronamespace = to_regnamespace($1) AND proname = $2 AND pronargs = 0),
                    current_setting('session_replication_role'),
                    current_setting('fence.repair', true)",
        )
        .bind(schema)
        .bind(format!("{prefix}{FUNCTION}"))
        .fetch_one(conn)
        .await?;
        let name = tables.name(FUNCTION);
        let body = format!(
            "BEGIN RAISE EXCEPTION USING ERRCODE = '{REJECTED}', MESSAGE = TG_ARGV[0], \
             SCHEMA = TG_TABLE_SCHEMA, TABLE = TG_TABLE_NAME, DETAIL = 'Lease of this \
             transaction: ' || coalesce(nullif(current_setting(TG_ARGV[1], true), ''), 'none'); END"
        );
        let create = format!(
            "CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql \
             AS $fence${body}$fence$"
        );
        let set = |setting| {
            Support::Bypassed(format!("the pool's sessions have `{setting}`. Remove that setting"))
        };
        Ok(match source {
            _ if role == "replica" => set("session_replication_role = replica"),
            _ if repair.as_deref() == Some("on") => set("fence.repair = on"),
            None => Support::Missing { name, create },
            Some(source) if source.split_whitespace().eq(body.split_whitespace()) => Support::Ready,
            Some(_) => Support::Bypassed(format!("function {name} was changed. Run `{create}`")),
        })
    }

    fn triggers(&self, tables: &Tables, rule: &Rule, table: &Table) -> Vec<Trigger> {
        let scope = &rule.scope;
        // A row that moves between partitions runs the AFTER triggers of DELETE and INSERT only.
        let moves = table.is_partitioned
            && !scope.allows_updates
            && !(scope.has_inserts() && scope.has_deletes());
        let events = Event::of(rule)
            .chain(moves.then_some(Event::Move))
            .chain(scope.has_deletes().then_some(Event::Truncate));
        let mut all = Vec::new();
        for event in events {
            let on = |target: &String| trigger(tables, rule, table, event, target);
            all.push(on(&qualified(&table.schema, &table.name)));
            // The server copies only row triggers, and only to partitions.
            if event == Event::Truncate || !table.is_partitioned {
                let is_optional = table.is_partitioned;
                all.extend(table.descendants.iter().map(|it| Trigger { is_optional, ..on(it) }));
            }
        }
        all
    }
}

fn trigger(tables: &Tables, rule: &Rule, table: &Table, event: Event, target: &str) -> Trigger {
    let (name, setting) = (event.trigger_name(rule, table), setting(tables));
    // The number is `pg_trigger.tgtype`.
    let (timing, level, kind) = match event {
        Event::Insert => ("AFTER", "ROW", 5),
        Event::Delete => ("AFTER", "ROW", 9),
        Event::Update => ("AFTER", "ROW", 17),
        Event::Move => ("BEFORE", "ROW", 19),
        Event::Truncate => ("BEFORE", "STATEMENT", 34),
    };
    let mut columns: BTreeSet<_> = rule.placeholders().chain(event.columns(rule)).collect();
    let mut is_held = if event == Event::Truncate && !columns.is_empty() {
        // No single lease owns every row.
        columns.clear();
        "false".to_owned()
    } else {
        joined(event.rows(rule), " AND ", |row| {
            // The setting is empty, not NULL, after a transaction that had set it.
            format!("nullif(current_setting('{setting}', true), '') = ({})", lease(rule, row))
        })
    };
    // DETACH PARTITION removes the row triggers, but not this one.
    if table.is_partitioned && target != qualified(&table.schema, &table.name) {
        is_held += &format!(" OR pg_partition_root({}) IS NULL", literal(target));
    }
    // By bytes: `json` has no equality, and that of `citext` ignores case.
    let if_changed = event.if_changed(rule, |column| {
        format!("record_image_ne(ROW(OLD.{0}), ROW(NEW.{0}))", identifier('"', column))
    });
    let (function, message) = (tables.name(FUNCTION), rejection(rule, table));
    let fence = hex(&format!("{setting}\0"));
    Trigger {
        create: format!(
            "CREATE TRIGGER {name} {timing} {} ON {target} FOR EACH {level}\n\
             WHEN (({is_held}) IS NOT TRUE AND {if_changed}({IS_REPAIR}) IS NOT TRUE)\n\
             EXECUTE FUNCTION {function}({}, '{setting}')",
            event.keyword(),
            literal(&message),
        ),
        definition: definition(kind, &function, &fence, &columns),
        fence,
        name,
        table: target.to_owned(),
        is_optional: false,
    }
}

fn lease(rule: &Rule, row: &str) -> String {
    let value = |column: &str| format!("({row}.{}::text COLLATE \"C\")", identifier('"', column));
    let is_separate =
        |value: &str, next: &str| format!("strpos({value} || {next}, {next}) > length({value})");
    lease_parts(rule, literal, value, is_separate).join(" || ")
}

/// The server rewrites a WHEN clause, so it is compared by the columns that it uses. They change
/// when a column is renamed.
fn definition(kind: i16, function: &str, setting: &str, columns: &BTreeSet<&String>) -> String {
    format!("{kind} {function} {setting} {columns:?}")
}

/// Also reads triggers elsewhere whose message names the table, unless they belong to a table of
/// that name in another schema. Uses `tgqual` because `pg_get_triggerdef` would lock the table.
/// Older servers write `ROW` there for `ROWEXPR`.
async fn read_triggers(conn: &mut PgConnection, tree: &[Oid], to: &mut Table) -> sqlx::Result<()> {
    let triggers = sqlx::query(
        "WITH RECURSIVE namesakes(id) AS (
             SELECT oid FROM pg_class WHERE relname = $3
             UNION SELECT inhrelid FROM pg_inherits JOIN namesakes ON inhparent = id)
         SELECT tgname::text, n.nspname::text, relname::text, tgtype, tgrelid,
                format('\"%s\".%s', pn.nspname, proname) AS function,
                encode(substr(tgargs, position(decode('00', 'hex') IN tgargs) + 1), 'hex') AS fence,
                ARRAY(SELECT attname::text FROM pg_depend
                        JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
                       WHERE classid = t.tableoid AND objid = t.oid AND refobjid = tgrelid) AS used,
                ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = tgrelid
                         AND strpos(replace(tgqual, '{ROWEXPR ', '{ROW '), format(
                             '{ROW :args ({VAR :varno 1 :varattno %s ', attnum)) > 0) AS compared,
                tgenabled NOT IN ('O', 'A') AS disabled,
                NOT EXISTS (SELECT FROM pg_depend
                             WHERE classid = t.tableoid AND objid = t.oid AND deptype = 'P') AS own
           FROM pg_trigger t
           JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
           JOIN pg_proc p ON p.oid = tgfoid JOIN pg_namespace pn ON pn.oid = pronamespace
          WHERE starts_with(tgname::text, $2) AND (tgrelid = ANY($1) OR tgrelid NOT IN
                (TABLE namesakes) AND position(textsend('\"' || $3 || '\"') IN tgargs) > 0)
          ORDER BY 2, 3, 1",
    );
    for row in triggers.bind(tree).bind(PREFIX).bind(&to.name).fetch_all(conn).await? {
        let (name, used): (String, Vec<String>) = (row.try_get("tgname")?, row.try_get("used")?);
        let (function, fence) = (row.try_get("function")?, row.try_get("fence")?);
        let (is_own, is_disabled): (bool, bool) = (row.try_get("own")?, row.try_get("disabled")?);
        let table = qualified(row.try_get("nspname")?, row.try_get("relname")?);
        let quoted = identifier('"', &name);
        let is_here = tree.contains(&row.try_get("tgrelid")?);
        let list = if is_here { &mut to.triggers } else { &mut to.elsewhere };
        list.push(Installed {
            definition: definition(row.try_get("tgtype")?, function, fence, &used.iter().collect()),
            columns: row.try_get("compared")?,
            fault: None,
            drop: is_own.then(|| format!("DROP TRIGGER {quoted} ON {table}")),
            enable: is_disabled.then(|| format!("ALTER TABLE {table} ENABLE TRIGGER {quoted}")),
            name,
            table,
        });
    }
    Ok(())
}

fn qualified(schema: &str, table: &str) -> String {
    format!("{}.{}", identifier('"', schema), identifier('"', table))
}

/// A trigger's argument must be a constant. No setting changes the meaning of a hex escape.
fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\x5c").replace('\'', "\\x27"))
}
