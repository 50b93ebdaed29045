//! The triggers of protected tables on MySQL and MariaDB.
//!
//! A job connection names its lease in user variables. Those outlive a transaction, so a trigger
//! also share-locks the lease as a fenced transaction does. That query is slow, so it runs once for
//! each statement: the trigger remembers the statement's start time and the row's placeholders.
//!
//! All triggers run AFTER the write. A BEFORE trigger, even an empty one, changes how these servers
//! compute defaults and generated columns.

use super::{
    super::{
        Tables,
        protect::{
            Event, REJECTED, Storage, Table, Trigger, compact, identifier, joined, lease_parts,
            rejection,
        },
    },
    bytes,
};
use crate::base::model::protect::Rule;

pub(super) const IS_REPAIR: &str = "CAST(@fence_repair AS BINARY) <=> 'on'";

pub(super) fn trigger(tables: &Tables, rule: &Rule, table: &Table, event: Event) -> Trigger {
    let (name, rows) = (event.trigger_name(rule, table), event.rows(rule));
    // Without its database if possible, so that a dump can be restored under another name.
    let leases = tables.leases();
    let leases = leases.strip_prefix(&format!("`{}`.", table.schema)).unwrap_or(&leases);
    let if_changed = event.if_changed(rule, changed);
    let values = joined(rows, "", |row| {
        joined(rule.placeholders(), "", |column| format!(", X'00', {}", value(table, row, column)))
    });
    // DATABASE() is the trigger's: one statement can write tables of equal names in two databases.
    let checked = format!("CONCAT(UTC_TIMESTAMP(6), CAST(DATABASE() AS BINARY){values})");
    let is_ours = joined(rows, " AND ", |row| format!("held_lease = {}", lease(rule, table, row)));
    let body = format!(
        "IF (@{name} = {checked}) IS NOT TRUE AND {if_changed}NOT ({IS_REPAIR}) THEN BEGIN
  DECLARE held_lease VARBINARY(190) DEFAULT @fence_held_lease;
  DECLARE held_token BIGINT DEFAULT @fence_held_token;
  DECLARE held_owner VARBINARY(64) DEFAULT @fence_held_owner;
  DECLARE is_held INT DEFAULT 0;
  IF {is_ours} THEN
    SELECT COUNT(*) INTO is_held FROM {leases} FORCE INDEX (uq_fence)
     WHERE lease_name = held_lease AND fence_token = held_token AND owner_token = held_owner
      LOCK IN SHARE MODE;
  END IF;
  IF is_held = 0 THEN
    SET @fence_error = CONVERT({} USING utf8mb4);
    SIGNAL SQLSTATE '{REJECTED}' SET MESSAGE_TEXT = @fence_error;
  END IF;
  SET @{name} = {checked};
END; END IF",
        bytes(&message(rule, table)),
    );
    let timing = format!("AFTER {}", event.keyword());
    Trigger {
        create: format!(
            "CREATE TRIGGER {} {timing} ON {} FOR EACH ROW\n{body}",
            in_schema(rule, &name),
            in_schema(rule, &table.name)
        ),
        definition: compact(&(timing + &body)),
        fence: compact(&format!("FROM {leases} FORCE")),
        name,
        table: qualified(table),
        is_optional: false,
    }
}

/// The first comparison ignores case; the second rounds a FLOAT.
pub(super) fn changed(column: &str) -> String {
    let [old, new] = ["OLD", "NEW"].map(|row| format!("{row}.{}", identifier('`', column)));
    format!("NOT ({old} <=> {new} AND CAST({old} AS BINARY) <=> CAST({new} AS BINARY))")
}

pub(super) fn qualified(table: &Table) -> String {
    format!("{}.{}", identifier('`', &table.schema), identifier('`', &table.name))
}

/// Names a database only if the user did, so that printed SQL works in every environment.
pub(super) fn in_schema(rule: &Rule, name: &str) -> String {
    let names = rule.scope.schema.as_deref().into_iter().chain([name]);
    joined(names, ".", |name| identifier('`', name))
}

/// SIGNAL takes at most 128 characters, of up to three bytes each.
fn message(rule: &Rule, table: &Table) -> String {
    rejection(rule, table)
        .chars()
        .map(|c| if c.len_utf8() > 3 { '?' } else { c })
        .take(128)
        .collect()
}

fn lease(rule: &Rule, table: &Table, row: &str) -> String {
    let is_separate = |value: &str, next: &str| {
        format!("INSTR(CONCAT({value}, {next}), {next}) > OCTET_LENGTH({value})")
    };
    let parts = lease_parts(rule, bytes, |column| value(table, row, column), is_separate);
    format!("CONCAT({})", parts.join(", "))
}

fn value(table: &Table, row: &str, column: &str) -> String {
    let value = format!("{row}.{}", identifier('`', column));
    let text = match table.columns.iter().find(|(name, _)| name == column) {
        Some((_, Storage::Raw)) => return value,
        Some((_, Storage::BinaryUuid)) => [9, 14, 19, 24]
            .iter()
            .fold(format!("LOWER(HEX({value}))"), |hex, at| format!("INSERT({hex}, {at}, 0, '-')")),
        _ => value,
    };
    format!("CAST(CONVERT({text} USING utf8mb4) AS BINARY)")
}
