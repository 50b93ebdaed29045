//! Triggers that reject unfenced writes, and what the catalog shows of them.
//!
//! `build` compares names and definitions with those in the database, so both are a stored format.

use async_trait::async_trait;

use super::{Conn, Migrations, Tables, tables::digest};
use crate::base::model::protect::{Part, Rule};

/// The SQLSTATE of a rejected write.
pub(super) const REJECTED: &str = "45F01";
/// The start of every trigger's name.
pub(super) const PREFIX: &str = "fence_protect_";
/// The start of the names of the BEFORE triggers that release 0.4.0 installs on MySQL and MariaDB.
pub(super) const OBSOLETE_PREFIX: &str = "fence_protect_pre";
pub(super) const NO_TABLE: &str = "it is not a base table. Protect the table that stores its rows";
pub(super) const NOT_FOUND: &str = "it was not found. Create it before `build`, give this role \
    access to it, and name another schema with `Protect::schema`";

/// Reads and generates the triggers of protected tables.
#[async_trait]
pub trait Protection: Migrations {
    /// Every generated statement names its schema, so it also works without the pool's hook.
    fn qualifies_names(&self) -> bool {
        false
    }
    /// Two tables of a schema can have triggers of the same name.
    fn names_are_per_table(&self) -> bool {
        false
    }

    /// Begins the DDL on a user's table.
    fn begin_ddl(&self) -> &'static str {
        self.begin_step()
    }

    /// Precedes that DDL. Renewals do not queue behind it, so it can wait longer than a migration,
    /// and gets its turn on a table that is never idle.
    fn lock_for_ddl(&self, _table: Option<&str>) -> Option<String> {
        None
    }
    /// Looks up the rule's table. A missing table has an obstacle.
    async fn describe(&self, conn: &mut Conn, rule: &Rule) -> Result<Table, sqlx::Error>;
    /// Checks what all triggers of a fence depend on.
    async fn support(&self, conn: &mut Conn, tables: &Tables) -> Result<Support, sqlx::Error>;
    /// The triggers that enforce a rule.
    fn triggers(&self, tables: &Tables, rule: &Rule, table: &Table) -> Vec<Trigger>;
    /// The fix for a failed CREATE TRIGGER, if the server's error does not make it clear.
    fn ddl_advice(&self, _error: &sqlx::Error) -> Option<&'static str> {
        None
    }
}

/// The state of the function, table and settings that triggers use.
pub enum Support {
    Ready,
    Missing {
        name: String,
        create: String,
    },
    /// Why triggers would let every write pass, and the fix.
    Bypassed(String),
}

/// A user's table.
#[derive(Default)]
pub struct Table {
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) columns: Vec<(String, Storage)>,
    /// fence's triggers on the table and its descendants.
    pub(crate) triggers: Vec<Installed>,
    /// fence's triggers on other tables, where a rename or a detach may have taken this table's.
    pub(crate) elsewhere: Vec<Installed>,
    /// Column, ON DELETE and ON UPDATE of the foreign keys whose actions run triggers.
    pub(crate) foreign_keys: Vec<(String, String, String)>,
    /// Why the rule cannot be enforced, and the fix.
    pub(crate) obstacle: Option<String>,
    /// Why a placeholder may never match, and the fix. It stops only a new install.
    pub(crate) ambiguity: Option<String>,
    /// Each completes "table … ".
    pub(crate) warnings: Vec<String>,
    /// The same for a gap that is due to a privilege which migrating needs.
    pub(crate) privilege_warning: Option<String>,
    /// The GRANT without which `triggers` may be incomplete.
    pub(crate) missing_grant: Option<String>,
    /// PostgreSQL: the quoted names of partitions or inheriting tables, at any depth.
    pub(super) descendants: Vec<String>,
    /// PostgreSQL: the table has partitions, or is one.
    pub(super) is_partitioned: bool,
}

impl Table {
    /// The columns for which a trigger's SQL contains the condition `changed`.
    pub(super) fn compared_in(&self, sql: &str, changed: fn(&str) -> String) -> Vec<String> {
        let folded = |sql: &str| compact(sql).to_lowercase();
        let (sql, names) = (folded(sql), self.columns.iter().map(|it| &it.0));
        names.filter(|name| sql.contains(&folded(&changed(name)))).cloned().collect()
    }
}

/// How a column's value becomes part of a lease name.
#[derive(Clone, Copy)]
pub(crate) enum Storage {
    Text,
    /// Concatenation already gives the right bytes.
    Raw,
    BinaryUuid,
}

/// A trigger that a rule needs.
pub struct Trigger {
    pub(crate) name: String,
    /// Quoted, with its schema.
    pub(crate) table: String,
    /// In the form of [`Installed::definition`].
    pub(crate) definition: String,
    /// The part of the definition that identifies the lease table.
    pub(super) fence: String,
    pub(crate) create: String,
    /// A new partition lacks it, which must not stop a service from starting.
    pub(crate) is_optional: bool,
}

/// A trigger in the catalog.
#[derive(Default)]
pub(crate) struct Installed {
    pub(crate) name: String,
    pub(crate) table: String,
    pub(crate) definition: String,
    /// The columns of which one must change. Empty: the event is always protected.
    pub(super) columns: Vec<String>,
    /// Why every write that runs it fails. Completes "a trigger …".
    pub(crate) fault: Option<String>,
    /// `None` for a partition's copy, which is dropped with the original.
    pub(crate) drop: Option<String>,
    /// Only if it is disabled.
    pub(crate) enable: Option<String>,
}

impl Installed {
    /// Whether both protect the same writes, for whichever lease.
    pub(crate) fn competes_with(&self, trigger: &Trigger) -> bool {
        let [ours, theirs] = [&self.name, &trigger.name].map(|name| name.rsplit_once('_'));
        self.table == trigger.table && ours.map(|it| it.0) == theirs.map(|it| it.0)
    }

    /// Whether some write would need both this trigger's lease and the rule's.
    pub(crate) fn conflicts_with(&self, rule: &Rule, trigger: &Trigger) -> bool {
        // A name is `fence_protect_<event>_<writes>_<lease>`.
        let is_equal = |at| self.name.split('_').nth(at) == trigger.name.split('_').nth(at);
        let (same_event, same_lease) = (is_equal(2), is_equal(4));
        same_event
            && !(same_lease && self.definition.contains(&trigger.fence))
            && (self.columns.is_empty() || self.columns.iter().any(|it| rule.scope.has_column(it)))
    }

    pub(crate) fn is(&self, trigger: &Trigger) -> bool {
        self.table == trigger.table && self.name == trigger.name
    }

    pub(crate) fn is_obsolete(&self) -> bool {
        self.name.starts_with(OBSOLETE_PREFIX)
    }

    /// The warning about a trigger that [is obsolete](Self::is_obsolete).
    pub(crate) fn obsolete_warning(&self) -> String {
        format!(
            "table {} has a BEFORE trigger of fence 0.4.0, with which the server can store wrong \
             defaults or reject correct writes. Run `{}`, and check the rows as described in \
             fence's `migrations/upgrading.md`",
            self.table,
            self.drop.as_deref().unwrap_or_default()
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Insert,
    Update,
    Delete,
    Truncate,
    /// An update that may move a row to another partition.
    Move,
}

impl Event {
    /// The events that every database has.
    pub(super) fn of(rule: &Rule) -> impl Iterator<Item = Self> {
        let insert = rule.scope.has_inserts().then_some(Self::Insert);
        let delete = rule.scope.has_deletes().then_some(Self::Delete);
        let update = (!rule.scope.allows_updates).then_some(Self::Update);
        [insert, update, delete].into_iter().flatten()
    }

    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Update | Self::Move => "UPDATE",
            Self::Delete => "DELETE",
            Self::Truncate => "TRUNCATE",
        }
    }

    /// The versions of the row whose lease is checked.
    pub(super) fn rows(self, rule: &Rule) -> &'static [&'static str] {
        match self {
            Self::Update | Self::Move if rule.placeholders().next().is_some() => &["OLD", "NEW"],
            Self::Delete => &["OLD"],
            _ => &["NEW"],
        }
    }

    /// The columns of which one must change. Empty: the event is always protected.
    pub(super) fn columns(self, rule: &Rule) -> &[String] {
        match self {
            Self::Update | Self::Move => rule.scope.columns.as_deref().unwrap_or_default(),
            _ => &[],
        }
    }

    /// The lease has its own digest, so that a replacement can exist before the old trigger goes.
    pub(super) fn trigger_name(self, rule: &Rule, table: &Table) -> String {
        let event = if self == Self::Move { "move".into() } else { self.keyword().to_lowercase() };
        let writes = digest(&format!("{}\0{}", table.name, self.columns(rule).join("\0")));
        format!("{PREFIX}{event}_{writes}_{}", digest(&rule.template))
    }

    /// `(<a protected column changed>) AND `, or nothing.
    pub(super) fn if_changed(self, rule: &Rule, changed: impl Fn(&str) -> String) -> String {
        match self.columns(rule) {
            [] => String::new(),
            columns => format!("({}) AND ", joined(columns, " OR ", changed)),
        }
    }
}

/// The expressions whose concatenation is a row's lease.
///
/// As in a job's template, a value must not overlap the separator before the next placeholder, or
/// two tenants could share a name. `is_separate(value, separator)` tests that.
pub(super) fn lease_parts(
    rule: &Rule,
    literal: impl Fn(&str) -> String,
    value: impl Fn(&str) -> String,
    is_separate: impl Fn(&str, &str) -> String,
) -> Vec<String> {
    let part = |(at, part): (usize, &Part)| match (part, &rule.parts[at + 1..]) {
        (Part::Text(text), _) => literal(text),
        (Part::Column(name), [Part::Text(next), Part::Column(_), ..]) => {
            let value = value(name);
            format!("CASE WHEN {} THEN {value} END", is_separate(&value, &literal(next)))
        }
        (Part::Column(name), _) => value(name),
    };
    rule.parts.iter().enumerate().map(part).collect()
}

/// Short, because MySQL allows 128 characters.
pub(super) fn rejection(rule: &Rule, table: &Table) -> String {
    format!("writing \"{}\" needs a fenced transaction of lease \"{}\"", table.name, rule.template)
}

/// Ignores line endings and indentation, which a migration tool may change.
pub(super) fn compact(sql: &str) -> String {
    sql.split_whitespace().collect()
}

pub(super) fn identifier(quote: char, name: &str) -> String {
    format!("{quote}{}{quote}", name.replace(quote, &format!("{quote}{quote}")))
}

pub(super) fn joined(
    items: impl IntoIterator<Item = impl AsRef<str>>,
    separator: &str,
    sql: impl Fn(&str) -> String,
) -> String {
    items.into_iter().map(|item| sql(item.as_ref())).collect::<Vec<_>>().join(separator)
}
