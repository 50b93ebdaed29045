//! Removing a fence on PostgreSQL: one block, which finds the objects in the catalog.

use super::{Pg, text};
use crate::db::{
    Tables,
    objects::{self, POSTGRES_ROUTINES},
    protect::joined,
    removal::{OWN_SCHEMA, Removal, Trigger, literals, use_pattern},
};

impl Removal for Pg {
    /// The lock timeout outlasts `deadlock_timeout`, after which autovacuum yields.
    fn around_removal(&self) -> (&'static str, Option<&'static str>) {
        (
            "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL statement_timeout = 0; \
         SET LOCAL lock_timeout = '3s'",
            Some("COMMIT"),
        )
    }

    fn find_routines(&self, tables: &Tables) -> Option<String> {
        Some(format!("SELECT proname::text AS name FROM {}", routines(tables)))
    }

    /// A partition's copy of a trigger is dropped with the original.
    fn find_triggers(&self, tables: &Tables) -> String {
        format!(
            "SELECT nspname::text AS schema_name, relname::text AS table_name, tgname::text AS name
      FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid
      JOIN pg_namespace n ON n.oid = relnamespace
     WHERE starts_with(tgname::text, 'fence_') AND tgfoid IN (SELECT oid FROM {})
       AND NOT EXISTS (SELECT FROM pg_depend
                        WHERE classid = t.tableoid AND objid = t.oid AND deptype = 'P')
     ORDER BY 1, 2, 3",
            routines(tables)
        )
    }

    /// The server records no dependency of a routine's body, so that is searched as text. It would
    /// drop a trigger of the service together with fence's table.
    fn find_dependents(&self, tables: &Tables) -> String {
        let (schema, namespace) = (schema(tables), namespace(tables));
        // The caller's search path decides what a bare name means. Only a routine beside another
        // fence is taken to mean that one.
        let may_be_own = format!(
            "NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = pronamespace \
             AND relnamespace <> {namespace} AND relname = {})",
            literals(tables, [objects::LEASES])
        );
        let uses = use_pattern(tables, POSTGRES_ROUTINES, &may_be_own);
        format!(
            "WITH own_table AS (SELECT * FROM {}),
    own_routine AS (SELECT oid FROM {}),
    own(class, id) AS (
        SELECT 'pg_class'::regclass, oid FROM own_table
        UNION ALL SELECT 'pg_type'::regclass, unnest(ARRAY[t.oid, typarray]) FROM pg_type t
                   WHERE typrelid IN (SELECT oid FROM own_table)
        UNION ALL SELECT 'pg_proc'::regclass, oid FROM own_routine),
    dependent(class, id) AS (
        SELECT classid, objid FROM pg_depend JOIN own ON (refclassid, refobjid) = (class, id)
         WHERE deptype = 'n'
        EXCEPT SELECT classid, objid FROM pg_depend JOIN own ON (refclassid, refobjid) = (class, id)
         WHERE deptype IN ('a', 'i')
        EXCEPT SELECT tableoid, oid FROM pg_trigger
         WHERE starts_with(tgname::text, 'fence_') AND tgfoid IN (TABLE own_routine)
        UNION SELECT tableoid, oid FROM pg_trigger
         WHERE NOT tgisinternal AND tgrelid IN (SELECT oid FROM own_table)
        UNION SELECT tableoid, oid FROM pg_proc WHERE oid NOT IN (TABLE own_routine)
           AND prosrc ILIKE '%fence%' AND {namespace} IS NOT NULL
           AND replace(concat(' ', replace(prosrc, '\"', ''), ' '), {schema} || '.', '{OWN_SCHEMA}')
               ~* {uses})
    SELECT replace(pg_describe_object(class, id, 0), 'rule _RETURN on ', '') AS name
      FROM dependent ORDER BY 1",
            relations(tables),
            routines(tables)
        )
    }

    /// The constraint locks the lease table, and checks its latest rows at any isolation level.
    fn removal(
        &self,
        tables: &Tables,
        triggers: Option<&[Trigger]>,
    ) -> Vec<(&'static str, String)> {
        let drop = |it: &Trigger| {
            let names = joined([&it.name, &it.schema, &it.table], ", ", text);
            format!("  EXECUTE format('DROP TRIGGER IF EXISTS %I ON %I.%I', {names});\n")
        };
        let known_triggers = String::from_iter(triggers.unwrap_or_default().iter().map(drop));
        let block = format!(
            "DO $fence$
DECLARE
  leases regclass := (SELECT oid FROM {relations} AND relname = '{prefix}fenced_job_leases');
  held text;
  item record;
BEGIN
  FOR item IN {dependents}
  LOOP
    RAISE EXCEPTION 'fence was not removed, because % depends on it', item.name;
  END LOOP;
  IF leases IS NOT NULL THEN
    EXECUTE format('SELECT min(lease_name) FROM %s WHERE leased_until > clock_timestamp()', leases)
       INTO held;
    IF held IS NOT NULL THEN
      RAISE EXCEPTION 'fence was not removed, because lease % is held', held;
    END IF;
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT no_lease_is_held
                    CHECK (leased_until <= clock_timestamp())', leases);
  END IF;
{known_triggers}  FOR item IN {find_triggers}
  LOOP
    EXECUTE format('DROP TRIGGER %I ON %I.%I', item.name, item.schema_name, item.table_name);
  END LOOP;
  FOR item IN SELECT oid::regprocedure AS name FROM {routines}
  LOOP
    EXECUTE format('DROP ROUTINE %s', item.name);
  END LOOP;
  FOR item IN SELECT oid::regclass AS name FROM {relations}
  LOOP
    EXECUTE format('DROP TABLE %s', item.name);
  END LOOP;
END
$fence$",
            prefix = tables.parts().1,
            relations = relations(tables),
            routines = routines(tables),
            dependents = self.find_dependents(tables),
            find_triggers = self.find_triggers(tables),
        );
        vec![("uninstall", block)]
    }
}

/// An expression for the name of fence's schema.
fn schema(tables: &Tables) -> String {
    match tables.parts().0.trim_matches('"') {
        "" => "current_schema()".to_owned(),
        schema => text(schema),
    }
}

fn namespace(tables: &Tables) -> String {
    format!("(SELECT oid FROM pg_namespace WHERE nspname = {})", schema(tables))
}

/// Follows `FROM`, and ends with a condition.
fn relations(tables: &Tables) -> String {
    let (namespace, names) = (namespace(tables), literals(tables, objects::relations()));
    format!("pg_class WHERE relnamespace = {namespace}\n        AND relname IN ({names})")
}

fn routines(tables: &Tables) -> String {
    let (namespace, names) = (namespace(tables), literals(tables, POSTGRES_ROUTINES));
    format!("pg_proc WHERE pronamespace = {namespace}\n        AND proname IN ({names})")
}
