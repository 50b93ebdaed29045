//! Compares the builder's protections with the triggers in the database.

use futures_util::FutureExt;
use tracing::warn;

use super::{Rules, TARGET};
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::{lease::MAX_NAME_BYTES, protect::Rule},
        text::quoted,
    },
    db::{
        Conn, Dialect, Tables,
        protect::{Installed, Support, Table, Trigger},
    },
    lease::state::shared::database_error,
};

/// What the database lacks. Without protections, reading it runs no query.
#[derive(Default)]
pub(crate) struct Plan {
    /// Creations come first, so that a table whose protection changes is never unprotected.
    pub(crate) changes: Vec<Change>,
    /// Some changes drop the BEFORE triggers of release 0.4.0, which have warnings of their own.
    pub(super) drops_obsolete: bool,
    warnings: Vec<String>,
    /// About privileges that a service cannot give up if it migrates.
    privilege_warnings: Vec<String>,
}

pub(crate) struct Change {
    pub(crate) sql: String,
    /// The user's table that it locks.
    #[cfg_attr(not(feature = "migrate"), allow(dead_code))]
    pub(super) table: Option<String>,
    /// Completes "could not …".
    pub(super) action: String,
    /// The service can start without it.
    pub(super) is_optional: bool,
}

impl Plan {
    /// As [`read`](Self::read). If the connection `is_pooled`, a transaction keeps the two messages
    /// of each query on one server session.
    pub(in crate::fence) async fn read_via(
        conn: &mut Conn,
        tables: &Tables,
        rules: &Rules,
        is_pooled: bool,
    ) -> Result<Self, Error> {
        let dialect = tables.dialect;
        if !is_pooled {
            return Self::read(conn, tables, rules).boxed().await;
        }
        let begin = conn.execute(dialect.begin_pinned());
        begin.await.map_err(|it| not_read(dialect, it))?;
        let plan = Self::read(conn, tables, rules).boxed().await;
        let ended = conn.execute(dialect.rollback_step()).await;
        plan.and_then(|plan| ended.map(|_| plan).map_err(|it| not_read(dialect, it)))
    }

    /// Fails on every difference that `.migrate()` must not resolve by itself.
    pub(in crate::fence) async fn read(
        conn: &mut Conn,
        tables: &Tables,
        rules: &Rules,
    ) -> Result<Self, Error> {
        let dialect = tables.dialect;
        let failed = |it| not_read(dialect, it);
        let mut plan = Self::default();
        if !rules.added.is_empty() {
            match dialect.support(conn, tables).await.map_err(failed)? {
                Support::Ready => {}
                Support::Missing { name, create } => {
                    plan.push(&create, None, format!("create the missing {name}"), false);
                }
                Support::Bypassed(why) => {
                    let message = format!("protected tables would accept any write: {why}");
                    return Err(Error::new(ErrorKind::Schema, message));
                }
            }
        }
        let mut added = Vec::new();
        let mut obsolete = Vec::new();
        for rule in &rules.added {
            let mut table = dialect.describe(conn, rule).await.map_err(failed)?;
            obsolete.extend(plan.take_obsolete(&mut table));
            check_table(rule, &table, tables, &added)?;
            added.push((rule, dialect.triggers(tables, rule, &table), table));
        }
        let is_wanted = |it: &Installed| added.iter().flat_map(|it| &it.1).any(|ours| it.is(ours));
        let mut removed = Vec::new();
        for rule in &rules.removed {
            let mut table = dialect.describe(conn, rule).await.map_err(failed)?;
            obsolete.extend(plan.take_obsolete(&mut table));
            check_visible(&table)?;
            let old = dialect.triggers(tables, rule, &table);
            plan.warnings.extend(stranded(&table, &old));
            let is_removed = |it: &Installed| old.iter().any(|old| it.is(old)) && !is_wanted(it);
            if !table.triggers.iter().any(is_removed)
                && let Some(drop) = drop_all(table.triggers.iter().filter(|it| !is_wanted(it)))
            {
                plan.warnings.push(format!(
                    "`.unprotect()` matches no trigger of table {:?}, which has another \
                     protection. To remove that one, pass it exactly as declared or run `{drop}`",
                    table.name
                ));
            }
            removed.extend(table.triggers.into_iter().filter(is_removed));
        }
        for (rule, wanted, table) in &added {
            let stays = |it: &&Installed| {
                !removed.iter().any(|old| old.name == it.name && old.table == it.table)
            };
            let installed: Vec<_> = table.triggers.iter().filter(stays).collect();
            check_triggers(rule, wanted, &installed)?;
            let missing = || wanted.iter().filter(|ours| !installed.iter().any(|it| it.is(ours)));
            if missing().any(|it| !it.is_optional) {
                check_new(dialect, rule, table, wanted, &installed)?;
            }
            for Trigger { name, table, create, is_optional, .. } in missing() {
                let action = format!("create the missing trigger {name} on {table}");
                plan.push(create, Some(table), action, *is_optional);
            }
            // Not an error: a newer replica may have added it.
            if let Some(drop) = drop_all(installed.into_iter().filter(|it| !is_wanted(it))) {
                plan.warnings.push(format!(
                    "table {:?} has a protection that this service does not declare. If it is \
                     obsolete, pass it to `.unprotect()` or run `{drop}`",
                    table.name
                ));
            }
            plan.warnings.extend(stranded(table, wanted));
            plan.warnings.extend(warnings(rule, table));
            if let Some(warning) = &table.privilege_warning {
                plan.privilege_warnings.push(format!("table {:?} {warning}", table.name));
            }
        }
        for trigger @ Installed { name, table, drop, .. } in obsolete.iter().chain(&removed) {
            if let Some(drop) = drop {
                let action = format!("drop the trigger {name} on {table}");
                plan.push(drop, Some(table), action, trigger.is_obsolete());
            }
        }
        plan.drops_obsolete = !obsolete.is_empty();
        Ok(plan)
    }

    /// Warns of all obsolete triggers in the table's schema, and returns the table's own.
    fn take_obsolete(&mut self, table: &mut Table) -> Vec<Installed> {
        let found = table.triggers.iter().chain(&table.elsewhere).filter(|it| it.is_obsolete());
        self.warnings.extend(found.map(Installed::obsolete_warning));
        table.triggers.extract_if(.., |it| it.is_obsolete()).collect()
    }

    /// Fails if a required change is pending, and logs the warnings.
    pub(crate) fn verify(mut self, migrates: bool) -> Result<(), Error> {
        let pending = |change: &Change| {
            format!(
                "the protected tables are not up to date. To {}, build with `.migrate()` or apply \
                 the SQL from `protection_sql`",
                change.action
            )
        };
        if let Some(change) = self.changes.iter().find(|change| !change.is_optional) {
            return Err(Error::new(ErrorKind::Schema, pending(change)));
        }
        self.warnings.extend(self.changes.first().filter(|_| !self.drops_obsolete).map(pending));
        if !migrates {
            self.warnings.append(&mut self.privilege_warnings);
        }
        self.warnings.sort();
        self.warnings.dedup();
        for warning in self.warnings {
            warn!(target: TARGET, "{warning}");
        }
        Ok(())
    }

    /// Two protections of one table can share a trigger.
    fn push(&mut self, sql: &str, table: Option<&String>, action: String, is_optional: bool) {
        if !self.changes.iter().any(|change| change.action == action) {
            let table = table.cloned();
            self.changes.push(Change { sql: sql.to_owned(), table, action, is_optional });
        }
    }
}

fn check_table(
    rule: &Rule,
    table: &Table,
    tables: &Tables,
    earlier: &[(&Rule, Vec<Trigger>, Table)],
) -> Result<(), Error> {
    if let Some(why) = &table.obstacle {
        return Err(unprotected(rule, why));
    }
    if tables.is_own(&table.name) {
        return Err(unprotected(rule, "it belongs to fence. Protect only your own tables"));
    }
    let mut columns = rule.scope.columns.iter().flatten().chain(rule.placeholders());
    if let Some(name) = columns.find(|name| !table.columns.iter().any(|it| it.0 == **name)) {
        let name = quoted(name, MAX_NAME_BYTES);
        let why = format!("it has no column {name}. Use the catalog's spelling, including case");
        return Err(unprotected(rule, &why));
    }
    for (other, _, its) in earlier {
        if (&its.schema, &its.name) == (&table.schema, &table.name)
            && other.template != rule.template
            && other.scope.overlaps(&rule.scope)
        {
            let why = format!(
                "the same write would need both lease {:?} and lease {:?}. Use one lease, or give \
                 each its own `.columns`",
                other.template, rule.template
            );
            return Err(unprotected(rule, &why).of_kind(ErrorKind::Config));
        }
    }
    Ok(())
}

/// Checks that stop an install, but not the restart of a service whose triggers exist.
fn check_new(
    dialect: Dialect,
    rule: &Rule,
    table: &Table,
    wanted: &[Trigger],
    installed: &[&Installed],
) -> Result<(), Error> {
    check_visible(table)?;
    let conflicts = |it: &&Installed| wanted.iter().any(|ours| it.conflicts_with(rule, ours));
    let others = || installed.iter().copied().filter(conflicts);
    let conflict = others().next().map(|Installed { name, .. }| {
        let fix =
            drop_all(others()).map_or("unprotect the parent".into(), |it| format!("run `{it}`"));
        format!(
            "trigger {name} needs another lease for some of the same writes. Give each lease its \
             own `.columns`; if that protection is obsolete, {fix}"
        )
    });
    let name_clash = stranded(table, wanted).filter(|_| !dialect.names_are_per_table());
    let why = conflict.or(name_clash).or(table.ambiguity.clone());
    why.map_or(Ok(()), |why| Err(unprotected(rule, &why)))
}

/// Describes those of the table's triggers that are now on another table.
fn stranded(table: &Table, ours: &[Trigger]) -> Option<String> {
    let found = || table.elsewhere.iter().filter(|it| ours.iter().any(|ours| ours.name == it.name));
    let (Installed { name, table: other, .. }, drop) = (found().next()?, drop_all(found())?);
    Some(format!("trigger {name} remains on the renamed or detached table {other}. Run `{drop}`"))
}

fn warnings(rule: &Rule, table: &Table) -> impl Iterator<Item = String> {
    let cascades = table.foreign_keys.iter().filter_map(|(column, on_delete, on_update)| {
        let action = rule.scope.cascade(column, on_delete, on_update)?;
        Some(format!(
            "has a foreign key on {column:?} with {action}, so that write to the parent also needs \
             the lease. Make it in a fenced transaction; `.allow_cascades()` turns this warning off"
        ))
    });
    let ambiguity = table.ambiguity.iter().map(|why| format!("may reject every write: {why}"));
    let redundant = rule.scope.has_redundant_option().then(|| {
        "is protected against every write, because `.inserts()` and `.deletes()` only add to \
         `.columns`. To protect one kind of write, use `.only_inserts()` or `.only_deletes()`"
            .to_owned()
    });
    let all = cascades.chain(ambiguity).chain(redundant).chain(table.warnings.clone());
    all.map(|warning| format!("table {:?} {warning}", table.name))
}

fn check_visible(table: &Table) -> Result<(), Error> {
    let grant = table.missing_grant.as_ref().filter(|_| table.triggers.is_empty());
    let Some(grant) = grant else { return Ok(()) };
    let message = format!(
        "whether table {:?} is protected is unknown: this user may not see its triggers. Run \
         `{grant}`",
        table.name
    );
    Err(Error::new(ErrorKind::Schema, message))
}

fn check_triggers(rule: &Rule, wanted: &[Trigger], installed: &[&Installed]) -> Result<(), Error> {
    if let Some(fault) = installed.iter().find_map(|it| it.fault.as_ref())
        && let Some(drop) = drop_all(installed.iter().copied().filter(|it| it.fault.is_some()))
    {
        let why = format!(
            "writes fail because a trigger {fault}. Run `{drop}` and build with `.migrate()`"
        );
        return Err(unprotected(rule, &why));
    }
    let different = installed.iter().copied().filter(|it| {
        let mut competing = wanted.iter().filter(|ours| it.competes_with(ours));
        competing.any(|ours| it.name != ours.name || it.definition != ours.definition)
    });
    if let Some(drop) = drop_all(different) {
        let why = format!(
            "it has a different trigger for the same writes. To change the lease, pass the old \
             protection to `.unprotect()`; otherwise run `{drop}` and build with `.migrate()`"
        );
        return Err(unprotected(rule, &why));
    }
    // By name alone, to include the copies on partitions.
    let mut ours = installed.iter().filter(|it| wanted.iter().any(|ours| ours.name == it.name));
    match ours.find_map(|it| it.enable.as_ref()) {
        Some(enable) => Err(unprotected(rule, &format!("a trigger is disabled. Run `{enable}`"))),
        None => Ok(()),
    }
}

fn drop_all<'a>(triggers: impl Iterator<Item = &'a Installed>) -> Option<String> {
    let statements: Vec<_> = triggers.filter_map(|it| it.drop.as_deref()).collect();
    (!statements.is_empty()).then(|| statements.join("; "))
}

fn unprotected(rule: &Rule, why: &str) -> Error {
    let table = quoted(&rule.scope.table, MAX_NAME_BYTES);
    Error::new(ErrorKind::Schema, format!("cannot protect table {table}: {why}"))
}

fn not_read(dialect: Dialect, error: sqlx::Error) -> Error {
    database_error(dialect, "could not check the protected tables", error)
}
