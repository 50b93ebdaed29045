//! Which writes to a table need which lease.

use super::lease::{LeaseName, MAX_NAME_BYTES};
use crate::base::{
    error::{Error, ErrorKind},
    text::quoted,
};

#[doc = page!("api/Protect")]
#[derive(Clone, Debug)]
#[must_use = "pass it to `FenceBuilder::protect`"]
pub struct Protect<L = String> {
    scope: Scope,
    lease: L,
}

/// Marks a [`Protect`] on which [`lease`](Protect::lease) has not been called.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MissingLease;

impl Protect<MissingLease> {
    /// Protects every write to a table. Give its name as the catalog has it, without quotes or a
    /// schema.
    pub fn table(name: impl Into<String>) -> Self {
        Self { scope: Scope { table: name.into(), ..Scope::default() }, lease: MissingLease }
    }

    /// The lease that may write. `{column}` stands for that column's value in the row, before and
    /// after the write; `{{` and `}}` stand for braces.
    pub fn lease(self, template: impl Into<String>) -> Protect {
        Protect { scope: self.scope, lease: template.into() }
    }
}

impl<L> Protect<L> {
    /// The table's schema; on MySQL and MariaDB, its database. Default: where the pool's
    /// connections find the table.
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.scope.schema = Some(schema.into());
        self
    }

    /// Protects only updates that change one of these columns.
    pub fn columns(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let columns = self.scope.columns.get_or_insert_default();
        columns.extend(names.into_iter().map(Into::into));
        columns.sort();
        columns.dedup();
        self
    }

    /// With [`columns`](Self::columns), also protects INSERT.
    pub fn inserts(mut self) -> Self {
        self.scope.inserts = true;
        self
    }

    /// With [`columns`](Self::columns), also protects DELETE and, on PostgreSQL, TRUNCATE.
    pub fn deletes(mut self) -> Self {
        self.scope.deletes = true;
        self
    }

    /// Protects only INSERT. Any connection may update and delete. You can combine it with
    /// [`only_deletes`](Self::only_deletes).
    pub fn only_inserts(mut self) -> Self {
        self.scope.allows_updates = true;
        self.inserts()
    }

    /// Protects only DELETE and, on PostgreSQL, TRUNCATE. Use it for a table that request handlers
    /// fill and a job drains.
    pub fn only_deletes(mut self) -> Self {
        self.scope.allows_updates = true;
        self.deletes()
    }

    /// Accepts that a foreign key's CASCADE or SET NULL changes protected rows on MySQL and
    /// MariaDB, where it runs no trigger. Without this, `build` rejects such a key. Other
    /// databases check cascaded writes like any other; there, this only turns off a warning.
    pub fn allow_cascades(mut self) -> Self {
        self.scope.allows_cascades = true;
        self
    }
}

/// The protected writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) schema: Option<String>,
    pub(crate) table: String,
    /// Sorted. `None`: all.
    pub(crate) columns: Option<Vec<String>>,
    inserts: bool,
    deletes: bool,
    pub(crate) allows_updates: bool,
    pub(crate) allows_cascades: bool,
}

impl Scope {
    pub(crate) fn has_every_write(&self) -> bool {
        self.columns.is_none() && !self.allows_updates
    }

    /// Whether `.inserts()` or `.deletes()` was called where it changes nothing.
    pub(crate) fn has_redundant_option(&self) -> bool {
        self.has_every_write() && (self.inserts || self.deletes)
    }

    pub(crate) fn has_inserts(&self) -> bool {
        self.inserts || self.has_every_write()
    }

    pub(crate) fn has_deletes(&self) -> bool {
        self.deletes || self.has_every_write()
    }

    pub(crate) fn has_column(&self, name: &str) -> bool {
        self.has_every_write() || self.columns.iter().flatten().any(|column| column == name)
    }

    /// Describes the action by which a foreign key on `column` makes a protected write.
    pub(crate) fn cascade(&self, column: &str, on_delete: &str, on_update: &str) -> Option<String> {
        let (event, action) = match (on_delete, on_update) {
            _ if self.allows_cascades => return None,
            ("CASCADE", _) if self.has_deletes() => ("DELETE", on_delete),
            _ if !self.has_column(column) => return None,
            ("SET NULL" | "SET DEFAULT", _) => ("DELETE", on_delete),
            (_, "CASCADE" | "SET NULL" | "SET DEFAULT") => ("UPDATE", on_update),
            _ => return None,
        };
        Some(format!("ON {event} {action}"))
    }

    /// Whether both protect the same write, given that they name the same table.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        (self.has_inserts() && other.has_inserts())
            || (self.has_deletes() && other.has_deletes())
            || self.has_every_write()
            || self.columns.iter().flatten().any(|it| other.has_column(it))
    }
}

/// A piece of a lease template.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Text(String),
    Column(String),
}

/// A validated [`Protect`].
#[derive(Debug)]
pub struct Rule {
    pub(crate) scope: Scope,
    pub(crate) template: String,
    pub(crate) parts: Vec<Part>,
}

impl Rule {
    pub(crate) fn new(Protect { scope, lease }: &Protect) -> Result<Self, Error> {
        let invalid = |why: &str| {
            let table = quoted(&scope.table, MAX_NAME_BYTES);
            Error::new(ErrorKind::Config, format!("the protection of table {table} {why}"))
        };
        let mut names = scope.columns.iter().flatten().chain(&scope.schema).chain([&scope.table]);
        if names.any(|name| name.is_empty() || name.len() > 1000 || name.contains('\0')) {
            return Err(invalid("has an invalid name: use 1 to 1,000 bytes without NUL"));
        }
        if scope.columns.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid("lists no column: omit `.columns` to protect every write"));
        }
        if scope.columns.is_some() && scope.allows_updates {
            return Err(invalid(
                "combines `.columns` with `.only_inserts()` or `.only_deletes()`, which protect no \
                 update: use `.inserts()` or `.deletes()` instead",
            ));
        }
        let parts = parse(lease).map_err(|why| {
            invalid(&format!("has the invalid lease {}: {why}", quoted(lease, MAX_NAME_BYTES)))
        })?;
        Ok(Self { scope: scope.clone(), template: lease.clone(), parts })
    }

    pub(crate) fn placeholders(&self) -> impl Iterator<Item = &String> {
        self.parts.iter().filter_map(|part| match part {
            Part::Column(name) => Some(name),
            Part::Text(_) => None,
        })
    }
}

fn parse(template: &str) -> Result<Vec<Part>, String> {
    let (mut parts, mut shortest, mut rest) = (Vec::new(), String::new(), template);
    while let Some(first) = rest.chars().next() {
        rest = &rest[first.len_utf8()..];
        if matches!(first, '{' | '}') {
            if let Some(after) = rest.strip_prefix(first) {
                rest = after;
            } else {
                let (name, after) = rest
                    .split_once('}')
                    .filter(|(name, _)| first == '{' && !name.trim().is_empty())
                    .ok_or("write `{column}`, or `{{` and `}}` for braces")?;
                if matches!(parts.last(), Some(Part::Column(_))) {
                    return Err("separate its placeholders, as in `{a}:{b}`".into());
                }
                parts.push(Part::Column(name.trim().to_owned()));
                shortest.push('1');
                rest = after;
                continue;
            }
        }
        shortest.push(first);
        match parts.last_mut() {
            Some(Part::Text(text)) => text.push(first),
            _ => parts.push(Part::Text(first.into())),
        }
    }
    LeaseName::new(shortest).map(|_| parts).map_err(|error| error.to_string())
}
